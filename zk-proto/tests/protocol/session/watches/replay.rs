//! A server forgets the watches of a closed connection. So after a reconnect, the session *replays*
//! them: it sends their paths and its last zxid in setWatches requests.
//!
//! Suppose `/a` has changed in between. The server then fires a one-shot watch on `/a` at once. It
//! does not do so for a persistent watch, so the session gives each of those a `Resync` event.

use super::{NO_ZXID, persistent, recursive, register_watch, register_watch_on_missing_node, set_watch, unwatch};
use crate::session::support::*;

/// A busy server refuses setWatches with `ThrottledOp`. The session then defers those watches, and
/// resends them within this time.
const BACK_OFF: Duration = Duration::from_millis(200);

/// The zxid of an event, in tests that do not depend on its value.
const ANY_ZXID: i64 = 7;

#[test]
fn each_kind_of_watch_is_replayed_in_its_own_list() {
    let mut pair = Pair::connected();
    register_watch(&mut pair, &GetData::new("/data"));
    register_watch(&mut pair, &Exists::new("/is-there"));
    register_watch_on_missing_node(&mut pair, "/is-missing");
    register_watch(&mut pair, &GetChildren::new("/child"));
    register_watch(&mut pair, &persistent("/persistent"));
    register_watch(&mut pair, &recursive("/recursive"));
    let seen = pair.session().last_zxid();

    pair.reconnect();

    let sent = pair.take_request();
    assert_eq!((sent.op, sent.xid), (OpCode::SetWatches2, SET_WATCHES_XID));
    assert_eq!(sent.relative_zxid(), seen);
    let paths = sent.watch_paths();
    // To the server, an `exists` watch on an existing node is a data watch.
    assert_eq!(paths.data, ["/data", "/is-there"]);
    assert_eq!(paths.exist, ["/is-missing"]);
    assert_eq!(paths.child, ["/child"]);
    assert_eq!(paths.persistent, ["/persistent"]);
    assert_eq!(paths.recursive, ["/recursive"]);
}

#[test]
fn several_watches_on_one_node_are_set_once() {
    let mut pair = Pair::connected();
    register_watch(&mut pair, &GetData::new("/a"));
    register_watch(&mut pair, &GetData::new("/a"));
    register_watch(&mut pair, &Exists::new("/a"));
    pair.reconnect();
    assert_eq!(pair.take_request().watch_paths().all(), ["/a"]);
}

#[test]
fn watches_carry_over_from_one_read_only_session_to_the_next() {
    // A session that a read-only server has created is local to that server. The next server gives
    // the client a new session id. That is not an expiry, so the watches carry over.
    let mut pair = Pair::after_handshake(config_with(|config| config.read_only = true), &Handshake::read_only());
    pair.take_events();
    register_watch(&mut pair, &GetData::new("/a"));

    for session in [1, 2, 3] {
        pair.disconnect();
        pair.connect(&Handshake { session, ..Handshake::read_only() });
        assert_eq!(pair.take_events(), ["Suspended(Hangup)", "Connected new read-only"]);
        assert_eq!(pair.take_request().watch_paths().data, ["/a"]);
    }
}

#[test]
fn requests_wait_for_credentials_and_watches() {
    let mut pair = Pair::new(config_with(|config| config.auth.push(AuthInfo::digest("bob", "secret"))));
    pair.connect(&Handshake::default());
    pair.flush();
    pair.deliver(&reply(AUTH_XID, 0, ErrorCode::Ok, &[]));
    pair.take_events();
    // Discard the first link's auth request, which was answered above.
    assert_eq!(pair.take_ops(), [OpCode::Auth]);
    register_watch(&mut pair, &GetData::new("/w"));
    pair.disconnect();
    pair.submit(&GetData::new("/a"), 'a');

    pair.connect(&Handshake::default());

    assert_eq!(pair.take_ops(), [OpCode::Auth]);
    pair.deliver(&reply(AUTH_XID, 0, ErrorCode::Ok, &[]));
    assert_eq!(pair.take_ops(), [OpCode::SetWatches, OpCode::GetData]);
}

