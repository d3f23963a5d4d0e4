//! One-shot and persistent watches on one path.
//!
//! Servers before 3.9 keep one mode for each path and list, the last one set: a one-shot watch
//! would replace a persistent one. So a one-shot watch beside a persistent one is not set on the
//! server, and the persistent one carries it. Only a recursive watch cannot carry watches on the
//! list of children, because servers report each child by the child's own ACL. Events of servers
//! before 3.9 have no transaction id, which is how the session recognises them.

use std::time::Duration;

use zk_proto::{
    Zxid,
    code::{AddWatchMode, ErrorCode, EventType, OpCode, WatcherType},
    record::{AddWatchRequest, ExistsRequest, GetChildrenRequest, GetDataRequest, RemoveWatchesRequest, Stat},
    request::{AddWatch, Exists, GetChildren, GetData, Watched},
    session::{RequestId, SubmitOptions, WatchId},
};

use crate::session::support::{Pair, ReceivedRequest, data, event, paths_of, record, reply, stat};

/// The transaction id in an event of a server before 3.9, and in one of a later server.
const OLD: i64 = -1;
const NEW: i64 = 0x42;

#[test]
fn a_one_shot_watch_beside_a_persistent_one_is_not_set_on_the_server() {
    for mode in [AddWatchMode::Persistent, AddWatchMode::PersistentRecursive] {
        for mut pair in [Pair::connected(), new_server()] {
            // Whether the reply to the persistent watch has arrived.
            for is_confirmed in [true, false] {
                let path = if is_confirmed { "/a" } else { "/b" };
                let add = AddWatch { path, mode };
                if is_confirmed {
                    confirmed(&mut pair, &add, "stays");
                } else {
                    pair.watch(&add, 'p', "stays");
                }
                pair.watch(&GetData::new(path), '1', "once");
                pair.watch(&Exists::new(path), '2', "once");
                pair.watch(&GetChildren::new(path), '3', "once");

                let asked = pair.asked();
                let reads = &asked[asked.len() - 3..];
                assert!(!reads[0].record::<GetDataRequest>().watch);
                assert!(!reads[1].record::<ExistsRequest>().watch);
                let is_recursive = mode == AddWatchMode::PersistentRecursive;
                assert_eq!(
                    reads[2].record::<GetChildrenRequest>().watch,
                    is_recursive,
                    "it hears of readable children only"
                );
                asked.iter().for_each(|asked| pair.answer(asked, &stat()));
                pair.reported();
            }
        }
    }
}

#[test]
fn a_persistent_watch_that_is_requested_as_recursive_counts_as_recursive() {
    let persistent = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, 'r', "tree");
    let recursive = pair.ask();
    pair.watch(&persistent, '1', "first");
    pair.refuse(&recursive, ErrorCode::NoAuth);

    pair.watch(&persistent, '2', "second");
    pair.watch(&GetChildren::new("/a"), 'c', "once");

    let asked = pair.asked();
    let modes = [0, 1].map(|index| asked[index].record::<AddWatchRequest>().mode);
    assert_eq!(modes, [AddWatchMode::PersistentRecursive; 2], "the second must not replace the first");
    assert!(asked[2].record::<GetChildrenRequest>().watch, "neither can carry it");
}

#[test]
fn a_persistent_watch_that_is_set_as_recursive_carries_an_earlier_one() {
    let persistent = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    let mut pair = Pair::connected();
    confirmed(&mut pair, &persistent, "first");
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, 'r', "tree");
    let recursive = pair.ask();
    pair.watch(&persistent, '2', "second");
    pair.refuse(&recursive, ErrorCode::NoAuth);
    answer_all(&mut pair);
    pair.reported();

    pair.send(&event(EventType::NodeCreated, "/a/b", OLD));

    assert_eq!(pair.reported(), ["first: NodeChildrenChanged /a", "second: NodeChildrenChanged /a"]);
}

