//! One-shot watches that depend on a persistent watch which is refused, withdrawn or lost.
//!
//! Suppose the application sends an addWatch for `/a`, and then a getData with a watch. The
//! persistent watch becomes the *carrier* of the one-shot watch, as `mixed.rs` explains.
//!
//! If the server now refuses the addWatch, nothing watches `/a`. The session then sets the one-shot
//! watch separately, with setWatches.

use super::{NO_ZXID, Release, assert_removes, connected_to, persistent, recursive, set_watch, unwatch};
use crate::session::support::*;

// Reply bodies: an empty child list, and the error code 0.
const NO_CHILDREN: &[u8] = &[0; 4];
const ADD_WATCH_OK: &[u8] = &[0; 4];

#[test]
fn a_watch_is_set_separately_when_its_carrier_was_refused() {
    let mut pair = Pair::connected();
    // An unrelated read gives the session a nonzero zxid to compare with. Any value would do.
    pair.submit(&GetData::new("/elsewhere"), 'x');
    pair.zxid = 0x20;
    pair.answer_next(&data_body(b""));
    let zxid_before_read = pair.session().last_zxid();
    pair.watch(&persistent("/a"), 'p', "persistent");
    pair.watch(&GetChildren::new("/a"), 'o', "once");
    let sent = pair.take_requests();
    pair.refuse(&sent[0], ErrorCode::ThrottledOp);
    pair.answer(&sent[1], NO_CHILDREN);
    assert_eq!(pair.take_events(), ["x: Ok", "p: Server(ThrottledOp)", "o: Ok"]);

    let sent = pair.expect_request(OpCode::SetWatches);
    let relative = sent.relative_zxid();
    assert_eq!(sent.watch_paths().child, ["/a"]);
    // The server reports only changes after `relative_zxid`. The reply's zxid, now `last_zxid`, may
    // already cover a change made while the watch was missing. So the watch starts from the last
    // zxid that the session saw before the reply.
    assert!(relative >= zxid_before_read && relative < pair.session().last_zxid(), "changes since the read must fire");
    pair.answer(&sent, &[]);

    pair.deliver(&event_frame(EventType::NodeChildrenChanged, "/a", NO_ZXID));
    assert_eq!(pair.take_events(), ["once: NodeChildrenChanged /a"]);
    assert_eq!(pair.take_ops(), []);
}

/// A watch that the server has never set must keep its starting zxid. If the next setWatches used
/// the zxid of a later reply, the server would not report the changes between those two zxids.
#[test]
fn a_throttled_set_watches_keeps_its_zxid_on_the_next_connection() {
    let mut pair = Pair::connected();
    // An unrelated read gives the session a nonzero zxid to compare with.
    pair.complete_read("/earlier", 'x');
    let zxid_before_read = pair.session().last_zxid();
    pair.watch(&persistent("/a"), 'p', "persistent");
    pair.watch(&GetChildren::new("/a"), 'o', "once");
    let sent = pair.take_requests();
    pair.refuse(&sent[0], ErrorCode::ThrottledOp);
    pair.answer(&sent[1], NO_CHILDREN);
    // The setWatches for the child watch is throttled too. The connection is lost while the session
    // backs off before resending it.
    let throttled = pair.take_request();
    pair.refuse(&throttled, ErrorCode::ThrottledOp);

    pair.reconnect();

    let relative = pair.take_request().relative_zxid();
    assert!(relative >= zxid_before_read && relative == throttled.relative_zxid(), "{relative}");
}

