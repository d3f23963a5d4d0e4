//! One-shot and persistent watches on one path.
//!
//! A server has one watch table for data and one for children. Before 3.9 (an *old server*), each
//! keeps only the last mode that was set on a path, so a one-shot watch would replace a persistent
//! one. The session therefore does not send it: the persistent watch *carries* it, which means that
//! its events fire both.
//!
//! A recursive watch cannot carry a child watch, because it gets no events for *hidden* children,
//! which the session may not read. The session recognises an old server by events without a zxid.
//!
//! Through a [`Pair`], each test plays both the application and the server of a session. Each
//! request is tagged with a character, and `take_events` reports its result as `<tag>: <result>`. A
//! watch is tagged with a string, which prefixes its events.
//!
//! `Pair::connected()` and events with `NO_ZXID` stand for an old server. `new_server()` and
//! `EVENT_ZXID` stand for 3.9 or later. On an old server, the session requests a persistent watch
//! as recursive if its path also has a recursive watch, which it would otherwise replace.

use zk_proto::record::ExistsRequest;

use super::{EVENT_ZXID, NO_ZXID, answer_all, assert_removes, new_server, persistent, recursive, set_watch, unwatch};
use crate::session::support::*;

#[test]
fn a_one_shot_watch_beside_a_persistent_one_is_not_set_on_the_server() {
    for mode in [AddWatchMode::Persistent, AddWatchMode::PersistentRecursive] {
        for mut pair in [Pair::connected(), new_server()] {
            // Whether the reply to the persistent watch has arrived.
            for is_confirmed in [true, false] {
                let path = if is_confirmed { "/a" } else { "/b" };
                let add = AddWatch { path, mode };
                if is_confirmed {
                    set_watch(&mut pair, &add, "persistent");
                } else {
                    pair.watch(&add, 'p', "persistent");
                }
                pair.watch(&GetData::new(path), '1', "once");
                pair.watch(&Exists::new(path), '2', "once");
                pair.watch(&GetChildren::new(path), '3', "once");

                let sent = pair.take_requests();
                let reads = &sent[sent.len() - 3..];
                assert!(!reads[0].record::<GetDataRequest>().watch);
                assert!(!reads[1].record::<ExistsRequest>().watch);
                let is_recursive = mode == AddWatchMode::PersistentRecursive;
                assert_eq!(
                    reads[2].record::<GetChildrenRequest>().watch,
                    is_recursive,
                    "a recursive watch misses hidden children"
                );
                sent.iter().for_each(|request| pair.answer(request, &stat()));
                pair.take_events();
            }
        }
    }
}

#[test]
fn a_persistent_watch_that_is_requested_as_recursive_counts_as_recursive() {
    let mut pair = Pair::connected();
    pair.watch(&recursive("/a"), 'r', "tree");
    let recursive = pair.take_request();
    // "first" is requested as recursive, so as not to replace "tree". Then the server refuses
    // "tree", but the path still gets the recursive mode through "first".
    pair.watch(&persistent("/a"), '1', "first");
    pair.refuse(&recursive, ErrorCode::NoAuth);

    pair.watch(&persistent("/a"), '2', "second");
    pair.watch(&GetChildren::new("/a"), 'c', "once");

    let sent = pair.take_requests();
    let modes = [0, 1].map(|index| sent[index].record::<AddWatchRequest>().mode);
    assert_eq!(modes, [AddWatchMode::PersistentRecursive; 2], "the second must not replace the first");
    assert!(sent[2].record::<GetChildrenRequest>().watch, "neither can carry it");
}

#[test]
fn a_persistent_watch_that_is_set_as_recursive_carries_an_earlier_one() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &persistent("/a"), "first");
    pair.watch(&recursive("/a"), 'r', "tree");
    let recursive = pair.take_request();
    pair.watch(&persistent("/a"), '2', "second");
    pair.refuse(&recursive, ErrorCode::NoAuth);
    answer_all(&mut pair);
    pair.take_events();

    // "second" was requested as recursive, so the server sends only `NodeCreated`. The session
    // derives `NodeChildrenChanged` for both watches.
    pair.deliver(&event(EventType::NodeCreated, "/a/b", NO_ZXID));

    assert_eq!(pair.take_events(), ["first: NodeChildrenChanged /a", "second: NodeChildrenChanged /a"]);
}