#[test]
fn a_child_watch_does_not_replace_a_persistent_one_when_the_recursive_one_is_withdrawn() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::Persistent }, "stays");
    let recursive = AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive };
    let (request, _) =
        pair.app(|session| session.submit_watched(&recursive, 'r', "tree", SubmitOptions::default()).unwrap());
    pair.watch(&GetChildren::new("/a"), 'c', "once");

    assert_eq!(pair.app(|session| session.withdraw(request)), Some('r'));

    assert_eq!(pair.ops(), [OpCode::AddWatch, OpCode::GetChildren]);
}

#[test]
fn one_event_reaches_both_watches() {
    for zxid in [OLD, NEW] {
        let mut pair = both(zxid).0;
        pair.send(&event(EventType::NodeDataChanged, "/a", zxid));
        pair.send(&event(EventType::NodeDeleted, "/a", zxid));

        let reported = ["stays: NodeDataChanged /a", "once: NodeDataChanged /a", "stays: NodeDeleted /a"];
        assert_eq!(pair.reported(), reported);
        assert_eq!(pair.ops(), []);
    }
}

#[test]
fn a_recursive_watch_gets_events_of_children_for_a_one_shot_watch_on_the_list() {
    for zxid in [OLD, NEW] {
        let mut pair = if zxid == NEW { new_server() } else { Pair::connected() };
        confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, "tree");
        confirmed(&mut pair, &GetChildren::new("/a"), "once");

        pair.send(&event(EventType::NodeDataChanged, "/a/child", zxid));
        pair.send(&event(EventType::NodeCreated, "/a/child/below", zxid));
        assert_eq!(pair.reported(), ["tree: NodeDataChanged /a/child", "tree: NodeCreated /a/child/below"]);
        pair.send(&event(EventType::NodeCreated, "/a/other", zxid));
        assert_eq!(pair.reported(), ["tree: NodeCreated /a/other", "once: NodeChildrenChanged /a"]);
        pair.send(&event(EventType::NodeDeleted, "/a/other", zxid));
        assert_eq!(pair.reported(), ["tree: NodeDeleted /a/other"]);
    }
}

#[test]
fn a_one_shot_watch_beside_a_recursive_one_hears_of_children_that_its_session_may_not_read() {
    for recursive_first in [true, false] {
        for zxid in [OLD, NEW] {
            let mut pair = if zxid == NEW { new_server() } else { Pair::connected() };
            let recursive = AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive };
            let known = if recursive_first {
                confirmed(&mut pair, &recursive, "tree");
                confirmed(&mut pair, &GetChildren::new("/a"), "once");
                None
            } else {
                confirmed(&mut pair, &GetChildren::new("/a"), "once");
                let known = pair.session().last_zxid();
                confirmed(&mut pair, &recursive, "tree");
                Some(known)
            };

            let asked = pair.asked();
            // An old server has replaced the other watch by the recursive one. A change in the
            // meantime fires at once.
            match known.filter(|_| zxid == OLD) {
                Some(known) => {
                    assert_eq!(ops(&asked), [OpCode::SetWatches]);
                    let (relative, lists) = paths_of(&asked[0]);
                    assert_eq!((relative, lists), (known, [vec![], vec![], vec!["/a".into()], vec![], vec![]]));
                    pair.answer(&asked[0], &[]);
                }
                None => assert_eq!(ops(&asked), []),
            }
            pair.send(&event(EventType::NodeChildrenChanged, "/a", zxid));
            assert_eq!(pair.reported(), ["once: NodeChildrenChanged /a"]);
            assert_eq!(pair.ops(), []);
        }
    }
}

#[test]
fn what_changed_before_a_watch_was_set_again_is_still_asked_for_on_the_next_link() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &GetChildren::new("/a"), "once");
    let known = pair.session().last_zxid();
    confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, "tree");
    assert_eq!(pair.ops(), [OpCode::SetWatches]);
    assert!(pair.session().last_zxid() > known);

    for _ in 0..2 {
        pair.reconnect();

        let asked = pair.asked();
        assert_eq!(ops(&asked), [OpCode::SetWatches2, OpCode::SetWatches]);
        assert!(asked.iter().all(|asked| paths_of(asked).0 == known), "nobody has told since");
    }
}