/// Before 3.9, the resent one-shot watch replaces the persistent watch that has overtaken it.
#[test]
fn a_throttled_set_watches_is_resent_with_the_carrier_that_has_overtaken_it() {
    let mut pair = Pair::connected();
    assert_eq!(pair.take_ops(), [], "no request is left over from connecting");
    pair.watch(&persistent("/a"), 'p', "refused");
    pair.watch(&GetData::new("/a"), 'o', "once");
    let sent = pair.take_requests();
    pair.refuse(&sent[0], ErrorCode::ThrottledOp);
    pair.answer(&sent[1], &data_body(b""));
    assert_eq!(pair.take_events(), ["p: Server(ThrottledOp)", "o: Ok"]);
    // The caller retries its addWatch, and the server throttles only the request ahead of that.
    pair.watch(&persistent("/a"), 'p', "persistent");
    let sent = pair.take_requests();
    assert_eq!(ops(&sent), [OpCode::SetWatches, OpCode::AddWatch]);
    pair.refuse(&sent[0], ErrorCode::ThrottledOp);
    pair.answer(&sent[1], ADD_WATCH_OK);
    pair.take_events();

    let both = WatchPaths { data: vec!["/a".into()], persistent: vec!["/a".into()], ..WatchPaths::default() };
    for _ in 0..2 {
        pair.advance(SECOND);
        let resent = pair.expect_request(OpCode::SetWatches2);
        assert_eq!(resent.watch_paths(), both);
        assert_eq!(resent.relative_zxid(), sent[0].relative_zxid());
        pair.refuse(&resent, ErrorCode::ThrottledOp);
    }
}

#[test]
fn all_watches_are_set_separately_when_their_carrier_was_refused() {
    let mut pair = Pair::connected();
    assert_eq!(pair.take_ops(), [], "no request is left over from connecting");
    pair.watch(&persistent("/a"), 'p', "persistent");
    pair.watch(&GetChildren::new("/a"), 'l', "list");
    pair.watch(&GetData::new("/a"), 'd', "data");
    let sent = pair.take_requests();
    pair.refuse(&sent[0], ErrorCode::ThrottledOp);
    pair.answer(&sent[1], NO_CHILDREN);
    pair.answer(&sent[2], &data_body(b""));
    assert_eq!(pair.take_events(), ["p: Server(ThrottledOp)", "l: Ok", "d: Ok"]);

    let sent = pair.take_requests();
    let set: Vec<_> = sent.iter().map(|request| (request.op, request.watch_paths())).collect();
    assert!(set.iter().all(|(op, _)| *op == OpCode::SetWatches), "{set:?}");
    assert!(set.iter().any(|(_, paths)| paths.data == ["/a"]), "{set:?}");
    assert!(set.iter().any(|(_, paths)| paths.child == ["/a"]), "{set:?}");
}

#[test]
fn a_withdrawn_persistent_watch_is_still_set_for_the_watches_that_depend_on_it() {
    assert_carrier_is_sent_despite(|pair, request| {
        assert_eq!(pair.with_session(|session| session.withdraw(request)), Some('p'));
    });
}

#[test]
fn a_timed_out_persistent_watch_is_still_set_for_the_watches_that_depend_on_it() {
    assert_carrier_is_sent_despite(|pair, _| {
        pair.advance(SECOND);
        assert_eq!(pair.take_events(), ["p: TimedOut { sent: No }"]);
    });
}

/// The session must send the cancelled `p` anyway, because the queued read sets no watch of its
/// own.
fn assert_carrier_is_sent_despite(cancel: fn(&mut Pair, RequestId)) {
    let mut pair = Pair::connected();
    assert_eq!(pair.take_ops(), [], "no request is left over from connecting");
    let add = persistent("/a");
    let (request, _) = pair.watch_with(&add, 'p', "persistent", with_timeout(Duration::from_secs(1)));
    pair.watch(&GetData::new("/a"), 'o', "once");
    cancel(&mut pair, request);

    let sent = pair.take_requests();
    assert_eq!(ops(&sent), [OpCode::AddWatch, OpCode::GetData]);
    pair.answer(&sent[0], ADD_WATCH_OK);
    pair.answer(&sent[1], &data_body(b""));
    assert_eq!(pair.take_events(), ["o: Ok"]);
    assert_eq!(pair.take_ops(), [], "nothing is to be set or removed");

    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", NO_ZXID));
    assert_eq!(pair.take_events(), ["once: NodeDataChanged /a"]);
    // The last carried watch has fired, so the session removes the carrier from the server.
    assert_removes(&pair.take_request(), "/a", WatcherType::Any);
}

