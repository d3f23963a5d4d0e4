//! Giving up watches: the last watcher to leave removes the server's watch, and races do no harm.

use super::{assert_removes, confirmed, give_up, persistent, recursive};
use crate::session::support::*;

#[test]
fn the_last_watcher_to_leave_removes_the_servers_watch() {
    let mut pair = Pair::connected();
    let first = confirmed(&mut pair, &GetData::new("/a"), "first");
    let second = confirmed(&mut pair, &GetData::new("/a"), "second");

    assert_eq!(give_up(&mut pair, first), Some("first"));
    assert_eq!(pair.ops(), []);
    assert_eq!(give_up(&mut pair, second), Some("second"));

    assert_removes(&pair.ask(), "/a", WatcherType::Any);
    assert_eq!(give_up(&mut pair, second), None, "it is gone");
}

#[test]
fn a_busy_server_gets_one_throttled_removal_for_each_pause_and_then_all_the_others() {
    let mut pair = Pair::connected();
    let watches = ["/a", "/b", "/c"].map(|path| confirmed(&mut pair, &GetData::new(path), "w"));
    for watch in watches {
        give_up(&mut pair, watch);
        pair.refuse_next(ErrorCode::ThrottledOp);
    }

    for _ in 0..3 {
        assert_eq!(pair.ops(), []);
        pair.pass(Duration::from_millis(200));
        pair.refuse_next(ErrorCode::ThrottledOp);
    }
    pair.pass(Duration::from_millis(200));
    for path in ["/a", "/b", "/c"] {
        let removal = pair.ask();
        assert_removes(&removal, path, WatcherType::Any);
        pair.answer(&removal, &[]);
    }

    pair.pass(Duration::from_secs(1));
    assert_eq!(pair.ops(), []);
}

#[test]
fn a_throttled_removal_spares_a_new_watcher_of_its_path() {
    // Only servers that send transactions in events can remove one of a path's modes.
    for zxid in [-1, 7] {
        let mut pair = Pair::connected();
        let old = confirmed(&mut pair, &recursive("/a"), "old");
        give_up(&mut pair, old);
        let removal = pair.ask();
        pair.refuse(&removal, ErrorCode::ThrottledOp);
        pair.send(&event(EventType::NodeDataChanged, "/a/b", zxid));
        confirmed(&mut pair, &GetData::new("/a"), "new");

        pair.pass(Duration::from_millis(200));
        let early = pair.asked();
        pair.send(&event(EventType::NodeDataChanged, "/a", zxid));

        assert_eq!(pair.reported(), ["new: NodeDataChanged /a"]);
        match &early[..] {
            [removal] if zxid > 0 => assert_removes(removal, "/a", WatcherType::PersistentRecursive),
            [] if zxid < 0 => assert_removes(&pair.ask(), "/a", WatcherType::Any),
            _ => panic!("{} removals", early.len()),
        }
    }
}

#[test]
fn an_event_that_is_already_queued_is_still_delivered() {
    let mut pair = Pair::connected();
    let watch = confirmed(&mut pair, &GetData::new("/a"), "w");
    pair.send(&event(EventType::NodeDataChanged, "/a", 7));

    assert_eq!(give_up(&mut pair, watch), None, "fired and over");
    assert_eq!(pair.reported(), ["w: NodeDataChanged /a"]);
    assert_eq!(pair.ops(), [], "the server has no watch any more");
}

#[test]
fn a_watch_given_up_while_its_request_fails_leaves_nothing_to_take_off() {
    let mut pair = Pair::connected();
    let watch = pair.watch(&GetData::new("/a"), 'a', "w");
    let asked = pair.ask();
    give_up(&mut pair, watch);

    pair.refuse(&asked, ErrorCode::NoNode);

    assert_eq!(pair.reported(), ["a: Server(NoNode)"]);
    assert_eq!(pair.ops(), []);
    assert_eq!(pair.session().watch_count(), 0);
}

#[test]
fn a_watch_that_was_set_again_after_a_reconnect_is_taken_off_like_any_other() {
    let mut pair = Pair::connected();
    let watch = confirmed(&mut pair, &GetData::new("/a"), "w");
    pair.reconnect();
    pair.reported();
    pair.answer_next(&[]);

    give_up(&mut pair, watch);

    assert_removes(&pair.ask(), "/a", WatcherType::Any);
}

