//! A persistent and a recursive watch on one path.
//!
//! Suppose `/a` has the recursive watch "tree", and the application adds the persistent watch
//! "node". A server before 3.9 keeps only the last mode set on a path, so "node" would replace
//! "tree". The session therefore requests "node" as recursive too.
//!
//! The recursive mode has no `NodeChildrenChanged` events, so the session derives them. When the
//! server sends `NodeCreated /a/b`, "node" gets `NodeChildrenChanged /a`.
//!
//! A recursive watch gets no events for children that the session may not read. To notice those,
//! the session also sets a one-shot child watch on `/a`. That watch misses changes between firing
//! and being set again. So before setting it, the session reads the `cversion` of `/a` with
//! `exists`. If `cversion` counts more changes than the session has reported, "node" gets another
//! `NodeChildrenChanged`.

use zk_proto::record::ExistsRequest;

use super::Release::{Before3_9, Since3_9};
use super::{EVENT_ZXID, NO_ZXID, answer_all, connected_to, persistent, recursive, set_watch, unwatch};
use crate::session::support::*;

#[test]
fn since_3_9_a_persistent_watch_beside_a_recursive_one_reports_a_child_once() {
    let mut pair = connected_to(Since3_9);
    set_watch(&mut pair, &persistent("/a"), "node");
    set_watch(&mut pair, &recursive("/a"), "tree");

    // The server sends one event for each mode. "node" must not get a derived event as well.
    pair.deliver(&event_frame(EventType::NodeCreated, "/a/child", EVENT_ZXID));
    pair.deliver(&event_frame(EventType::NodeChildrenChanged, "/a", EVENT_ZXID));

    assert_eq!(pair.take_events(), ["tree: NodeCreated /a/child", "node: NodeChildrenChanged /a"]);
}

#[test]
fn before_3_9_a_persistent_watch_after_a_recursive_one_reports_its_children() {
    let mut pair = connected_to(Before3_9);
    pair.watch(&recursive("/a"), '1', "tree");
    pair.watch(&persistent("/a"), '2', "node");

    answer_expecting_recursive_mode_last(&mut pair);

    assert_both_watches_report_children(&mut pair);
}

#[test]
fn before_3_9_a_persistent_watch_reports_its_children_during_and_after_a_recursive_one() {
    let mut pair = connected_to(Before3_9);
    pair.watch(&persistent("/a"), '1', "node");
    let tree = pair.watch(&recursive("/a"), '2', "tree");
    answer_expecting_recursive_mode_last(&mut pair);
    assert_both_watches_report_children(&mut pair);
    assert_eq!(pair.take_ops(), [OpCode::Exists], "the session checks for unreadable children");

    // The server has one recursive watch for both "tree" and "node". So the session must remove
    // "tree" only locally, and keep deriving events for "node".
    unwatch(&mut pair, tree).unwrap();

    assert_eq!(pair.take_ops(), [], "a removal would also remove the persistent watch");
    pair.deliver(&event_frame(EventType::NodeCreated, "/a/child", NO_ZXID));
    assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);
}

#[test]
fn a_second_persistent_watch_keeps_the_recursive_mode() {
    let mut pair = connected_to(Before3_9);
    pair.watch(&recursive("/a"), 'r', "tree");
    let tree_request = pair.take_request();
    // "first" is requested as recursive, so as not to replace "tree". Then the server refuses
    // "tree", but the path still gets the recursive mode through "first".
    pair.watch(&persistent("/a"), '1', "first");
    pair.refuse(&tree_request, ErrorCode::NoAuth);

    pair.watch(&persistent("/a"), '2', "second");
    pair.watch(&GetChildren::new("/a"), 'c', "once");

    let sent = pair.take_requests();
    let [first, second, once] = [&sent[0], &sent[1], &sent[2]];
    // The session derives the events of "first" from those of the recursive mode. A plain
    // persistent request would end that mode, so "second" must be requested as recursive too.
    let modes = [first, second].map(|request| request.record::<AddWatchRequest>().mode);
    assert_eq!(modes, [AddWatchMode::PersistentRecursive; 2], "the second must not replace the first");
    // A plain persistent watch gets `NodeChildrenChanged` from the server, so the session could
    // fire "once" from that event and omit the watch flag. But the path is in recursive mode, which
    // has no such event. So "once" needs its own watch on the server.
    assert!(once.record::<GetChildrenRequest>().watch, "the child watch must be set on the server");
}