#[test]
fn a_persistent_watch_lost_with_its_link_is_set_again_for_the_watches_that_depend_on_it() {
    // The resent read has no watch flag, so the session must set the carrier first, although its
    // addWatch has failed. Otherwise the event for a change might never come, or come after a reply
    // that already shows the change.
    let mut pair = Pair::connected();
    pair.watch(&persistent("/a"), 'p', "persistent");
    pair.watch_with(&GetData::new("/a"), 'o', "once", with_resend());
    pair.flush();

    pair.reconnect();

    assert_eq!(pair.take_events(), ["p: Lost", "Suspended(Hangup)", "Connected resumed"]);
    let sent = pair.take_requests();
    assert_eq!(ops(&sent), [OpCode::SetWatches2, OpCode::GetData]);
    assert_eq!(sent[0].watch_paths().persistent, ["/a"]);
    pair.answer(&sent[0], &[]);
    pair.answer(&sent[1], &data_body(b""));
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", NO_ZXID));
    assert_eq!(pair.take_events(), ["o: Ok", "once: NodeDataChanged /a"]);
    assert_removes(&pair.take_request(), "/a", WatcherType::Any);
}

/// The read was encoded without its watch flag, but its carrier turns out to be unsupported. Unless
/// the session sets the one-shot watch separately, that watch never fires.
#[test]
fn before_3_6_a_watch_is_set_separately_because_its_carrier_is_unsupported() {
    let mut pair = Pair::connected();
    pair.watch(&persistent("/a"), 'p', "persistent");
    pair.watch_with(&GetData::new("/a"), 'o', "once", with_resend());
    pair.flush();
    pair.reconnect();
    let sent = pair.take_requests();
    assert_eq!(ops(&sent), [OpCode::SetWatches2, OpCode::GetData]);
    // A server before 3.6 supports neither persistent watches nor setWatches2. The session
    // remembers this refusal, and does not replay the carrier on the next connection.
    pair.deliver(&reply(SET_WATCHES_XID, -1, ErrorCode::Unimplemented, &[]));

    pair.reconnect();

    assert_eq!(pair.take_ops(), [OpCode::GetData]);
    pair.take_events();
    // The resent read has kept its xid.
    pair.answer(&sent[1], &data_body(b""));
    assert_eq!(pair.take_events(), ["o: Ok"]);
    assert_eq!(pair.take_request().watch_paths().data, ["/a"], "the one-shot watch must be set separately");
}

#[test]
fn a_one_shot_request_that_is_sent_again_stays_carried() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &persistent("/a"), "persistent");
    pair.watch_with(&GetData::new("/a"), 'o', "once", with_resend());
    assert_eq!(pair.take_ops(), [OpCode::GetData]);

    pair.reconnect();

    assert_eq!(pair.take_events(), ["Suspended(Hangup)", "Connected resumed", "persistent: Resync"]);
    let sent = pair.take_requests();
    assert_eq!(ops(&sent), [OpCode::SetWatches2, OpCode::GetData]);
    assert!(!sent[1].record::<GetDataRequest>().watch);
    // The session does not decode these reply bodies, so any body will do.
    sent.iter().for_each(|request| pair.answer(request, &stat_body()));
    assert_eq!(pair.take_events(), ["o: Ok"]);
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", NO_ZXID));
    assert_eq!(pair.take_events(), ["persistent: NodeDataChanged /a", "once: NodeDataChanged /a"]);
}

