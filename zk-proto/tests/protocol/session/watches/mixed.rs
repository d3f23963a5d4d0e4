//! One-shot and persistent watches on one path.
//!
//! Servers before 3.9 keep one mode for each path and list, the last one set: a one-shot watch
//! would replace a persistent one. So a one-shot watch beside a persistent one is not set on the
//! server, and the persistent one carries it. Only a recursive watch cannot carry watches on the
//! list of children, because servers report each child by the child's own ACL. Events of servers
//! before 3.9 have no transaction id, which is how the session recognises them.

use zk_proto::record::ExistsRequest;

use super::{NEW, OLD, answer_all, assert_removes, confirmed, give_up, new_server, persistent, recursive};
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
    let mut pair = Pair::connected();
    pair.watch(&recursive("/a"), 'r', "tree");
    let recursive = pair.ask();
    pair.watch(&persistent("/a"), '1', "first");
    pair.refuse(&recursive, ErrorCode::NoAuth);

    pair.watch(&persistent("/a"), '2', "second");
    pair.watch(&GetChildren::new("/a"), 'c', "once");

    let asked = pair.asked();
    let modes = [0, 1].map(|index| asked[index].record::<AddWatchRequest>().mode);
    assert_eq!(modes, [AddWatchMode::PersistentRecursive; 2], "the second must not replace the first");
    assert!(asked[2].record::<GetChildrenRequest>().watch, "neither can carry it");
}

#[test]
fn a_persistent_watch_that_is_set_as_recursive_carries_an_earlier_one() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &persistent("/a"), "first");
    pair.watch(&recursive("/a"), 'r', "tree");
    let recursive = pair.ask();
    pair.watch(&persistent("/a"), '2', "second");
    pair.refuse(&recursive, ErrorCode::NoAuth);
    answer_all(&mut pair);
    pair.reported();

    pair.send(&event(EventType::NodeCreated, "/a/b", OLD));

    assert_eq!(pair.reported(), ["first: NodeChildrenChanged /a", "second: NodeChildrenChanged /a"]);
}

#[test]
fn a_persistent_watch_that_is_set_as_recursive_hears_of_a_child_once_on_a_new_server() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &recursive("/a"), "tree");
    confirmed(&mut pair, &persistent("/a"), "list");

    pair.send(&event(EventType::NodeCreated, "/a/b", NEW));
    pair.send(&event(EventType::NodeChildrenChanged, "/a", NEW));

    assert_eq!(pair.reported(), ["tree: NodeCreated /a/b", "list: NodeChildrenChanged /a"]);
}

#[test]
fn a_child_watch_does_not_replace_a_persistent_one_when_the_recursive_one_is_withdrawn() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &persistent("/a"), "stays");
    let (request, _) =
        pair.app(|session| session.submit_watched(&recursive("/a"), 'r', "tree", SubmitOptions::default()).unwrap());
    pair.watch(&GetChildren::new("/a"), 'c', "once");

    assert_eq!(pair.app(|session| session.withdraw(request)), Some('r'));

    assert_eq!(pair.ops(), [OpCode::AddWatch, OpCode::GetChildren]);
}

#[test]
fn a_recursive_watch_gets_events_of_children_for_a_one_shot_watch_on_the_list() {
    for zxid in [OLD, NEW] {
        let mut pair = if zxid == NEW { new_server() } else { Pair::connected() };
        confirmed(&mut pair, &recursive("/a"), "tree");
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
            let known = if recursive_first {
                confirmed(&mut pair, &recursive("/a"), "tree");
                confirmed(&mut pair, &GetChildren::new("/a"), "once");
                None
            } else {
                confirmed(&mut pair, &GetChildren::new("/a"), "once");
                let known = pair.session().last_zxid();
                confirmed(&mut pair, &recursive("/a"), "tree");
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
    confirmed(&mut pair, &recursive("/a"), "tree");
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
    let persistent = persistent("/a");
    let recursive = recursive("/a");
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
            give_up(&mut pair, other).unwrap();
            assert_eq!(pair.ops(), []);
            pair.send(&event(EventType::NodeCreated, "/a/child", OLD));
            assert_eq!(pair.reported(), ["node: NodeChildrenChanged /a"]);
        }
    }
}

#[test]
fn on_an_old_server_a_persistent_watch_beside_a_recursive_one_hears_of_hidden_children_too() {
    let persistent = persistent("/a");
    let recursive = recursive("/a");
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
    confirmed(&mut pair, &persistent("/a"), "node");
    confirmed(&mut pair, &recursive("/a"), "tree");

    pair.send(&event(EventType::NodeCreated, "/a/child", NEW));
    pair.send(&event(EventType::NodeChildrenChanged, "/a", NEW));

    assert_eq!(pair.reported(), ["tree: NodeCreated /a/child", "node: NodeChildrenChanged /a"]);
}