#[test]
fn a_switch_to_recursive_mode_derives_child_events_for_an_earlier_watch_too() {
    let mut pair = connected_to(Before3_9);
    set_watch(&mut pair, &persistent("/a"), "first");
    // "tree" only serves to make the session request "second" as recursive. The server refuses
    // "tree", so it is "second" alone that switches the path's mode.
    pair.watch(&recursive("/a"), 'r', "tree");
    let tree_request = pair.take_request();
    pair.watch(&persistent("/a"), '2', "second");
    pair.refuse(&tree_request, ErrorCode::NoAuth);
    answer_all(&mut pair);
    pair.take_events();

    pair.deliver(&event_frame(EventType::NodeCreated, "/a/b", NO_ZXID));

    assert_eq!(pair.take_events(), ["first: NodeChildrenChanged /a", "second: NodeChildrenChanged /a"]);
}

#[test]
fn a_persistent_watch_that_is_set_as_recursive_reports_a_child_once_since_3_9() {
    // The session recognizes 3.9 by the zxid in an event. It has seen no event yet, so it assumes
    // an older server, and requests "node" as recursive.
    let mut pair = Pair::connected();
    set_watch(&mut pair, &recursive("/a"), "tree");
    set_watch(&mut pair, &persistent("/a"), "node");

    // The session derives a `NodeChildrenChanged` from the first event. The server sends the second
    // event if `/a` also has a one-shot child watch. Both events report the same change, so "node"
    // must be notified only once.
    pair.deliver(&event_frame(EventType::NodeCreated, "/a/b", EVENT_ZXID));
    pair.deliver(&event_frame(EventType::NodeChildrenChanged, "/a", EVENT_ZXID));

    assert_eq!(pair.take_events(), ["tree: NodeCreated /a/b", "node: NodeChildrenChanged /a"]);
}

#[test]
fn before_3_9_a_persistent_watch_beside_a_recursive_one_reports_unreadable_children_too() {
    let persistent_first = [(persistent("/a"), "node"), (recursive("/a"), "tree")];
    let recursive_first = [(recursive("/a"), "tree"), (persistent("/a"), "node")];
    for watches in [persistent_first, recursive_first] {
        let mut pair = connected_to(Before3_9);
        for (request, tag) in watches {
            set_watch(&mut pair, &request, tag);
        }
        // The first `cversion` is only the baseline, so any value would do.
        let mut cversion = 7;
        answer_with_cversion(&mut pair, cversion);
        assert_eq!(pair.take_events(), [] as [&str; 0], "the baseline must cause no event");

        // An unreadable child changes, which only the one-shot child watch reports.
        cversion += 1;
        pair.deliver(&event_frame(EventType::NodeChildrenChanged, "/a", NO_ZXID));
        assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);

        // That has used up the child watch. Before it is set again, a readable child is created,
        // which the recursive watch reports.
        cversion += 1;
        pair.deliver(&event_frame(EventType::NodeCreated, "/a/seen", NO_ZXID));
        assert_eq!(pair.take_events(), ["tree: NodeCreated /a/seen", "node: NodeChildrenChanged /a"]);

        // An unreadable child changes in the same gap, without any event. Only `cversion` reveals
        // it.
        cversion += 1;
        answer_with_cversion(&mut pair, cversion);
        assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);

        // The recursive watch and the child watch report the same change, which counts once.
        cversion += 1;
        pair.deliver(&event_frame(EventType::NodeDeleted, "/a/seen", NO_ZXID));
        pair.deliver(&event_frame(EventType::NodeChildrenChanged, "/a", NO_ZXID));
        assert_eq!(pair.take_events(), ["tree: NodeDeleted /a/seen", "node: NodeChildrenChanged /a"]);
        answer_with_cversion(&mut pair, cversion);
        assert_eq!(pair.take_events(), [] as [&str; 0]);

        recreate_node_with_unreadable_child(&mut pair);

        // The session restores its watches, and checks for changes that it has missed meanwhile.
        pair.reconnect();
        assert_eq!(pair.take_ops(), [OpCode::SetWatches2, OpCode::Exists]);
    }
}