#[test]
fn on_an_old_server_a_persistent_watch_beside_a_recursive_one_still_hears_of_its_children() {
    let persistent = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    let recursive = AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive };
    for recursive_first in [false, true] {
        let mut pair = Pair::connected();
        let (first, second) = if recursive_first { (&recursive, &persistent) } else { (&persistent, &recursive) };
        pair.watch(first, '1', if recursive_first { "tree" } else { "node" });
        let other = pair.watch(second, '2', if recursive_first { "node" } else { "tree" });
        let asked = pair.asked();
        let last = asked.last().unwrap().record::<AddWatchRequest>();
        assert_eq!(last.mode, AddWatchMode::PersistentRecursive, "the recursive mode has to be the last");
        asked.iter().for_each(|asked| pair.answer(asked, &[]));
        pair.reported();

        for kind in [EventType::NodeCreated, EventType::NodeDeleted] {
            pair.send(&event(kind, "/a/child", OLD));
            assert_eq!(pair.reported(), [format!("tree: {kind:?} /a/child"), "node: NodeChildrenChanged /a".into()]);
        }
        pair.send(&event(EventType::NodeCreated, "/a/child/below", OLD));
        assert_eq!(pair.reported(), ["tree: NodeCreated /a/child/below"]);

        // This is also necessary on a server that still has the recursive mode, because a removal
        // by type would remove both.
        if !recursive_first {
            assert_eq!(pair.ops(), [OpCode::Exists]);
            give_up(&mut pair, other);
            assert_eq!(pair.ops(), []);
            pair.send(&event(EventType::NodeCreated, "/a/child", OLD));
            assert_eq!(pair.reported(), ["node: NodeChildrenChanged /a"]);
        }
    }
}

#[test]
fn on_an_old_server_a_persistent_watch_beside_a_recursive_one_hears_of_hidden_children_too() {
    let persistent = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    let recursive = AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive };
    for recursive_first in [false, true] {
        let mut pair = Pair::connected();
        let both = [(&persistent, "node"), (&recursive, "tree")];
        for (request, name) in if recursive_first { [both[1], both[0]] } else { both } {
            confirmed(&mut pair, request, name);
        }
        follow(&mut pair, 7);
        assert_eq!(pair.reported(), [] as [&str; 0], "nothing has changed since");

        pair.send(&event(EventType::NodeChildrenChanged, "/a", OLD));
        assert_eq!(pair.reported(), ["node: NodeChildrenChanged /a"]);

        // While there is no watch on the list, the server reports only readable children. Here both
        // are reported.
        pair.send(&event(EventType::NodeCreated, "/a/seen", OLD));
        assert_eq!(pair.reported(), ["tree: NodeCreated /a/seen", "node: NodeChildrenChanged /a"]);
        follow(&mut pair, 10);
        assert_eq!(pair.reported(), ["node: NodeChildrenChanged /a"]);

        // Both watches report the same change.
        pair.send(&event(EventType::NodeDeleted, "/a/seen", OLD));
        pair.send(&event(EventType::NodeChildrenChanged, "/a", OLD));
        assert_eq!(pair.reported(), ["tree: NodeDeleted /a/seen", "node: NodeChildrenChanged /a"]);
        follow(&mut pair, 11);
        assert_eq!(pair.reported(), [] as [&str; 0]);

        // A new node has a new list.
        pair.send(&event(EventType::NodeDeleted, "/a", OLD));
        assert_eq!(pair.ops(), []);
        pair.send(&event(EventType::NodeCreated, "/a", OLD));
        pair.reported();
        follow(&mut pair, 1);
        assert_eq!(pair.reported(), ["node: NodeChildrenChanged /a"]);

        pair.reconnect();
        assert_eq!(pair.ops(), [OpCode::SetWatches2, OpCode::Exists]);
    }
}

#[test]
fn on_a_new_server_that_keeps_both_modes_a_persistent_watch_hears_of_its_children_once() {
    let mut pair = new_server();
    confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::Persistent }, "node");
    confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, "tree");

    pair.send(&event(EventType::NodeCreated, "/a/child", NEW));
    pair.send(&event(EventType::NodeChildrenChanged, "/a", NEW));

    assert_eq!(pair.reported(), ["tree: NodeCreated /a/child", "node: NodeChildrenChanged /a"]);
}

