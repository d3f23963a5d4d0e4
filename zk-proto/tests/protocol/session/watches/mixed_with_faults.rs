//! Watches that a persistent one carries, as in [`mixed`](super::mixed), when that one is refused,
//! withdrawn, or lost with its link.

use super::{OLD, assert_removes, confirmed, give_up, new_server, persistent, recursive};
use crate::session::support::*;

#[test]
fn a_watch_is_set_by_itself_when_its_carrier_was_refused() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/elsewhere"), 'x');
    pair.zxid = 0x20;
    pair.answer_next(&data(b""));
    let known = pair.session().last_zxid();
    pair.watch(&persistent("/a"), 'p', "stays");
    pair.watch(&GetChildren::new("/a"), 'o', "once");
    let asked = pair.asked();
    pair.refuse(&asked[0], ErrorCode::ThrottledOp);
    pair.answer(&asked[1], &[0; 4]);
    assert_eq!(pair.reported(), ["x: Ok", "p: Server(ThrottledOp)", "o: Ok"]);

    let asked = pair.ask_for(OpCode::SetWatches);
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
    pair.complete_read("/earlier", 'x');
    let known = pair.session().last_zxid();
    pair.watch(&persistent("/a"), 'p', "stays");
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
    pair.watch(&persistent("/a"), 'p', "stays");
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
        let add = persistent("/a");
        let (request, _) = pair.watch_with(&add, 'p', "stays", within(Duration::from_secs(1)));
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
        assert_removes(&pair.ask(), "/a", WatcherType::Any);
    }
}

#[test]
fn a_persistent_watch_lost_with_its_link_is_set_again_for_the_watches_that_depend_on_it() {
    // Otherwise, a reply could show a change before its event, or the event might never come.
    let mut pair = Pair::connected();
    pair.watch(&persistent("/a"), 'p', "stays");
    pair.watch_with(&GetData::new("/a"), 'o', "once", resent());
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
    assert_removes(&pair.ask(), "/a", WatcherType::Any);
}

#[test]
fn on_a_server_before_3_6_no_watch_depends_on_a_persistent_one() {
    let mut pair = Pair::connected();
    pair.watch(&persistent("/a"), 'p', "stays");
    pair.watch_with(&GetData::new("/a"), 'o', "once", resent());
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
    let tree = confirmed(&mut pair, &recursive("/a"), "tree");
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

    give_up(&mut pair, tree).unwrap();
    assert_eq!(pair.ops(), []);
    pair.send(&event(EventType::NodeDeleted, "/a/child", OLD));
    pair.send(&event(EventType::NodeDataChanged, "/a", OLD));
    assert_eq!(pair.reported(), ["children: NodeChildrenChanged /a", "data: NodeDataChanged /a"]);
    assert_removes(&pair.ask(), "/a", WatcherType::Any);
}

#[test]
fn a_one_shot_request_that_is_sent_again_stays_carried() {
    let mut pair = Pair::connected();
    confirmed(&mut pair, &persistent("/a"), "stays");
    pair.watch_with(&GetData::new("/a"), 'o', "once", resent());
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
    let add = persistent("/a");
    confirmed(&mut pair, &persistent("/b"), "shows that the server supports it");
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

#[test]
fn a_child_watch_is_carried_if_the_recursive_one_was_lost_with_the_link() {
    for was_sent in [false, true] {
        let mut pair = Pair::connected();
        confirmed(&mut pair, &persistent("/a"), "stays");
        pair.watch(&recursive("/a"), 'r', "tree");
        pair.ask();
        pair.watch_with(&GetChildren::new("/a"), 'c', "once", resent());
        if was_sent {
            assert!(pair.ask().record::<GetChildrenRequest>().watch);
        }
        pair.cut();
        pair.watch(&persistent("/a"), '2', "second");

        pair.connect(&Handshake::default());

        let asked = pair.asked();
        let [_, children, second] = &asked[..] else { panic!("{asked:?}") };
        assert!(!children.record::<GetChildrenRequest>().watch);
        assert_eq!(second.record::<AddWatchRequest>().mode, AddWatchMode::Persistent);
    }
}

#[test]
fn a_persistent_watch_for_a_new_server_does_not_replace_a_recursive_one_on_the_next() {
    let mut pair = new_server();
    confirmed(&mut pair, &recursive("/a"), "tree");
    pair.watch(&persistent("/a"), 'p', "node");

    pair.reconnect();

    let asked = pair.asked();
    let [_, persistent] = &asked[..] else { panic!("{asked:?}") };
    assert_eq!(persistent.record::<AddWatchRequest>().mode, AddWatchMode::PersistentRecursive);
}