#[test]
fn requests_wait_until_the_last_replay_frame_is_sent() {
    // If the read overtook the frame that replays the watch on `/path/8`, its reply could show a
    // change before the watch has reported it.
    let mut pair = with_one_small_frame_per_transmit();
    for n in 0..9 {
        register_watch(&mut pair, &GetData::new(&format!("/path/{n}")));
    }
    pair.disconnect();
    pair.submit(&GetData::new("/path/8"), 'a');
    pair.connect(&Handshake::default());

    let ops = pair.take_ops();

    let [replay @ .., OpCode::GetData] = &ops[..] else { panic!("{ops:?}") };
    // Nine paths need several frames of 64 bytes. The exact count does not matter.
    assert!(replay.len() >= 4 && replay.iter().all(|op| *op == OpCode::SetWatches), "{ops:?}");
}

#[test]
fn throttled_replay_frames_are_resent_after_a_back_off() {
    // Frames of 64 bytes split the replay, so the server can throttle just a part of it.
    let mut pair = Pair::connected_with(config_with(|config| config.limits.watch_chunk_bytes = 64));
    for n in 0..9 {
        register_watch(&mut pair, &GetData::new(&format!("/path/{n}")));
    }
    pair.reconnect();
    pair.take_events();
    let first = pair.take_requests();
    assert!(first.len() > 2);
    // The server accepts only the second frame. All others must be resent unchanged.
    pair.refuse(&first[0], ErrorCode::ThrottledOp);
    pair.answer(&first[1], &[]);
    first[2..].iter().for_each(|request| pair.refuse(request, ErrorCode::ThrottledOp));
    pair.submit(&GetData::new("/path/8"), 'a');
    assert_eq!(pair.take_ops(), [], "the replay backs off, and the read waits for it");

    pair.advance(BACK_OFF);

    let mut second = pair.take_requests();
    assert_eq!(second.pop().map(|request| request.op), Some(OpCode::GetData));
    let identity = |sent: &ReceivedRequest| (sent.xid, sent.op, sent.body.clone());
    let expected: Vec<_> = first[..1].iter().chain(&first[2..]).map(identity).collect();
    assert_eq!(second.iter().map(identity).collect::<Vec<_>>(), expected);
    second.iter().for_each(|request| pair.answer(request, &[]));
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/path/0", ANY_ZXID));
    assert_eq!(pair.take_events(), ["w: NodeDataChanged /path/0"]);
}

#[test]
fn persistent_watches_get_a_resync_each_time_their_replay_is_throttled() {
    let mut pair = Pair::connected();
    register_watch(&mut pair, &recursive("/a"));
    pair.reconnect();
    pair.take_events();

    for _ in 0..3 {
        let sent = pair.expect_request(OpCode::SetWatches2);
        pair.refuse(&sent, ErrorCode::ThrottledOp);
        // The watch misses all changes until the resend.
        assert_eq!(pair.take_events(), ["w: Resync"]);
        pair.advance(BACK_OFF);
    }

    pair.answer_next(&[]);
    pair.assert_no_events();
}

/// The resent frame sets the one-shot watch on `/a`. That can repeat an event of the new watch, and
/// before 3.9 it replaces that watch for a moment.
#[test]
fn a_persistent_watch_that_overtakes_a_throttled_replay_gets_a_resync() {
    for reply_delay in [Duration::ZERO, BACK_OFF] {
        for request in [persistent("/a"), recursive("/")] {
            let mut pair = Pair::connected();
            register_watch(&mut pair, &GetData::new("/a"));
            pair.reconnect();
            pair.take_events();
            pair.watch(&request, 'a', "new");
            let sent = pair.take_requests();
            pair.refuse(&sent[0], ErrorCode::ThrottledOp);
            pair.advance(reply_delay);

            pair.answer(&sent[1], &[]);

            assert_eq!(pair.take_events(), ["a: Ok", "new: Resync"]);
        }
    }
}