#[test]
fn on_a_new_server_a_persistent_watch_does_not_get_the_older_change_of_a_list_again() {
    let mut pair = new_server();
    confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::Persistent }, "node");

    pair.send(&event(EventType::NodeChildrenChanged, "/a", OLD));
    pair.assert_quiet();

    pair.send(&event(EventType::NodeChildrenChanged, "/a", NEW));
    assert_eq!(pair.reported(), ["node: NodeChildrenChanged /a"]);
}

#[test]
fn on_an_old_server_a_child_watch_beside_a_recursive_one_is_removed_by_type() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, "tree");
    let child = confirmed(&mut pair, &GetChildren::new("/a"), "child");

    give_up(&mut pair, child);

    assert_removes(&pair.ask(), WatcherType::Children);
}

#[test]
fn a_one_shot_watch_that_came_first_is_carried_from_then_on() {
    for zxid in [OLD, NEW] {
        let mut pair = if zxid == NEW { new_server() } else { Pair::connected() };
        confirmed(&mut pair, &GetData::new("/a"), "once");
        let tree = confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, "tree");
        give_up(&mut pair, tree);
        assert_eq!(pair.ops(), [], "it still hears for the other");

        pair.send(&event(EventType::NodeDataChanged, "/a", zxid));

        assert_eq!(pair.reported(), ["once: NodeDataChanged /a"]);
        assert_removes(&pair.ask(), WatcherType::Any);
    }
}

#[test]
fn the_persistent_watch_stays_on_the_server_as_long_as_it_carries_another() {
    for zxid in [OLD, NEW] {
        let (mut pair, stays, once) = both(zxid);
        give_up(&mut pair, once);
        assert_eq!(pair.ops(), []);
        give_up(&mut pair, stays);
        assert_removes(&pair.ask(), WatcherType::Any);

        let (mut pair, stays, _) = both(zxid);
        give_up(&mut pair, stays);
        assert_eq!(pair.ops(), []);
        pair.send(&event(EventType::NodeDataChanged, "/a", zxid));
        assert_eq!(pair.reported(), ["once: NodeDataChanged /a"]);
        assert_removes(&pair.ask(), WatcherType::Any);
    }
}

#[test]
fn on_an_old_server_a_removal_by_type_would_hit_a_persistent_watch_that_is_on_its_way_too() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &GetData::new("/a"), "data");
    let child = confirmed(&mut pair, &GetChildren::new("/a"), "child");
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "stays");
    give_up(&mut pair, child);

    assert_eq!(pair.ops(), [OpCode::AddWatch]);
}

#[test]
fn a_persistent_watch_that_was_dropped_in_flight_carries_the_watches_that_it_replaces() {
    let mut pair = Pair::connected();
    assert_eq!(pair.ops(), []);
    pair.watch(&GetChildren::new("/a"), 'c', "child");
    let given_up = pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, 'r', "deep");
    give_up(&mut pair, given_up);
    pair.watch(&GetData::new("/a"), 'd', "data");

    let asked = pair.asked();
    assert_eq!(ops(&asked), [OpCode::GetChildren, OpCode::AddWatch, OpCode::GetData]);
    assert!(!asked[2].record::<GetDataRequest>().watch, "or it would take its place again");
    asked.iter().for_each(|asked| pair.answer(asked, &stat()));
    assert_eq!(pair.reported(), ["c: Ok", "r: Ok", "d: Ok"]);
    let asked = pair.ask();
    assert_eq!((asked.op, &paths_of(&asked).1[2][..]), (OpCode::SetWatches, &["/a".to_string()][..]));
    pair.answer(&asked, &[]);

    pair.send(&event(EventType::NodeCreated, "/a/b", OLD));
    pair.send(&event(EventType::NodeDataChanged, "/a", OLD));
    assert_eq!(pair.reported(), ["child: NodeChildrenChanged /a", "data: NodeDataChanged /a"]);
    assert_removes(&pair.ask(), WatcherType::Any);
}