#[test]
fn a_pending_add_watch_takes_over_from_a_refused_carrier() {
    let mut pair = Pair::connected();
    let add = persistent("/a");
    // The first addWatch also serves to find out whether the server supports the operation. Settle
    // that on another path, so that it plays no part below.
    set_watch(&mut pair, &persistent("/b"), "unrelated");
    pair.watch(&add, '1', "refused");
    pair.watch(&GetData::new("/a"), 'o', "once");
    pair.watch(&add, '2', "persistent");
    let sent = pair.take_requests();

    pair.refuse(&sent[0], ErrorCode::NoAuth);
    pair.answer(&sent[1], &data_body(b""));

    assert_eq!(pair.take_ops(), [], "a one-shot watch would replace the persistent one");
    pair.answer(&sent[2], ADD_WATCH_OK);
    pair.take_events();
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", NO_ZXID));
    assert_eq!(pair.take_events(), ["once: NodeDataChanged /a", "persistent: NodeDataChanged /a"]);
}

// The remaining tests have a recursive watch. Before 3.9, a server has two watch tables, data and
// child, and each keeps only the last watch set on a path. A recursive watch is entered in both,
// but needs only the data table. So the session handles a later watch on the same path as follows:
//
// * A data watch would replace the recursive one, so it is carried.
// * A child watch is set on the server, where it changes only the child table. The recursive watch
//   cannot carry it, because that gets no events for unreadable children.
// * A persistent watch would replace the recursive one before 3.9. So it is requested as recursive,
//   unless the server is known to keep both.

#[test]
fn a_reconnect_replays_carried_watches_and_they_stay_carried() {
    let mut pair = Pair::connected();
    let tree = set_watch(&mut pair, &recursive("/a"), "tree");
    set_watch(&mut pair, &GetChildren::new("/a"), "children");
    set_watch(&mut pair, &GetData::new("/a"), "data");

    pair.reconnect();
    let sent = pair.take_requests();
    assert_eq!(ops(&sent), [OpCode::SetWatches2, OpCode::SetWatches]);
    let only_a = || vec!["/a".to_string()];
    // The server reports changes from the outage only to one-shot watches, so the recursive carrier
    // would miss them. The replay must therefore include the carried data watch too.
    assert_eq!(
        sent[0].watch_paths(),
        WatchPaths { data: only_a(), recursive: only_a(), ..WatchPaths::default() },
        "the replay must include the carried data watch"
    );
    // Within one request, the server sets child watches before recursive ones. Before 3.9, the
    // recursive watch would thus replace the child watch. So the session sets the child watch
    // afterwards, in a second request.
    assert_eq!(
        sent[1].watch_paths(),
        WatchPaths { child: only_a(), ..WatchPaths::default() },
        "the child watch must have a request of its own"
    );
    sent.iter().for_each(|request| pair.answer(request, &[]));
    pair.take_events();

    // The recursive watch stays on the server, because it still carries the data watch.
    unwatch(&mut pair, tree).unwrap();
    assert_eq!(pair.take_ops(), []);

    // Between the two requests above, the server has no child watch, and reports a deleted child
    // only to the recursive watch. So the session must fire the child watch from such an event too.
    // Once the data watch has also fired, nothing needs the recursive watch, and it is removed.
    pair.deliver(&event_frame(EventType::NodeDeleted, "/a/child", NO_ZXID));
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", NO_ZXID));
    assert_eq!(pair.take_events(), ["children: NodeChildrenChanged /a", "data: NodeDataChanged /a"]);
    assert_removes(&pair.take_request(), "/a", WatcherType::Any);
}