#[test]
fn a_persistent_watch_that_is_set_as_recursive_reports_a_child_once_on_a_new_server() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &recursive("/a"), "tree");
    set_watch(&mut pair, &persistent("/a"), "list");

    pair.deliver(&event(EventType::NodeCreated, "/a/b", EVENT_ZXID));
    pair.deliver(&event(EventType::NodeChildrenChanged, "/a", EVENT_ZXID));

    assert_eq!(pair.take_events(), ["tree: NodeCreated /a/b", "list: NodeChildrenChanged /a"]);
}

#[test]
fn a_child_watch_does_not_replace_a_persistent_one_when_the_recursive_one_is_withdrawn() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &persistent("/a"), "persistent");
    let (request, _) = pair.with_session(|session| {
        session.submit_watched(&recursive("/a"), 'r', "tree", SubmitOptions::default()).unwrap()
    });
    pair.watch(&GetChildren::new("/a"), 'c', "once");

    assert_eq!(pair.with_session(|session| session.withdraw(request)), Some('r'));

    assert_eq!(pair.take_ops(), [OpCode::AddWatch, OpCode::GetChildren]);
}

#[test]
fn a_recursive_watch_gets_events_of_children_for_a_one_shot_watch_on_the_list() {
    for zxid in [NO_ZXID, EVENT_ZXID] {
        let mut pair = connected_for(zxid);
        set_watch(&mut pair, &recursive("/a"), "tree");
        set_watch(&mut pair, &GetChildren::new("/a"), "once");

        pair.deliver(&event(EventType::NodeDataChanged, "/a/child", zxid));
        pair.deliver(&event(EventType::NodeCreated, "/a/child/below", zxid));
        assert_eq!(pair.take_events(), ["tree: NodeDataChanged /a/child", "tree: NodeCreated /a/child/below"]);
        pair.deliver(&event(EventType::NodeCreated, "/a/other", zxid));
        assert_eq!(pair.take_events(), ["tree: NodeCreated /a/other", "once: NodeChildrenChanged /a"]);
        pair.deliver(&event(EventType::NodeDeleted, "/a/other", zxid));
        assert_eq!(pair.take_events(), ["tree: NodeDeleted /a/other"]);
    }
}

#[test]
fn a_one_shot_watch_beside_a_recursive_one_reports_children_that_its_session_may_not_read() {
    for recursive_first in [true, false] {
        for zxid in [NO_ZXID, EVENT_ZXID] {
            let mut pair = connected_for(zxid);
            let child_watch_zxid = if recursive_first {
                set_watch(&mut pair, &recursive("/a"), "tree");
                set_watch(&mut pair, &GetChildren::new("/a"), "once");
                None
            } else {
                set_watch(&mut pair, &GetChildren::new("/a"), "once");
                let child_watch_zxid = pair.session().last_zxid();
                set_watch(&mut pair, &recursive("/a"), "tree");
                Some(child_watch_zxid)
            };

            let sent = pair.take_requests();
            // If the child watch came first, an old server has replaced it with the recursive one.
            // The session sets it again with its original zxid, so that a change in between still
            // fires.
            match child_watch_zxid {
                Some(child_watch_zxid) if zxid == NO_ZXID => {
                    assert_eq!(ops(&sent), [OpCode::SetWatches]);
                    assert_eq!(sent[0].relative_zxid(), child_watch_zxid);
                    assert_eq!(sent[0].watch_paths(), WatchPaths { child: vec!["/a".into()], ..WatchPaths::default() });
                    pair.answer(&sent[0], &[]);
                }
                _ => assert_eq!(ops(&sent), []),
            }
            pair.deliver(&event(EventType::NodeChildrenChanged, "/a", zxid));
            assert_eq!(pair.take_events(), ["once: NodeChildrenChanged /a"]);
            assert_eq!(pair.take_ops(), []);
        }
    }
}