/// Before 3.9, the dropped watch would replace the new one on the server.
#[test]
fn a_throttled_replay_is_resent_without_a_watch_that_was_dropped() {
    let mut pair = Pair::connected();
    let old = set_watch(&mut pair, &GetData::new("/a"), "old");
    register_watch(&mut pair, &GetData::new("/b"));
    pair.reconnect();
    let replay = pair.expect_request(OpCode::SetWatches);
    unwatch(&mut pair, old);
    pair.watch(&persistent("/a"), 'a', "new");
    let sent = pair.take_requests();
    assert_eq!(ops(&sent), [OpCode::RemoveWatches, OpCode::AddWatch]);
    pair.refuse(&replay, ErrorCode::ThrottledOp);
    pair.refuse(&sent[0], ErrorCode::NoWatcher);
    pair.answer(&sent[1], &[]);

    pair.advance(BACK_OFF);

    let resent = pair.expect_request(OpCode::SetWatches);
    assert_eq!(resent.watch_paths(), WatchPaths { data: vec!["/b".into()], ..WatchPaths::default() });
    assert_eq!(resent.relative_zxid(), replay.relative_zxid());
}

/// The node is missing again, so the server would set the one-shot watch. Before 3.9, that replaces
/// the persistent one.
#[test]
fn a_throttled_replay_is_not_resent_for_a_watch_that_has_fired() {
    let mut pair = Pair::connected();
    register_watch_on_missing_node(&mut pair, "/a");
    pair.reconnect();
    pair.watch(&persistent("/a"), 'a', "new");
    let sent = pair.take_requests();
    pair.refuse(&sent[0], ErrorCode::ThrottledOp);
    pair.answer(&sent[1], &[]);
    pair.take_events();
    pair.deliver(&event_frame(EventType::NodeCreated, "/a", NO_ZXID));
    pair.deliver(&event_frame(EventType::NodeDeleted, "/a", NO_ZXID));
    pair.take_events();

    pair.advance(BACK_OFF);

    pair.submit(&GetData::new("/b"), 'b');
    assert_eq!(pair.take_ops(), [OpCode::GetData]);
}

#[test]
fn a_persistent_watch_behind_a_resent_replay_gets_no_resync() {
    let mut pair = Pair::connected();
    register_watch(&mut pair, &GetData::new("/a"));
    pair.reconnect();
    pair.take_events();
    pair.refuse_next(ErrorCode::ThrottledOp);
    pair.watch(&persistent("/a"), 'a', "new");
    pair.advance(BACK_OFF);

    pair.take_requests().iter().for_each(|request| pair.answer(request, &[]));

    assert_eq!(pair.take_events(), ["a: Ok"]);
}

/// On a path with a persistent watch, the session fires one-shot watches itself, from the events of
/// the persistent one. If the server throttles the replay of that watch, the one-shot watch must be
/// replayed too. Otherwise it would miss a change during the back-off.
#[test]
fn a_watch_that_relies_on_a_deferred_persistent_one_catches_up() {
    let mut pair = Pair::connected();
    register_watch(&mut pair, &persistent("/a"));
    register_watch(&mut pair, &persistent("/b"));
    pair.reconnect();
    pair.take_events();
    // This read sets no watch on the server, and relies on the persistent one.
    pair.watch(&Exists::new("/a"), 'a', "once");
    let sent = pair.take_requests();
    let set_watches = &sent[0];
    let exists = &sent[1];
    pair.refuse(set_watches, ErrorCode::ThrottledOp);
    pair.take_events();
    // `NoNode` is a normal result of `exists`: the watch now waits for the node's creation.
    pair.refuse(exists, ErrorCode::NoNode);

    pair.advance(BACK_OFF);

    let lists: Vec<_> = pair.take_requests().iter().map(|request| request.watch_paths()).collect();
    assert_eq!(lists.len(), 2);
    // First comes the throttled frame, unchanged.
    assert_eq!(lists[0], WatchPaths { persistent: vec!["/a".into(), "/b".into()], ..WatchPaths::default() });
    // The second frame sets the one-shot watch, which fires if `/a` was created meanwhile. Before
    // 3.9, that would replace the persistent watch on `/a`, so the frame sets that one again too.
    assert_eq!(
        lists[1],
        WatchPaths { exist: vec!["/a".into()], persistent: vec!["/a".into()], ..WatchPaths::default() }
    );
}

