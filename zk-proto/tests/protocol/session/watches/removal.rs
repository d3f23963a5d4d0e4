//! `Session::unwatch`: removing the last watch on a path also removes it on the server, even when
//! that races with events, other watches and reconnects.
//!
//! Through a [`Pair`], each test plays both the application and the server of a session. Each
//! request is tagged with a character, and `take_events` reports its result as `<tag>: <result>`. A
//! watch is tagged with a string, which prefixes its events. A *link* is one connection to a
//! server. The session timeout is 30 s unless a test sets another.

use super::{assert_removes, persistent, recursive, set_watch, unwatch};
use crate::session::support::*;

#[test]
fn the_last_watcher_to_leave_removes_the_servers_watch() {
    let mut pair = Pair::connected();
    let first = set_watch(&mut pair, &GetData::new("/a"), "first");
    let second = set_watch(&mut pair, &GetData::new("/a"), "second");

    assert_eq!(unwatch(&mut pair, first), Some("first"));
    assert_eq!(pair.take_ops(), []);
    assert_eq!(unwatch(&mut pair, second), Some("second"));

    assert_removes(&pair.take_request(), "/a", WatcherType::Any);
    assert_eq!(unwatch(&mut pair, second), None, "it is gone");
}

#[test]
fn throttled_removals_are_retried_one_at_a_time_with_back_off() {
    let mut pair = Pair::connected();
    let watches = ["/a", "/b", "/c"].map(|path| set_watch(&mut pair, &GetData::new(path), "w"));
    for watch in watches {
        unwatch(&mut pair, watch);
        pair.refuse_next(ErrorCode::ThrottledOp);
    }

    // Each back-off is over within 200 ms, and only one removal is retried after it.
    for _ in 0..3 {
        assert_eq!(pair.take_ops(), []);
        pair.advance(Duration::from_millis(200));
        pair.refuse_next(ErrorCode::ThrottledOp);
    }
    pair.advance(Duration::from_millis(200));
    for path in ["/a", "/b", "/c"] {
        let removal = pair.take_request();
        assert_removes(&removal, path, WatcherType::Any);
        pair.answer(&removal, &[]);
    }

    pair.advance(Duration::from_secs(1));
    assert_eq!(pair.take_ops(), []);
}

#[test]
fn a_throttled_removal_spares_a_new_watcher_of_its_path() {
    // From 3.9, events have a zxid, and the server can remove the recursive watch alone. On an
    // older server (zxid -1), the removal has to wait until the new watch has fired.
    for zxid in [-1, 7] {
        let mut pair = Pair::connected();
        let old = set_watch(&mut pair, &recursive("/a"), "old");
        unwatch(&mut pair, old);
        let removal = pair.take_request();
        pair.refuse(&removal, ErrorCode::ThrottledOp);
        pair.deliver(&event(EventType::NodeDataChanged, "/a/b", zxid));
        set_watch(&mut pair, &GetData::new("/a"), "new");

        pair.advance(Duration::from_millis(200));
        let early = pair.take_requests();
        pair.deliver(&event(EventType::NodeDataChanged, "/a", zxid));

        assert_eq!(pair.take_events(), ["new: NodeDataChanged /a"]);
        match &early[..] {
            [removal] if zxid > 0 => assert_removes(removal, "/a", WatcherType::PersistentRecursive),
            [] if zxid < 0 => assert_removes(&pair.take_request(), "/a", WatcherType::Any),
            _ => panic!("{} removals", early.len()),
        }
    }
}

#[test]
fn an_event_that_is_already_queued_is_still_delivered() {
    let mut pair = Pair::connected();
    let watch = set_watch(&mut pair, &GetData::new("/a"), "w");
    pair.deliver(&event(EventType::NodeDataChanged, "/a", 7));

    assert_eq!(unwatch(&mut pair, watch), None, "fired and over");
    assert_eq!(pair.take_events(), ["w: NodeDataChanged /a"]);
    assert_eq!(pair.take_ops(), [], "the server has no watch any more");
}

#[test]
fn a_watch_given_up_while_its_request_fails_leaves_nothing_to_remove() {
    let mut pair = Pair::connected();
    let watch = pair.watch(&GetData::new("/a"), 'a', "w");
    let sent = pair.take_request();
    unwatch(&mut pair, watch);

    pair.refuse(&sent, ErrorCode::NoNode);

    assert_eq!(pair.take_events(), ["a: Server(NoNode)"]);
    assert_eq!(pair.take_ops(), []);
    assert_eq!(pair.session().watch_count(), 0);
}

#[test]
fn a_watch_that_was_set_again_after_a_reconnect_is_removed_like_any_other() {
    let mut pair = Pair::connected();
    let watch = set_watch(&mut pair, &GetData::new("/a"), "w");
    pair.reconnect();
    pair.take_events();
    pair.answer_next(&[]);

    unwatch(&mut pair, watch);

    assert_removes(&pair.take_request(), "/a", WatcherType::Any);
}