#[test]
fn a_watch_is_set_by_itself_when_its_carrier_was_refused() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/elsewhere"), 'x');
    pair.zxid = 0x20;
    pair.answer_next(&data(b""));
    let known = pair.session().last_zxid();
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "stays");
    pair.watch(&GetChildren::new("/a"), 'o', "once");
    let asked = pair.asked();
    pair.refuse(&asked[0], ErrorCode::ThrottledOp);
    pair.answer(&asked[1], &[0; 4]);
    assert_eq!(pair.reported(), ["x: Ok", "p: Server(ThrottledOp)", "o: Ok"]);

    let asked = pair.ask();
    assert_eq!(asked.op, OpCode::SetWatches);
    let (relative, paths) = paths_of(&asked);
    assert_eq!(paths[2], ["/a"]);
    assert!(relative >= known && relative < pair.session().last_zxid(), "what came in between fires at once");
    pair.answer(&asked, &[]);

    pair.send(&event(EventType::NodeChildrenChanged, "/a", OLD));
    assert_eq!(pair.reported(), ["once: NodeChildrenChanged /a"]);
    assert_eq!(pair.ops(), []);
}

#[test]
fn one_deferred_watch_does_not_make_the_next_link_repeat_older_changes() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/earlier"), 'x');
    pair.answer_next(&data(b""));
    let known = pair.session().last_zxid();
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "stays");
    pair.watch(&GetChildren::new("/a"), 'o', "once");
    let asked = pair.asked();
    pair.refuse(&asked[0], ErrorCode::ThrottledOp);
    pair.answer(&asked[1], &[0; 4]);
    let deferred = pair.ask();
    pair.refuse(&deferred, ErrorCode::ThrottledOp);

    pair.reconnect();

    let (relative, _) = paths_of(&pair.ask());
    assert!(relative >= known && relative == paths_of(&deferred).0, "{relative}");
}

#[test]
fn all_watches_are_set_by_themselves_when_their_carrier_was_refused() {
    let mut pair = Pair::connected();
    assert_eq!(pair.ops(), []);
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "stays");
    pair.watch(&GetChildren::new("/a"), 'l', "list");
    pair.watch(&GetData::new("/a"), 'd', "data");
    let asked = pair.asked();
    pair.refuse(&asked[0], ErrorCode::ThrottledOp);
    pair.answer(&asked[1], &[0; 4]);
    pair.answer(&asked[2], &data(b""));
    assert_eq!(pair.reported(), ["p: Server(ThrottledOp)", "l: Ok", "d: Ok"]);

    let asked = pair.asked();
    let set: Vec<_> = asked.iter().map(|asked| (asked.op, paths_of(asked).1)).collect();
    assert!(set.iter().all(|(op, _)| *op == OpCode::SetWatches), "{set:?}");
    assert!(set.iter().any(|(_, paths)| paths[0] == ["/a"]), "{set:?}");
    assert!(set.iter().any(|(_, paths)| paths[2] == ["/a"]), "{set:?}");
}

#[test]
fn a_withdrawn_persistent_watch_is_still_set_for_the_watches_that_depend_on_it() {
    type TakeBack = fn(&mut Pair, RequestId);
    let take_back: [(&str, TakeBack); 2] = [
        ("withdrawn", |pair, request| assert_eq!(pair.app(|session| session.withdraw(request)), Some('p'))),
        ("timed out", |pair, _| {
            pair.pass(Duration::from_secs(1));
            assert_eq!(pair.reported(), ["p: TimedOut { sent: No }"]);
        }),
    ];
    for (how, take_back) in take_back {
        let mut pair = Pair::connected();
        assert_eq!(pair.ops(), []);
        let add = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
        let options = SubmitOptions { timeout: Some(Duration::from_secs(1)), ..SubmitOptions::default() };
        let (request, _) = pair.watch_with(&add, 'p', "stays", options);
        pair.watch(&GetData::new("/a"), 'o', "once");
        take_back(&mut pair, request);

        let asked = pair.asked();
        assert_eq!(ops(&asked), [OpCode::AddWatch, OpCode::GetData], "{how}");
        pair.answer(&asked[0], &[0; 4]);
        pair.answer(&asked[1], &data(b""));
        assert_eq!(pair.reported(), ["o: Ok"]);
        assert_eq!(pair.ops(), [], "nothing is to be set or removed");

        pair.send(&event(EventType::NodeDataChanged, "/a", OLD));
        assert_eq!(pair.reported(), ["once: NodeDataChanged /a"]);
        assert_removes(&pair.ask(), WatcherType::Any);
    }
}