#[test]
fn a_reconnect_during_the_back_off_replays_watches_only_once() {
    let mut pair = Pair::connected();
    register_watch(&mut pair, &GetData::new("/a"));
    pair.reconnect();
    pair.refuse_next(ErrorCode::ThrottledOp);

    pair.reconnect();

    assert_eq!(pair.take_ops(), [OpCode::SetWatches]);
    pair.advance(Duration::from_secs(1));
    assert_eq!(pair.take_ops(), []);
}

#[test]
fn catch_up_events_precede_the_reply_and_use_up_watches() {
    let mut pair = Pair::connected();
    register_watch(&mut pair, &GetData::new("/a"));
    pair.reconnect();
    let sent = pair.take_request();

    // The node changed during the disconnect.
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", NO_ZXID));
    pair.answer(&sent, &[]);

    assert_eq!(pair.take_events(), ["Suspended(Hangup)", "Connected resumed", "w: NodeDataChanged /a"]);
    pair.reconnect();
    assert_eq!(pair.take_ops(), []);
}

#[test]
fn every_persistent_watch_gets_a_resync_after_a_reconnect_before_any_other_event() {
    let mut pair = Pair::connected();
    register_watch(&mut pair, &persistent("/a"));
    register_watch(&mut pair, &GetData::new("/once"));
    set_watch(&mut pair, &recursive("/b"), "b");

    for _ in 0..3 {
        pair.reconnect();
        let set_watches = pair.take_request();
        pair.deliver(&event_frame(EventType::NodeDataChanged, "/b/c", ANY_ZXID));
        // The session pauses its input, so that this change cannot overtake the `Resync` events.
        assert!(!pair.session().wants_input(), "input must pause until the resync events are fetched");

        let reported = ["Suspended(Hangup)", "Connected resumed", "w: Resync", "b: Resync"];
        assert_eq!(pair.take_events(), reported);
        // The change is still in the input buffer. An empty read makes the session process it.
        pair.deliver(&[]);
        assert_eq!(pair.take_events(), ["b: NodeDataChanged /b/c"]);
        pair.answer(&set_watches, &[]);
    }
}

#[test]
fn resync_events_that_were_not_fetched_survive_another_lost_link() {
    let mut pair = Pair::connected();
    register_watch(&mut pair, &persistent("/a"));
    pair.reconnect();
    pair.reconnect();

    let reported = pair.take_events();

    // One `Resync` after the last reconnect covers both gaps.
    assert_eq!(reported.last().map(String::as_str), Some("w: Resync"));
    assert_eq!(reported.iter().filter(|line| line.contains("Resync")).count(), 1);
}

#[test]
fn the_watch_of_a_resent_read_is_not_also_replayed() {
    let mut pair = Pair::connected();
    pair.watch_with(&GetData::new("/a"), 'a', "w", with_resend());
    pair.flush();

    pair.reconnect();

    // The read was never answered, so there is no watch to replay. The resent read sets it.
    assert_eq!(pair.take_ops(), [OpCode::GetData]);
    assert_eq!(pair.session().watch_count(), 1);
}

#[test]
fn a_server_that_refuses_to_set_watches_is_disconnected() {
    let mut pair = Pair::connected();
    register_watch(&mut pair, &GetData::new("/a"));
    pair.reconnect();
    pair.take_events();

    pair.refuse_next(ErrorCode::MarshallingError);

    let reported = r#"Suspended(Violation(Refused { operation: "set watches", error: MarshallingError }))"#;
    assert_eq!(pair.take_events(), [reported]);
}

#[test]
fn a_server_before_3_6_ends_persistent_watches_and_the_rest_are_replayed() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &persistent("/persistent"), "persistent");
    set_watch(&mut pair, &recursive("/recursive"), "recursive");
    register_watch(&mut pair, &GetData::new("/once"));
    pair.reconnect();
    pair.take_events();
    assert_eq!(pair.take_ops(), [OpCode::SetWatches2]);

    pair.deliver(&reply(SET_WATCHES_XID, -1, ErrorCode::Unimplemented, &[]));
    assert_eq!(pair.take_events(), ["persistent: Unsupported", "recursive: Unsupported", "Suspended(Left)"]);
    pair.connect(&Handshake::default());

    let sent = pair.expect_request(OpCode::SetWatches);
    assert_eq!(sent.watch_paths().all(), ["/once"]);
}