#[test]
fn a_removal_is_not_resent_after_a_reconnect() {
    let mut pair = Pair::connected();
    let in_flight = set_watch(&mut pair, &GetData::new("/a"), "w");
    let waiting = set_watch(&mut pair, &GetData::new("/b"), "w");
    unwatch(&mut pair, in_flight);
    pair.flush();
    unwatch(&mut pair, waiting);

    pair.reconnect();

    assert_eq!(pair.take_ops(), [], "the new link's server has no watch");
    assert_eq!(pair.take_events(), ["Suspended(Hangup)", "Connected resumed"]);
}

#[test]
fn a_watch_that_is_being_set_keeps_the_servers_watch_from_being_removed() {
    let mut pair = Pair::connected();
    let old = set_watch(&mut pair, &GetData::new("/a"), "old");
    pair.watch(&GetData::new("/a"), 'n', "new");
    let sent = pair.take_request();

    unwatch(&mut pair, old);
    assert_eq!(pair.take_ops(), []);

    pair.refuse(&sent, ErrorCode::NoAuth);
    assert_removes(&pair.take_request(), "/a", WatcherType::Any);
}

#[test]
fn a_removal_names_its_watcher_type_if_other_watches_remain() {
    // On 3.9, which the session recognises by transaction ids in events, removals name a watcher
    // type.
    type Set = fn(&mut Pair) -> WatchId;
    let watches: [(Set, WatcherType); 4] = [
        (|pair| set_watch(pair, &GetChildren::new("/a"), "w"), WatcherType::Children),
        (|pair| set_watch(pair, &Exists::new("/a"), "w"), WatcherType::Data),
        (|pair| set_watch(pair, &persistent("/a"), "w"), WatcherType::Persistent),
        (|pair| set_watch(pair, &recursive("/a"), "w"), WatcherType::PersistentRecursive),
    ];
    // Each row has the watches to set, and the index of the one to remove. A persistent watch stays
    // on the server while one-shot watches on its path rely on its events. So the last two rows,
    // which remove persistent watches, set no one-shot watches.
    for (watches, removed) in [(&watches[..], 0), (&watches[..], 1), (&watches[2..], 0), (&watches[2..], 1)] {
        let mut pair = Pair::connected();
        pair.deliver(&event(EventType::NodeCreated, "/elsewhere", 7));
        let ids: Vec<_> = watches.iter().map(|(set, _)| set(&mut pair)).collect();

        unwatch(&mut pair, ids[removed]);

        assert_removes(&pair.take_request(), "/a", watches[removed].1);
    }
}

#[test]
fn one_shot_watches_of_two_kinds_are_removed_one_by_one() {
    // Removal by type works from 3.9 (`is_new`), which the session recognises by zxids in events.
    // An older server would also remove a persistent watch on the path. There is none here, so it
    // works on both.
    for is_new in [true, false] {
        let mut pair = Pair::connected();
        if is_new {
            pair.deliver(&event(EventType::NodeCreated, "/elsewhere", 7));
        }
        set_watch(&mut pair, &GetChildren::new("/a"), "list");
        let node = set_watch(&mut pair, &Exists::new("/a"), "node");

        unwatch(&mut pair, node);
        let removal = pair.take_request();
        assert_removes(&removal, "/a", WatcherType::Data);
        pair.answer(&removal, &[]);

        pair.deliver(&event(EventType::NodeChildrenChanged, "/a", if is_new { 8 } else { -1 }));
        assert_eq!(pair.take_events(), ["list: NodeChildrenChanged /a"]);
        assert_eq!(pair.take_ops(), [], "nothing is left to remove");
    }
}

#[test]
fn a_refused_removal_is_ignored() {
    for error in [ErrorCode::NoWatcher, ErrorCode::MarshallingError, ErrorCode::NoAuth] {
        let mut pair = Pair::connected();
        let watch = set_watch(&mut pair, &GetData::new("/a"), "w");
        unwatch(&mut pair, watch);
        pair.refuse_next(error);
        pair.assert_no_events();
    }
}

#[test]
fn the_id_of_a_watch_of_an_expired_session_names_no_watch_of_the_next() {
    let mut pair = Pair::connected();
    let old = set_watch(&mut pair, &GetData::new("/a"), "old");
    pair.expire();
    assert!(pair.with_session(|session| session.renew()));
    pair.connect(&Handshake { session: 0x5E56, ..Handshake::default() });
    pair.take_events();
    set_watch(&mut pair, &GetData::new("/b"), "new");

    assert_eq!(unwatch(&mut pair, old), None);
    assert_eq!(pair.session().watch_count(), 1);
}

#[test]
fn the_deletion_of_a_node_leaves_no_watch_to_remove() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &GetData::new("/a"), "data");
    set_watch(&mut pair, &GetChildren::new("/a"), "list");

    pair.deliver(&event(EventType::NodeDeleted, "/a", 7));

    assert_eq!(pair.take_events(), ["data: NodeDeleted /a", "list: NodeDeleted /a"]);
    assert_eq!(pair.take_ops(), []);
}