#[test]
fn a_persistent_watch_lost_with_its_link_is_set_again_for_the_watches_that_depend_on_it() {
    // Otherwise, a reply could show a change before its event, or the event might never come.
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "stays");
    let again = SubmitOptions { resend: true, ..SubmitOptions::default() };
    pair.watch_with(&GetData::new("/a"), 'o', "once", again);
    pair.flush();

    pair.reconnect();

    assert_eq!(pair.reported(), ["p: Lost", "Suspended(Hangup)", "Connected resumed"]);
    let asked = pair.asked();
    assert_eq!(ops(&asked), [OpCode::SetWatches2, OpCode::GetData]);
    assert_eq!(paths_of(&asked[0]).1[3], ["/a"]);
    pair.answer(&asked[0], &[]);
    pair.answer(&asked[1], &data(b""));
    pair.send(&event(EventType::NodeDataChanged, "/a", OLD));
    assert_eq!(pair.reported(), ["o: Ok", "once: NodeDataChanged /a"]);
    assert_removes(&pair.ask(), WatcherType::Any);
}

#[test]
fn on_a_server_before_3_6_no_watch_depends_on_a_persistent_one() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "stays");
    let again = SubmitOptions { resend: true, ..SubmitOptions::default() };
    pair.watch_with(&GetData::new("/a"), 'o', "once", again);
    pair.flush();
    pair.reconnect();
    let asked = pair.asked();
    assert_eq!(ops(&asked), [OpCode::SetWatches2, OpCode::GetData]);
    pair.send(&reply(-8, -1, ErrorCode::Unimplemented, &[]));

    pair.reconnect();

    assert_eq!(pair.ops(), [OpCode::GetData]);
    pair.reported();
    pair.answer(&asked[1], &data(b""));
    assert_eq!(pair.reported(), ["o: Ok"]);
    assert_eq!(paths_of(&pair.ask()).1[0], ["/a"], "it is set by itself");
}

#[test]
fn over_a_reconnect_all_are_set_in_their_own_lists_and_the_persistent_one_carries_on() {
    let mut pair = Pair::connected();
    let tree = confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, "tree");
    confirmed(&mut pair, &GetChildren::new("/a"), "children");
    confirmed(&mut pair, &GetData::new("/a"), "data");

    pair.reconnect();
    let asked = pair.asked();
    assert_eq!(ops(&asked), [OpCode::SetWatches2, OpCode::SetWatches]);
    let a = || vec!["/a".to_string()];
    assert_eq!(paths_of(&asked[0]).1, [a(), vec![], vec![], vec![], a()], "so that what was missed is told");
    assert_eq!(
        paths_of(&asked[1]).1,
        [vec![], vec![], a(), vec![], vec![]],
        "an old server would forget it for the tree"
    );
    asked.iter().for_each(|asked| pair.answer(asked, &[]));
    pair.reported();

    give_up(&mut pair, tree);
    assert_eq!(pair.ops(), []);
    pair.send(&event(EventType::NodeDeleted, "/a/child", OLD));
    pair.send(&event(EventType::NodeDataChanged, "/a", OLD));
    assert_eq!(pair.reported(), ["children: NodeChildrenChanged /a", "data: NodeDataChanged /a"]);
    assert_removes(&pair.ask(), WatcherType::Any);
}