#[test]
fn a_throttled_check_for_unreadable_children_is_resent_and_finds_the_missed_change() {
    let mut pair = connected_to(Before3_9);
    set_watch(&mut pair, &persistent("/a"), "node");
    set_watch(&mut pair, &recursive("/a"), "tree");
    answer_with_cversion(&mut pair, 7);
    pair.deliver(&event_frame(EventType::NodeChildrenChanged, "/a", NO_ZXID));
    assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);

    pair.refuse_next(ErrorCode::ThrottledOp);

    pair.assert_no_events();
    // The `cversion` counts two changes, of which the session has reported one.
    answer_with_cversion(&mut pair, 9);
    assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);
}

#[test]
fn a_denied_check_for_unreadable_children_reports_nothing_and_still_sets_the_child_watch() {
    let mut pair = connected_to(Before3_9);
    set_watch(&mut pair, &persistent("/a"), "node");
    set_watch(&mut pair, &recursive("/a"), "tree");

    pair.refuse_next(ErrorCode::NoAuth);

    pair.assert_no_events();
    let set = pair.expect_request(OpCode::SetWatches);
    assert_eq!(set.relative_zxid(), Zxid(pair.zxid), "earlier changes must not fire the watch");
    assert_eq!(set.watch_paths(), WatchPaths { child: vec!["/a".into()], ..WatchPaths::default() });
    pair.answer(&set, &[]);
    pair.deliver(&event_frame(EventType::NodeChildrenChanged, "/a", NO_ZXID));
    assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);
}

/// A `setWatches` for a missing node causes a `NodeDeleted` of its own, which never has a zxid.
#[test]
fn a_deletion_just_before_the_child_watch_is_set_is_reported_once() {
    // With a zxid, the server turns out to be 3.9 only at the deletion.
    for (zxid, has_child) in [(NO_ZXID, false), (NO_ZXID, true), (EVENT_ZXID, false), (EVENT_ZXID, true)] {
        let (mut pair, set, _) = setting_child_watch();
        if has_child {
            pair.deliver(&event_frame(EventType::NodeDeleted, "/a/b", zxid));
            pair.take_events();
        }
        pair.deliver(&event_frame(EventType::NodeDeleted, "/a", zxid));
        assert_eq!(pair.take_events(), ["node: NodeDeleted /a", "tree: NodeDeleted /a"]);

        pair.deliver(&event_frame(EventType::NodeDeleted, "/a", NO_ZXID));
        pair.answer(&set, &[]);

        assert_eq!(pair.take_events(), [] as [&str; 0]);
    }
}

/// The server sends no other event if the session may not read the node.
#[test]
fn a_deletion_that_only_the_catch_up_event_reports_is_delivered() {
    for zxid in [NO_ZXID, EVENT_ZXID] {
        let (mut pair, ..) = setting_child_watch();
        pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", zxid));
        pair.take_events();

        pair.deliver(&event_frame(EventType::NodeDeleted, "/a", NO_ZXID));

        assert_eq!(pair.take_events(), ["node: NodeDeleted /a", "tree: NodeDeleted /a"]);
    }
}

#[test]
fn other_deletions_just_before_the_child_watch_is_set_are_all_reported() {
    let (mut pair, ..) = setting_child_watch();
    pair.deliver(&event_frame(EventType::NodeDeleted, "/a", NO_ZXID));
    pair.take_events();

    pair.deliver(&event_frame(EventType::NodeDeleted, "/other", NO_ZXID));
    assert_eq!(pair.take_events(), ["other: NodeDeleted /other"]);

    for kind in [EventType::NodeCreated, EventType::NodeDeleted] {
        pair.deliver(&event_frame(kind, "/a", NO_ZXID));
        assert_eq!(pair.take_events(), [format!("node: {kind:?} /a"), format!("tree: {kind:?} /a")]);
    }
}