#[test]
fn a_removal_that_a_lost_link_overtakes_is_not_made_up_for() {
    let mut pair = Pair::connected();
    let in_flight = confirmed(&mut pair, &GetData::new("/a"), "w");
    let waiting = confirmed(&mut pair, &GetData::new("/b"), "w");
    give_up(&mut pair, in_flight);
    pair.flush();
    give_up(&mut pair, waiting);

    pair.reconnect();

    assert_eq!(pair.ops(), [], "the new link's server has no watch");
    assert_eq!(pair.reported(), ["Suspended(Hangup)", "Connected resumed"]);
}

#[test]
fn a_watch_that_is_being_set_keeps_the_servers_watch_from_being_taken_off() {
    let mut pair = Pair::connected();
    let old = confirmed(&mut pair, &GetData::new("/a"), "old");
    pair.watch(&GetData::new("/a"), 'n', "new");
    let asked = pair.ask();

    give_up(&mut pair, old);
    assert_eq!(pair.ops(), []);

    pair.refuse(&asked, ErrorCode::NoAuth);
    assert_removes(&pair.ask(), "/a", WatcherType::Any);
}

#[test]
fn a_removal_names_the_list_where_others_are_to_stay() {
    // On 3.9, which the session recognises by transaction ids in events, removals name a list.
    type Set = fn(&mut Pair) -> WatchId;
    let watches: [(Set, WatcherType); 4] = [
        (|pair| confirmed(pair, &GetChildren::new("/a"), "w"), WatcherType::Children),
        (|pair| confirmed(pair, &Exists::new("/a"), "w"), WatcherType::Data),
        (|pair| confirmed(pair, &persistent("/a"), "w"), WatcherType::Persistent),
        (|pair| confirmed(pair, &recursive("/a"), "w"), WatcherType::PersistentRecursive),
    ];
    // One-shot watches keep persistent ones on the server, which carry them.
    for (watches, left) in [(&watches[..], 0), (&watches[..], 1), (&watches[2..], 0), (&watches[2..], 1)] {
        let mut pair = Pair::connected();
        pair.send(&event(EventType::NodeCreated, "/elsewhere", 7));
        let ids: Vec<_> = watches.iter().map(|(set, _)| set(&mut pair)).collect();

        give_up(&mut pair, ids[left]);

        assert_removes(&pair.ask(), "/a", watches[left].1);
    }
}

#[test]
fn one_shot_watches_of_two_kinds_are_removed_one_by_one() {
    // On 3.9, which the session recognises by transaction ids in events; and on older servers if
    // there is no persistent watch that a removal by type would remove too.
    for is_new in [true, false] {
        let mut pair = Pair::connected();
        if is_new {
            pair.send(&event(EventType::NodeCreated, "/elsewhere", 7));
        }
        confirmed(&mut pair, &GetChildren::new("/a"), "list");
        let node = confirmed(&mut pair, &Exists::new("/a"), "node");

        give_up(&mut pair, node);
        let removal = pair.ask();
        assert_removes(&removal, "/a", WatcherType::Data);
        pair.answer(&removal, &[]);

        pair.send(&event(EventType::NodeChildrenChanged, "/a", if is_new { 8 } else { -1 }));
        assert_eq!(pair.reported(), ["list: NodeChildrenChanged /a"]);
        assert_eq!(pair.ops(), [], "nothing is left to take off");
    }
}

#[test]
fn a_refused_removal_is_ignored() {
    for error in [ErrorCode::NoWatcher, ErrorCode::MarshallingError, ErrorCode::NoAuth] {
        let mut pair = Pair::connected();
        let watch = confirmed(&mut pair, &GetData::new("/a"), "w");
        give_up(&mut pair, watch);
        pair.refuse_next(error);
        pair.assert_quiet();
    }
}

#[test]
fn the_id_of_a_watch_of_an_expired_session_names_no_watch_of_the_next() {
    let mut pair = Pair::connected();
    let old = confirmed(&mut pair, &GetData::new("/a"), "old");
    pair.expire();
    assert!(pair.app(|session| session.renew()));
    pair.connect(&Handshake { session: 0x5E56, ..Handshake::default() });
    pair.reported();
    confirmed(&mut pair, &GetData::new("/b"), "new");

    assert_eq!(give_up(&mut pair, old), None);
    assert_eq!(pair.session().watch_count(), 1);
}

#[test]
fn the_deletion_of_a_node_leaves_no_watch_to_remove() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &GetData::new("/a"), "data");
    confirmed(&mut pair, &GetChildren::new("/a"), "list");

    pair.send(&event(EventType::NodeDeleted, "/a", 7));

    assert_eq!(pair.reported(), ["data: NodeDeleted /a", "list: NodeDeleted /a"]);
    assert_eq!(pair.ops(), []);
}