#[test]
fn a_one_shot_request_that_is_sent_again_stays_carried() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::Persistent }, "stays");
    let again = SubmitOptions { resend: true, ..SubmitOptions::default() };
    pair.watch_with(&GetData::new("/a"), 'o', "once", again);
    assert_eq!(pair.ops(), [OpCode::GetData]);

    pair.reconnect();

    assert_eq!(pair.reported(), ["Suspended(Hangup)", "Connected resumed", "stays: Resync /a"]);
    let asked = pair.asked();
    assert_eq!(ops(&asked), [OpCode::SetWatches2, OpCode::GetData]);
    assert!(!asked[1].record::<GetDataRequest>().watch);
    asked.iter().for_each(|asked| pair.answer(asked, &stat()));
    assert_eq!(pair.reported(), ["o: Ok"]);
    pair.send(&event(EventType::NodeDataChanged, "/a", OLD));
    assert_eq!(pair.reported(), ["stays: NodeDataChanged /a", "once: NodeDataChanged /a"]);
}

#[test]
fn a_one_shot_watch_whose_carrier_was_refused_waits_for_the_next_one() {
    let mut pair = Pair::connected();
    let add = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    confirmed(&mut pair, &AddWatch { path: "/b", ..add }, "shows that the server supports it");
    pair.watch(&add, '1', "refused");
    pair.watch(&GetData::new("/a"), 'o', "once");
    pair.watch(&add, '2', "stays");
    let asked = pair.asked();

    pair.refuse(&asked[0], ErrorCode::NoAuth);
    pair.answer(&asked[1], &data(b""));

    assert_eq!(pair.ops(), [], "a one-shot watch would replace the persistent one");
    pair.answer(&asked[2], &stat());
    pair.reported();
    pair.send(&event(EventType::NodeDataChanged, "/a", OLD));
    assert_eq!(pair.reported(), ["once: NodeDataChanged /a", "stays: NodeDataChanged /a"]);
}

/// Answers the question how often the list of `/a` has changed, and sets the watch on it.
fn follow(pair: &mut Pair, cversion: i32) {
    let read = pair.ask();
    assert_eq!((read.op, read.path().as_str()), (OpCode::Exists, "/a"));
    assert!(!read.record::<ExistsRequest>().watch, "it would take the place of the recursive one");
    pair.answer(&read, &record(&Stat { cversion, pzxid: Zxid(1), ..Stat::default() }));
    let set = pair.ask();
    assert_eq!(set.op, OpCode::SetWatches);
    assert_eq!(paths_of(&set), (Zxid(1), [vec![], vec![], vec!["/a".into()], vec![], vec![]]));
    pair.answer(&set, &[]);
}

pub(super) fn new_server() -> Pair {
    let mut pair = Pair::connected();
    pair.send(&event(EventType::NodeCreated, "/elsewhere", NEW));
    pair
}

/// Sets a persistent and a one-shot watch on `/a`, on an old or a new server.
fn both(zxid: i64) -> (Pair, WatchId, WatchId) {
    let mut pair = if zxid == NEW { new_server() } else { Pair::connected() };
    let stays = confirmed(&mut pair, &AddWatch { path: "/a", mode: AddWatchMode::Persistent }, "stays");
    let once = confirmed(&mut pair, &GetData::new("/a"), "once");
    (pair, stays, once)
}

pub(super) fn confirmed(pair: &mut Pair, request: &impl Watched, watch: &'static str) -> WatchId {
    let id = pair.watch(request, 'a', watch);
    answer_all(pair);
    assert_eq!(pair.reported().last().map(String::as_str), Some("a: Ok"));
    id
}

fn answer_all(pair: &mut Pair) {
    for asked in pair.asked() {
        let body = if asked.op == OpCode::GetData { data(b"") } else { stat() };
        pair.answer(&asked, &body);
    }
}

fn ops(asked: &[ReceivedRequest]) -> Vec<OpCode> {
    asked.iter().map(|asked| asked.op).collect()
}

fn give_up(pair: &mut Pair, watch: WatchId) {
    assert!(pair.app(|session| session.unwatch(watch)).is_some());
}

fn assert_removes(asked: &ReceivedRequest, watcher_type: WatcherType) {
    assert_eq!(asked.op, OpCode::RemoveWatches);
    let request: RemoveWatchesRequest = asked.record();
    assert_eq!((request.path.as_deref(), request.watcher_type), (Some("/a"), watcher_type));
}