/// Otherwise the server would keep a watch that the application no longer has.
#[test]
fn watches_that_were_removed_meanwhile_are_not_set_again() {
    let mut pair = with_one_small_frame_per_transmit();
    let paths: Vec<_> = (0..9).map(|n| format!("/path/{n}")).collect();
    let watches: Vec<_> = paths.iter().map(|path| pair.watch(&GetData::new(path), 'a', "w")).collect();
    take_and_answer_requests(&mut pair);
    pair.reconnect();
    let link = pair.link_id();
    // Send part of the replay. Four frames do not reach the last path, `/path/8`.
    for _ in 0..4 {
        pair.flush_one_transmit(link);
    }

    // After this removal, `take_requests` returns the four frames above and the rest of the replay.
    pair.with_session(|session| session.unwatch(watches[8]));

    let sent = pair.take_requests();
    assert!(sent.iter().all(|request| request.op == OpCode::SetWatches));
    let set: Vec<_> = sent.iter().flat_map(|request| request.watch_paths().all()).collect();
    assert_eq!(set, paths[..8], "the removed watch is not replayed");
    // The server starts at zxid 100, and adds one for each reply.
    assert_eq!(pair.session().last_zxid(), Zxid(100 + 9), "all reads were answered");
}

#[test]
fn removing_a_half_replayed_path_skips_no_watch_of_the_next_path() {
    let mut pair = with_one_small_frame_per_transmit();
    // Between frames, the replay keeps a cursor: a path, and the kinds of watch already sent for
    // it. The first frame has room only for the data watch of `/needs-two-frames`. The test then
    // removes that path's watches, so the replay resumes at `/next`. It must not treat the data
    // watch of `/next` as already sent.
    let removed = [
        pair.watch(&GetData::new("/needs-two-frames"), 'a', "w"),
        pair.watch(&GetChildren::new("/needs-two-frames"), 'b', "w"),
    ];
    pair.watch(&GetData::new("/next"), 'c', "w");
    take_and_answer_requests(&mut pair);
    pair.reconnect();
    pair.flush_one_transmit(pair.link_id());

    for watch in removed {
        _ = pair.with_session(|session| session.unwatch(watch));
    }

    let set = replayed_paths(&pair.take_requests());
    assert!(set.iter().any(|paths| paths.data.contains(&"/next".to_owned())), "{set:?}");
}

/// Before 3.9, a recursive watch replaces a child watch of the same path in the same frame. So the
/// replay postpones the child watch to a later frame. If the application removes the recursive
/// watch between the two frames, the replay must still send the child watch.
#[test]
fn a_child_watch_is_set_again_when_the_recursive_watch_beside_it_is_removed_during_the_replay() {
    // Each transmit has one frame.
    let mut pair = Pair::connected_with(config_with(|config| config.limits.helping_bytes = 1));
    let recursive = pair.watch(&recursive("/a"), 'a', "w");
    take_and_answer_requests(&mut pair);
    register_watch(&mut pair, &GetChildren::new("/a"));
    pair.reconnect();
    // Send only the first frame, which has the recursive watch.
    pair.flush_one_transmit(pair.link_id());

    pair.with_session(|session| session.unwatch(recursive));

    // Also collect any requests that the session sends only after these replies.
    let mut sent = take_and_answer_requests(&mut pair);
    sent.extend(pair.take_requests());
    let set = replayed_paths(&sent);
    assert!(set.iter().any(|paths| paths.child == ["/a"]), "{sent:?}");
}

/// Answers each request with a `Stat`. Any body would do, as the session does not decode it here.
fn take_and_answer_requests(pair: &mut Pair) -> Vec<ReceivedRequest> {
    let requests = pair.take_requests();
    for request in &requests {
        pair.answer(request, &stat_body());
    }
    requests
}

fn replayed_paths(sent: &[ReceivedRequest]) -> Vec<WatchPaths> {
    sent.iter().filter(|request| request.op == OpCode::SetWatches).map(ReceivedRequest::watch_paths).collect()
}

fn with_one_small_frame_per_transmit() -> Pair {
    let mut config = default_config();
    config.limits.helping_bytes = 1;
    config.limits.watch_chunk_bytes = 64;
    Pair::connected_with(config)
}