#[test]
fn an_unanswered_set_watches_keeps_its_zxid_across_reconnects() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &GetChildren::new("/a"), "once");
    let child_watch_zxid = pair.session().last_zxid();
    set_watch(&mut pair, &recursive("/a"), "tree");
    assert_eq!(pair.take_ops(), [OpCode::SetWatches]);
    assert!(pair.session().last_zxid() > child_watch_zxid);

    for _ in 0..2 {
        pair.reconnect();

        let sent = pair.take_requests();
        assert_eq!(ops(&sent), [OpCode::SetWatches2, OpCode::SetWatches]);
        assert!(sent.iter().all(|request| request.relative_zxid() == child_watch_zxid), "the zxid is unchanged");
    }
}

#[test]
fn on_an_old_server_a_persistent_watch_beside_a_recursive_one_still_reports_its_children() {
    let persistent = persistent("/a");
    let recursive = recursive("/a");
    for recursive_first in [false, true] {
        let mut pair = Pair::connected();
        let (first, second) = if recursive_first { (&recursive, &persistent) } else { (&persistent, &recursive) };
        pair.watch(first, '1', if recursive_first { "tree" } else { "node" });
        let second_id = pair.watch(second, '2', if recursive_first { "node" } else { "tree" });
        let sent = pair.take_requests();
        let last = sent.last().unwrap().record::<AddWatchRequest>();
        assert_eq!(last.mode, AddWatchMode::PersistentRecursive, "the recursive mode has to be the last");
        sent.iter().for_each(|request| pair.answer(request, &[]));
        pair.take_events();

        for kind in [EventType::NodeCreated, EventType::NodeDeleted] {
            pair.deliver(&event(kind, "/a/child", NO_ZXID));
            assert_eq!(pair.take_events(), [format!("tree: {kind:?} /a/child"), "node: NodeChildrenChanged /a".into()]);
        }
        pair.deliver(&event(EventType::NodeCreated, "/a/child/below", NO_ZXID));
        assert_eq!(pair.take_events(), ["tree: NodeCreated /a/child/below"]);

        // After the caller removes the recursive watch, the server keeps the recursive mode: a
        // removal would take the persistent watch with it. So the session still derives
        // `NodeChildrenChanged` from the events of children.
        if !recursive_first {
            assert_eq!(pair.take_ops(), [OpCode::Exists]);
            unwatch(&mut pair, second_id).unwrap();
            assert_eq!(pair.take_ops(), []);
            pair.deliver(&event(EventType::NodeCreated, "/a/child", NO_ZXID));
            assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);
        }
    }
}