/// After a disconnect, the session must choose carriers and watch modes anew. A recursive addWatch
/// that has failed must no longer affect them, whether the getChildren was sent or still queued.
#[test]
fn a_child_watch_is_carried_if_the_recursive_one_was_lost_with_the_link() {
    for was_sent in [false, true] {
        let mut pair = Pair::connected();
        set_watch(&mut pair, &persistent("/a"), "persistent");
        // This addWatch is sent but never answered. While it is pending, it may have replaced the
        // persistent watch on the server, so the child watch has no carrier.
        pair.watch(&recursive("/a"), 'r', "tree");
        pair.take_request();
        pair.watch_with(&GetChildren::new("/a"), 'c', "once", with_resend());
        if was_sent {
            assert!(pair.take_request().record::<GetChildrenRequest>().watch, "a recursive watch cannot carry it");
        }
        // The recursive addWatch fails with the connection. So the persistent watch can carry the
        // child watch after all.
        pair.disconnect();
        // No recursive watch is left that "second" could replace, so it keeps its own mode.
        pair.watch(&persistent("/a"), '2', "second");

        pair.connect(&Handshake::default());

        let sent = pair.take_requests();
        let [_replayed_watches, children, second] = &sent[..] else { panic!("{sent:?}") };
        assert!(!children.record::<GetChildrenRequest>().watch, "the persistent watch carries it");
        assert_eq!(second.record::<AddWatchRequest>().mode, AddWatchMode::Persistent);
    }
}

#[test]
fn a_persistent_watch_queued_for_3_9_does_not_replace_a_recursive_one_after_a_reconnect() {
    // A 3.9 server keeps both kinds of watch on one path, so "node" is queued as persistent.
    let mut pair = connected_to(Release::Since3_9);
    set_watch(&mut pair, &recursive("/a"), "tree");
    pair.watch(&persistent("/a"), 'p', "node");

    pair.reconnect();

    let sent = pair.take_requests();
    // The first request replays the recursive watch. The new server may be older than 3.9, where a
    // persistent watch would replace it. So the session requests "node" as recursive too.
    let [_, persistent] = &sent[..] else { panic!("{sent:?}") };
    assert_eq!(persistent.record::<AddWatchRequest>().mode, AddWatchMode::PersistentRecursive);
}

/// Otherwise the read replaces the persistent watch on a server of 3.6 to 3.8, which then reports
/// one event and no more.
#[test]
fn a_pending_persistent_watch_carries_a_read_also_after_a_server_before_3_6() {
    let mut pair = Pair::after_handshake(config_with(|config| config.servers = servers("a,b")), &Handshake::default());
    pair.take_events();
    set_watch(&mut pair, &persistent("/old"), "old");
    pair.reconnect();
    pair.take_events();
    assert_eq!(pair.take_ops(), [OpCode::SetWatches2]);
    pair.deliver(&reply(SET_WATCHES_XID, -1, ErrorCode::Unimplemented, &[]));
    pair.take_events();
    pair.connect(&Handshake::default());
    pair.take_events();
    // The other server is newer.
    pair.reconnect();
    pair.take_events();
    assert_eq!(pair.take_ops(), []);

    pair.watch(&persistent("/a"), 'p', "persistent");
    pair.watch(&GetData::new("/a"), 'o', "once");

    let mut sent = pair.take_requests();
    pair.answer(&sent[0], ADD_WATCH_OK);
    sent.extend(pair.take_requests());
    assert_eq!(ops(&sent), [OpCode::AddWatch, OpCode::GetData]);
    assert!(!sent[1].record::<GetDataRequest>().watch, "it would replace the persistent watch");
}

/// A server with `WatchManagerOptimized` refuses persistent watches, and keeps the connection.
#[test]
fn a_watch_is_set_separately_when_the_replay_of_its_carrier_was_refused() {
    let mut pair = Pair::connected();
    pair.reconnect();
    pair.watch(&persistent("/a"), 'p', "persistent");
    pair.watch(&GetData::new("/a"), 'o', "once");
    let sent = pair.take_requests();
    assert_eq!(ops(&sent), [OpCode::SetWatches2, OpCode::AddWatch, OpCode::GetData]);

    pair.refuse(&sent[0], ErrorCode::MarshallingError);
    pair.refuse(&sent[1], ErrorCode::MarshallingError);
    pair.answer(&sent[2], &data_body(b""));

    assert_eq!(pair.expect_request(OpCode::SetWatches).watch_paths().data, ["/a"]);
}