/// The session forgets `/a`, and gives its key to the next path that is watched.
#[test]
fn a_reported_deletion_does_not_hide_that_of_a_path_watched_later() {
    let (mut pair, _, watches) = setting_child_watch();
    pair.deliver(&event_frame(EventType::NodeDeleted, "/a", NO_ZXID));
    for watch in watches {
        unwatch(&mut pair, watch).unwrap();
    }
    pair.watch(&persistent("/other/x"), 'x', "later");
    pair.take_events();

    pair.deliver(&event_frame(EventType::NodeDeleted, "/other/x", NO_ZXID));

    assert_eq!(pair.take_events(), ["other: NodeDeleted /other/x"]);
}

/// Returns a session, its unanswered request for a child watch on `/a`, and the watches "node" and
/// "tree" on that path.
fn setting_child_watch() -> (Pair, ReceivedRequest, [WatchId; 2]) {
    let mut pair = connected_to(Before3_9);
    set_watch(&mut pair, &recursive("/other"), "other");
    let node = set_watch(&mut pair, &persistent("/a"), "node");
    let tree = set_watch(&mut pair, &recursive("/a"), "tree");
    let read = pair.expect_request(OpCode::Exists);
    pair.answer(&read, &record(&Stat { pzxid: Zxid(1), ..Stat::default() }));
    let set = pair.expect_request(OpCode::SetWatches);
    pair.take_events();
    (pair, set, [node, tree])
}

/// Deletes `/a`, and creates it again with an unreadable child. The watch "node" must report the
/// child.
fn recreate_node_with_unreadable_child(pair: &mut Pair) {
    // A deleted node needs no `exists`, because the recursive watch will report its creation.
    pair.deliver(&event_frame(EventType::NodeDeleted, "/a", NO_ZXID));
    assert_eq!(pair.take_ops(), []);

    // The recreated node starts at `cversion` 0, so 1 reveals an unreported change.
    pair.deliver(&event_frame(EventType::NodeCreated, "/a", NO_ZXID));
    pair.take_events();
    answer_with_cversion(pair, 1);
    assert_eq!(pair.take_events(), ["node: NodeChildrenChanged /a"]);
}

/// Answers the session's `exists` for the `cversion` of `/a`, and then its request for a child
/// watch. That request is a `setWatches` relative to the `pzxid` in the reply, so that the watch
/// fires at once if a child has changed in between.
fn answer_with_cversion(pair: &mut Pair, cversion: i32) {
    let read = pair.take_request();
    assert_eq!((read.op, read.path().as_str()), (OpCode::Exists, "/a"));
    // Before 3.9, even a one-shot data watch changes the mode of its path.
    assert!(!read.record::<ExistsRequest>().watch, "a data watch would replace the recursive watch");
    pair.answer(&read, &record(&Stat { cversion, pzxid: Zxid(1), ..Stat::default() }));
    let set = pair.expect_request(OpCode::SetWatches);
    assert_eq!(set.relative_zxid(), Zxid(1));
    assert_eq!(set.watch_paths(), WatchPaths { child: vec!["/a".into()], ..WatchPaths::default() });
    pair.answer(&set, &[]);
}

fn answer_expecting_recursive_mode_last(pair: &mut Pair) {
    let sent = pair.take_requests();
    let last = sent.last().unwrap().record::<AddWatchRequest>();
    assert_eq!(last.mode, AddWatchMode::PersistentRecursive);
    sent.iter().for_each(|request| pair.answer(request, &[]));
    pair.take_events();
}

/// Expects the recursive watch "tree" and the persistent watch "node" on `/a`.
fn assert_both_watches_report_children(pair: &mut Pair) {
    for kind in [EventType::NodeCreated, EventType::NodeDeleted] {
        pair.deliver(&event_frame(kind, "/a/child", NO_ZXID));
        assert_eq!(pair.take_events(), [format!("tree: {kind:?} /a/child"), "node: NodeChildrenChanged /a".into()]);
    }
    pair.deliver(&event_frame(EventType::NodeCreated, "/a/child/below", NO_ZXID));
    assert_eq!(pair.take_events(), ["tree: NodeCreated /a/child/below"]);
}