#[test]
fn on_an_old_server_a_persistent_watch_beside_a_recursive_one_reports_hidden_children_too() {
    let persistent = persistent("/a");
    let recursive = recursive("/a");
    for recursive_first in [false, true] {
        let mut pair = Pair::connected();
        let both = [(&persistent, "node"), (&recursive, "tree")];
        for (request, name) in if recursive_first { [both[1], both[0]] } else { both } {
            set_watch(&mut pair, request, name);
        }
        // To notice hidden children, the session sets its own one-shot child watch. Each time, it
        // first reads `cversion`, which counts the changes of the child list.
        answer_child_check(&mut pair, 7);
        assert_eq!(pair.take_events(), [] as [&str; 0], "nothing has changed since");

        pair.deliver(&event(EventType::NodeChildrenChanged, "/a", NO_ZXID));
        assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);

        // The child watch has fired, so the server now reports only readable children. Two changes
        // were reported, but `cversion` rises by three: the third was a hidden child.
        pair.deliver(&event(EventType::NodeCreated, "/a/seen", NO_ZXID));
        assert_eq!(pair.take_events(), ["tree: NodeCreated /a/seen", "node: NodeChildrenChanged /a"]);
        answer_child_check(&mut pair, 10);
        assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);

        // The recursive watch and the child watch report the same change, which counts once.
        pair.deliver(&event(EventType::NodeDeleted, "/a/seen", NO_ZXID));
        pair.deliver(&event(EventType::NodeChildrenChanged, "/a", NO_ZXID));
        assert_eq!(pair.take_events(), ["tree: NodeDeleted /a/seen", "node: NodeChildrenChanged /a"]);
        answer_child_check(&mut pair, 11);
        assert_eq!(pair.take_events(), [] as [&str; 0]);

        // A recreated node starts at `cversion` 0, so 1 reveals a change.
        pair.deliver(&event(EventType::NodeDeleted, "/a", NO_ZXID));
        assert_eq!(pair.take_ops(), []);
        pair.deliver(&event(EventType::NodeCreated, "/a", NO_ZXID));
        pair.take_events();
        answer_child_check(&mut pair, 1);
        assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);

        pair.reconnect();
        assert_eq!(pair.take_ops(), [OpCode::SetWatches2, OpCode::Exists]);
    }
}

#[test]
fn on_a_new_server_that_keeps_both_modes_a_persistent_watch_reports_its_children_once() {
    let mut pair = new_server();
    set_watch(&mut pair, &persistent("/a"), "node");
    set_watch(&mut pair, &recursive("/a"), "tree");

    pair.deliver(&event(EventType::NodeCreated, "/a/child", EVENT_ZXID));
    pair.deliver(&event(EventType::NodeChildrenChanged, "/a", EVENT_ZXID));

    assert_eq!(pair.take_events(), ["tree: NodeCreated /a/child", "node: NodeChildrenChanged /a"]);
}

/// A new server omits the zxid only in the catch-up events that setWatches triggers for one-shot
/// watches.
#[test]
fn on_a_new_server_a_persistent_watch_does_not_get_the_older_change_of_a_list_again() {
    let mut pair = new_server();
    set_watch(&mut pair, &persistent("/a"), "node");

    pair.deliver(&event(EventType::NodeChildrenChanged, "/a", NO_ZXID));
    pair.assert_no_events();

    pair.deliver(&event(EventType::NodeChildrenChanged, "/a", EVENT_ZXID));
    assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);
}

#[test]
fn on_an_old_server_a_child_watch_beside_a_recursive_one_is_removed_by_type() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &recursive("/a"), "tree");
    let child = set_watch(&mut pair, &GetChildren::new("/a"), "child");

    unwatch(&mut pair, child).unwrap();

    assert_removes(&pair.take_request(), "/a", WatcherType::Children);
}

#[test]
fn a_one_shot_watch_that_came_first_is_carried_from_then_on() {
    for zxid in [NO_ZXID, EVENT_ZXID] {
        let mut pair = connected_for(zxid);
        set_watch(&mut pair, &GetData::new("/a"), "once");
        let tree = set_watch(&mut pair, &recursive("/a"), "tree");
        unwatch(&mut pair, tree).unwrap();
        assert_eq!(pair.take_ops(), [], "it still carries the one-shot watch");

        pair.deliver(&event(EventType::NodeDataChanged, "/a", zxid));

        assert_eq!(pair.take_events(), ["once: NodeDataChanged /a"]);
        assert_removes(&pair.take_request(), "/a", WatcherType::Any);
    }
}