#[test]
fn on_a_new_server_a_persistent_watch_does_not_get_the_older_change_of_a_list_again() {
    let mut pair = new_server();
    confirmed(&mut pair, &persistent("/a"), "node");

    pair.send(&event(EventType::NodeChildrenChanged, "/a", OLD));
    pair.assert_quiet();

    pair.send(&event(EventType::NodeChildrenChanged, "/a", NEW));
    assert_eq!(pair.reported(), ["node: NodeChildrenChanged /a"]);
}

#[test]
fn on_an_old_server_a_child_watch_beside_a_recursive_one_is_removed_by_type() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &recursive("/a"), "tree");
    let child = confirmed(&mut pair, &GetChildren::new("/a"), "child");

    give_up(&mut pair, child).unwrap();

    assert_removes(&pair.ask(), "/a", WatcherType::Children);
}

#[test]
fn a_one_shot_watch_that_came_first_is_carried_from_then_on() {
    for zxid in [OLD, NEW] {
        let mut pair = if zxid == NEW { new_server() } else { Pair::connected() };
        confirmed(&mut pair, &GetData::new("/a"), "once");
        let tree = confirmed(&mut pair, &recursive("/a"), "tree");
        give_up(&mut pair, tree).unwrap();
        assert_eq!(pair.ops(), [], "it still hears for the other");

        pair.send(&event(EventType::NodeDataChanged, "/a", zxid));

        assert_eq!(pair.reported(), ["once: NodeDataChanged /a"]);
        assert_removes(&pair.ask(), "/a", WatcherType::Any);
    }
}

#[test]
fn the_persistent_watch_stays_on_the_server_as_long_as_it_carries_another() {
    for zxid in [OLD, NEW] {
        let (mut pair, stays, once) = both(zxid);
        give_up(&mut pair, once).unwrap();
        assert_eq!(pair.ops(), []);
        give_up(&mut pair, stays).unwrap();
        assert_removes(&pair.ask(), "/a", WatcherType::Any);

        let (mut pair, stays, _) = both(zxid);
        give_up(&mut pair, stays).unwrap();
        assert_eq!(pair.ops(), []);
        pair.send(&event(EventType::NodeDataChanged, "/a", zxid));
        assert_eq!(pair.reported(), ["once: NodeDataChanged /a"]);
        assert_removes(&pair.ask(), "/a", WatcherType::Any);
    }
}

#[test]
fn on_an_old_server_a_removal_by_type_would_hit_a_persistent_watch_that_is_on_its_way_too() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &GetData::new("/a"), "data");
    let child = confirmed(&mut pair, &GetChildren::new("/a"), "child");
    pair.watch(&persistent("/a"), 'p', "stays");
    give_up(&mut pair, child).unwrap();

    assert_eq!(pair.ops(), [OpCode::AddWatch]);
}

#[test]
fn a_persistent_watch_that_was_dropped_in_flight_carries_the_watches_that_it_replaces() {
    let mut pair = Pair::connected();
    assert_eq!(pair.ops(), []);
    pair.watch(&GetChildren::new("/a"), 'c', "child");
    let given_up = pair.watch(&recursive("/a"), 'r', "deep");
    give_up(&mut pair, given_up).unwrap();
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
    assert_removes(&pair.ask(), "/a", WatcherType::Any);
}

/// Answers the question how often the list of `/a` has changed, and sets the watch on it.
fn follow(pair: &mut Pair, cversion: i32) {
    let read = pair.ask();
    assert_eq!((read.op, read.path().as_str()), (OpCode::Exists, "/a"));
    assert!(!read.record::<ExistsRequest>().watch, "it would take the place of the recursive one");
    pair.answer(&read, &record(&Stat { cversion, pzxid: Zxid(1), ..Stat::default() }));
    let set = pair.ask_for(OpCode::SetWatches);
    assert_eq!(paths_of(&set), (Zxid(1), [vec![], vec![], vec!["/a".into()], vec![], vec![]]));
    pair.answer(&set, &[]);
}

/// Sets a persistent and a one-shot watch on `/a`, on an old or a new server.
fn both(zxid: i64) -> (Pair, WatchId, WatchId) {
    let mut pair = if zxid == NEW { new_server() } else { Pair::connected() };
    let stays = confirmed(&mut pair, &persistent("/a"), "stays");
    let once = confirmed(&mut pair, &GetData::new("/a"), "once");
    (pair, stays, once)
}