#[test]
fn the_persistent_watch_stays_on_the_server_as_long_as_it_carries_another() {
    for zxid in [NO_ZXID, EVENT_ZXID] {
        let (mut pair, persistent_id, once) = with_both_watches(zxid);
        unwatch(&mut pair, once).unwrap();
        assert_eq!(pair.take_ops(), []);
        unwatch(&mut pair, persistent_id).unwrap();
        assert_removes(&pair.take_request(), "/a", WatcherType::Any);

        let (mut pair, persistent_id, _) = with_both_watches(zxid);
        unwatch(&mut pair, persistent_id).unwrap();
        assert_eq!(pair.take_ops(), []);
        pair.deliver(&event(EventType::NodeDataChanged, "/a", zxid));
        assert_eq!(pair.take_events(), ["once: NodeDataChanged /a"]);
        assert_removes(&pair.take_request(), "/a", WatcherType::Any);
    }
}

#[test]
fn an_old_server_gets_no_removal_while_a_persistent_watch_is_pending() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &GetData::new("/a"), "data");
    let child = set_watch(&mut pair, &GetChildren::new("/a"), "child");
    pair.watch(&persistent("/a"), 'p', "persistent");
    unwatch(&mut pair, child).unwrap();

    assert_eq!(pair.take_ops(), [OpCode::AddWatch]);
}

#[test]
fn a_persistent_watch_that_was_dropped_in_flight_carries_the_watches_that_it_replaces() {
    let mut pair = Pair::connected();
    assert_eq!(pair.take_ops(), []);
    pair.watch(&GetChildren::new("/a"), 'c', "child");
    let given_up = pair.watch(&recursive("/a"), 'r', "deep");
    unwatch(&mut pair, given_up).unwrap();
    pair.watch(&GetData::new("/a"), 'd', "data");

    let sent = pair.take_requests();
    assert_eq!(ops(&sent), [OpCode::GetChildren, OpCode::AddWatch, OpCode::GetData]);
    assert!(!sent[2].record::<GetDataRequest>().watch, "it would replace the recursive watch");
    sent.iter().for_each(|request| pair.answer(request, &stat()));
    assert_eq!(pair.take_events(), ["c: Ok", "r: Ok", "d: Ok"]);
    // The recursive watch has replaced the child watch on the server, so the session sets the child
    // watch again.
    let sent = pair.take_request();
    assert_eq!(sent.op, OpCode::SetWatches);
    assert_eq!(sent.watch_paths().child, ["/a"]);
    pair.answer(&sent, &[]);

    pair.deliver(&event(EventType::NodeCreated, "/a/b", NO_ZXID));
    pair.deliver(&event(EventType::NodeDataChanged, "/a", NO_ZXID));
    assert_eq!(pair.take_events(), ["child: NodeChildrenChanged /a", "data: NodeDataChanged /a"]);
    assert_removes(&pair.take_request(), "/a", WatcherType::Any);
}

/// Answers the session's `exists` for the `cversion` of `/a`, and then its request for a child
/// watch.
fn answer_child_check(pair: &mut Pair, cversion: i32) {
    let read = pair.take_request();
    assert_eq!((read.op, read.path().as_str()), (OpCode::Exists, "/a"));
    assert!(!read.record::<ExistsRequest>().watch, "it would take the place of the recursive one");
    pair.answer(&read, &record(&Stat { cversion, pzxid: Zxid(1), ..Stat::default() }));
    let set = pair.expect_request(OpCode::SetWatches);
    assert_eq!(set.relative_zxid(), Zxid(1));
    assert_eq!(set.watch_paths(), WatchPaths { child: vec!["/a".into()], ..WatchPaths::default() });
    pair.answer(&set, &[]);
}

/// Returns a session on a new server for `EVENT_ZXID`, and on an old one for `NO_ZXID`.
fn connected_for(zxid: i64) -> Pair {
    if zxid == EVENT_ZXID { new_server() } else { Pair::connected() }
}

/// Sets a persistent and a one-shot watch on `/a`, on an old or a new server.
fn with_both_watches(zxid: i64) -> (Pair, WatchId, WatchId) {
    let mut pair = connected_for(zxid);
    let persistent_id = set_watch(&mut pair, &persistent("/a"), "persistent");
    let once = set_watch(&mut pair, &GetData::new("/a"), "once");
    (pair, persistent_id, once)
}
