//! After a reconnect, the session *replays* its watches with setWatches. Persistent watches get a
//! `Resync` event, because they may have missed changes.
//!
//! Through a [`Pair`], each test plays both the application and the server of a session. Each
//! request is tagged with a character, and `take_events` reports its result as `<tag>: <result>`. A
//! watch is tagged with a string, which prefixes its events. A *link* is one connection to a
//! server. The session timeout is 30 s unless a test sets another.
//!
//! A busy server refuses setWatches with `ThrottledOp`. Those watches are *deferred*: the session
//! sends them again after a back-off.

use std::collections::BTreeMap;

use super::{persistent, recursive};
use crate::session::support::*;
use crate::size::sized;

/// The default maximum size of a setWatches frame.
const CHUNK_BYTES: usize = 128 << 10;
/// Long enough for the session to resend deferred watches.
const BACK_OFF: Duration = Duration::from_millis(200);
/// The length field and the request header.
const HEADER_BYTES: usize = 4 + 8;

#[test]
fn all_five_kinds_are_set_again_each_in_its_list() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &GetData::new("/data"), ErrorCode::Ok);
    set_watch(&mut pair, &Exists::new("/is-there"), ErrorCode::Ok);
    set_watch(&mut pair, &Exists::new("/is-missing"), ErrorCode::NoNode);
    set_watch(&mut pair, &GetChildren::new("/child"), ErrorCode::Ok);
    set_watch(&mut pair, &persistent("/stays"), ErrorCode::Ok);
    set_watch(&mut pair, &recursive("/deep"), ErrorCode::Ok);
    let seen = pair.session().last_zxid();

    pair.reconnect();

    let sent = pair.take_request();
    assert_eq!((sent.op, sent.xid), (OpCode::SetWatches2, SET_WATCHES_XID));
    assert_eq!(sent.relative_zxid(), seen);
    let paths = sent.watch_paths();
    assert_eq!(paths.data, ["/data", "/is-there"]);
    assert_eq!(paths.exist, ["/is-missing"]);
    assert_eq!(paths.child, ["/child"]);
    assert_eq!(paths.persistent, ["/stays"]);
    assert_eq!(paths.recursive, ["/deep"]);
}

#[test]
fn two_watches_on_one_node_are_set_once() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &GetData::new("/a"), ErrorCode::Ok);
    set_watch(&mut pair, &GetData::new("/a"), ErrorCode::Ok);
    set_watch(&mut pair, &Exists::new("/a"), ErrorCode::Ok);
    pair.reconnect();
    assert_eq!(pair.take_request().watch_paths().all(), ["/a"]);
}

#[test]
fn watches_are_set_again_over_and_over_and_in_a_new_session_too() {
    let mut pair = Pair::after_handshake(config_with(|config| config.read_only = true), &Handshake::read_only());
    pair.take_events();
    set_watch(&mut pair, &GetData::new("/a"), ErrorCode::Ok);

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
    assert_eq!(pair.take_ops(), [OpCode::Auth]);
    set_watch(&mut pair, &GetData::new("/w"), ErrorCode::Ok);
    pair.disconnect();
    pair.submit(&GetData::new("/a"), 'a');

    pair.connect(&Handshake::default());

    assert_eq!(pair.take_ops(), [OpCode::Auth]);
    pair.deliver(&reply(AUTH_XID, 0, ErrorCode::Ok, &[]));
    assert_eq!(pair.take_ops(), [OpCode::SetWatches, OpCode::GetData]);
}

#[test]
fn requests_wait_until_the_last_of_many_frames_of_watches_is_out() {
    // A reply in between could show a change before its event.
    let mut pair = in_small_chunks();
    for n in 0..9 {
        set_watch(&mut pair, &GetData::new(&format!("/path/{n}")), ErrorCode::Ok);
    }
    pair.disconnect();
    pair.submit(&GetData::new("/path/8"), 'a');
    pair.connect(&Handshake::default());

    let ops = pair.take_ops();

    assert!(ops.len() > 4 && ops[..ops.len() - 1].iter().all(|op| *op == OpCode::SetWatches), "{ops:?}");
    assert_eq!(ops.last(), Some(&OpCode::GetData));
}

#[test]
fn a_server_that_is_too_busy_to_set_watches_is_asked_again_after_a_pause() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.watch_chunk_bytes = 64));
    for n in 0..9 {
        set_watch(&mut pair, &GetData::new(&format!("/path/{n}")), ErrorCode::Ok);
    }
    pair.reconnect();
    pair.take_events();
    let first = pair.take_requests();
    assert!(first.len() > 2);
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
    pair.deliver(&event(EventType::NodeDataChanged, "/path/0", 7));
    assert_eq!(pair.take_events(), ["w: NodeDataChanged /path/0"]);
}

#[test]
fn persistent_watches_get_a_resync_each_time_that_a_server_is_too_busy_to_set_them() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &recursive("/a"), ErrorCode::Ok);
    pair.reconnect();
    pair.take_events();

    for _ in 0..3 {
        let sent = pair.expect_request(OpCode::SetWatches2);
        pair.refuse(&sent, ErrorCode::ThrottledOp);
        assert_eq!(pair.take_events(), ["w: Resync /a"]);
        pair.advance(BACK_OFF);
    }

    pair.answer_next(&[]);
    assert_eq!(pair.take_events(), [""; 0]);
}

#[test]
fn a_watch_that_relies_on_a_deferred_persistent_one_catches_up() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &persistent("/a"), ErrorCode::Ok);
    set_watch(&mut pair, &persistent("/b"), ErrorCode::Ok);
    pair.reconnect();
    pair.take_events();
    // This read sets no watch on the server, because the persistent watch on `/a` covers it. When
    // that one is deferred, a second setWatches has to catch changes since the read.
    pair.watch(&Exists::new("/a"), 'a', "once");
    let sent = pair.take_requests();
    pair.refuse(&sent[0], ErrorCode::ThrottledOp);
    pair.take_events();
    pair.refuse(&sent[1], ErrorCode::NoNode);

    pair.advance(BACK_OFF);

    let lists: Vec<_> = pair.take_requests().iter().map(|request| request.watch_paths()).collect();
    assert_eq!(lists.len(), 2);
    assert_eq!(lists[0], WatchPaths { persistent: vec!["/a".into(), "/b".into()], ..WatchPaths::default() });
    assert_eq!(
        lists[1],
        WatchPaths { exist: vec!["/a".into()], persistent: vec!["/a".into()], ..WatchPaths::default() }
    );
}

#[test]
fn deferred_watches_are_set_once_on_another_link() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &GetData::new("/a"), ErrorCode::Ok);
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
    set_watch(&mut pair, &GetData::new("/a"), ErrorCode::Ok);
    pair.reconnect();
    let sent = pair.take_request();

    pair.deliver(&event(EventType::NodeDataChanged, "/a", -1));
    pair.answer(&sent, &[]);

    assert_eq!(pair.take_events(), ["Suspended(Hangup)", "Connected resumed", "w: NodeDataChanged /a"]);
    pair.reconnect();
    assert_eq!(pair.take_ops(), []);
}

#[test]
fn every_frame_of_watches_names_the_same_transaction_and_keeps_to_the_limit() {
    // The last size is 512 KiB, or 10 MiB if `ZK_TEST_FULL` is set.
    for total_bytes in [0, 1, CHUNK_BYTES, sized(512 << 10, 10 << 20)] {
        let paths = paths_of_total(total_bytes);
        let mut pair = with_three_kinds_of_watches(&paths);
        let seen = pair.session().last_zxid();
        pair.reconnect();
        // The two other events report the disconnect and the reconnect.
        assert_eq!(pair.take_events().len(), 2 + paths.len() / 3, "a resync for each recursive watch");

        // Count how often each path appears in each of the five lists of setWatches2.
        let frames: Vec<_> = std::iter::from_fn(|| pair.next_frame()).collect();
        let mut found: BTreeMap<String, [usize; 5]> = BTreeMap::new();
        for frame in &frames {
            assert!(frame.len() + 4 <= CHUNK_BYTES, "{} bytes", frame.len() + 4);
            let request = ReceivedRequest::read(frame.clone());
            assert_eq!(request.relative_zxid(), seen);
            for (list, paths) in request.watch_paths().into_lists().into_iter().enumerate() {
                paths.into_iter().for_each(|path| found.entry(path).or_default()[list] += 1);
            }
        }

        assert_eq!(found.len(), paths.len(), "{total_bytes} bytes of paths");
        for (index, path) in paths.iter().enumerate() {
            // Each path is in exactly one list: data, exist or recursive.
            let expected = [[1, 0, 0, 0, 0], [0, 1, 0, 0, 0], [0, 0, 0, 0, 1]][index % 3];
            assert_eq!(found[path], expected, "{path}");
        }
        // The frames are well filled: there are only a few more than the paths alone need.
        let least = total_bytes / CHUNK_BYTES;
        assert!((least..=least + least / 8 + 2).contains(&frames.len()), "{} frames", frames.len());

        // All frames have the same xid, so replies are matched by order. Their zxid does not
        // advance `last_zxid`.
        for index in 0..frames.len() {
            assert_eq!(pair.session().in_flight_len(), frames.len() - index);
            pair.deliver(&reply(SET_WATCHES_XID, 0x9_9999, ErrorCode::Ok, &[]));
        }
        assert_eq!(pair.session().last_zxid(), seen);
        pair.assert_no_events();
    }
}

#[test]
fn a_long_path_that_is_watched_in_every_way_is_spread_over_frames() {
    let path = format!("/{}", "x".repeat(60_000));
    let mut pair = Pair::connected();
    let earlier = pair.watch(&GetData::new("/leaves-a-gap"), 'a', "w");
    pair.take_requests().iter().for_each(|request| pair.answer(request, &stat()));
    set_watch(&mut pair, &GetData::new(&path), ErrorCode::Ok);
    set_watch(&mut pair, &Exists::new(&path), ErrorCode::NoNode);
    set_watch(&mut pair, &GetChildren::new(&path), ErrorCode::Ok);
    set_watch(&mut pair, &persistent(&path), ErrorCode::Ok);
    set_watch(&mut pair, &recursive(&path), ErrorCode::Ok);
    pair.with_session(|session| session.unwatch(earlier));

    pair.reconnect();

    // How often the path appears in each of the five lists.
    let mut times = [0; 5];
    let sent = pair.take_requests();
    for request in sent.iter().filter(|request| request.op != OpCode::Exists) {
        assert!(request.body.len() + HEADER_BYTES <= CHUNK_BYTES, "{} bytes", request.body.len());
        let lists = request.watch_paths().into_lists();
        lists.iter().zip(&mut times).for_each(|(list, times)| *times += list.len());
    }
    assert_eq!(times, [1; 5]);
}

#[test]
fn every_persistent_watch_gets_a_resync_after_a_reconnect_before_any_other_event() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &persistent("/a"), ErrorCode::Ok);
    set_watch(&mut pair, &GetData::new("/once"), ErrorCode::Ok);
    set_watch(&mut pair, &recursive("/b"), ErrorCode::Ok);

    for _ in 0..3 {
        pair.reconnect();
        let set_watches = pair.take_request();
        pair.deliver(&event(EventType::NodeDataChanged, "/b/c", 7));
        assert!(!pair.session().wants_input(), "until the resync events are fetched");

        let reported = ["Suspended(Hangup)", "Connected resumed", "w: Resync /a", "w: Resync /b"];
        assert_eq!(pair.take_events(), reported);
        pair.deliver(&[]);
        assert_eq!(pair.take_events(), ["w: NodeDataChanged /b/c"]);
        pair.answer(&set_watches, &[]);
    }
}

#[test]
fn resync_events_that_were_not_fetched_survive_another_lost_link() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &persistent("/a"), ErrorCode::Ok);
    pair.reconnect();
    pair.reconnect();

    let reported = pair.take_events();

    assert_eq!(reported.last().map(String::as_str), Some("w: Resync /a"));
    assert_eq!(reported.iter().filter(|line| line.contains("Resync")).count(), 1);
}

#[test]
fn a_watch_that_is_set_in_the_next_link_is_not_set_twice() {
    let mut pair = Pair::connected();
    pair.watch_with(&GetData::new("/a"), 'a', "w", with_resend());
    pair.flush();

    pair.reconnect();

    assert_eq!(pair.take_ops(), [OpCode::GetData]);
    assert_eq!(pair.session().watch_count(), 1);
}

#[test]
fn a_server_that_refuses_to_set_watches_is_disconnected() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &GetData::new("/a"), ErrorCode::Ok);
    pair.reconnect();
    pair.take_events();

    pair.refuse_next(ErrorCode::MarshallingError);

    let reported = r#"Suspended(Violation(Refused { operation: "set watches", error: MarshallingError }))"#;
    assert_eq!(pair.take_events(), [reported]);
}

#[test]
fn a_server_before_3_6_ends_persistent_watches_and_the_rest_are_replayed() {
    let mut pair = Pair::connected();
    set_watch(&mut pair, &persistent("/stays"), ErrorCode::Ok);
    set_watch(&mut pair, &recursive("/deep"), ErrorCode::Ok);
    set_watch(&mut pair, &GetData::new("/once"), ErrorCode::Ok);
    pair.reconnect();
    pair.take_events();
    assert_eq!(pair.take_ops(), [OpCode::SetWatches2]);

    pair.deliver(&reply(SET_WATCHES_XID, -1, ErrorCode::Unimplemented, &[]));
    assert_eq!(pair.take_events(), ["w: Unsupported /stays", "w: Unsupported /deep", "Suspended(Left)"]);
    pair.connect(&Handshake::default());

    let sent = pair.expect_request(OpCode::SetWatches);
    assert_eq!(sent.watch_paths().all(), ["/once"]);
}

#[test]
fn watches_that_were_removed_meanwhile_are_not_set_again() {
    let mut pair = in_small_chunks();
    let paths: Vec<_> = (0..9).map(|n| format!("/path/{n}")).collect();
    let watches: Vec<_> = paths.iter().map(|path| pair.watch(&GetData::new(path), 'a', "w")).collect();
    pair.take_requests().iter().for_each(|request| pair.answer(request, &stat()));
    pair.reconnect();
    let link = pair.link_id();
    // Send the first four frames, so that the removal comes in the middle of the replay.
    for _ in 0..4 {
        pair.flush_once(link);
    }

    pair.with_session(|session| session.unwatch(watches[8]));

    let mut left = pair.take_requests();
    assert!(left.iter().all(|request| request.op == OpCode::SetWatches));
    let set: Vec<_> = left.drain(..).flat_map(|request| request.watch_paths().all()).collect();
    assert_eq!(set, paths[..8], "the removed watch is not replayed");
    // The harness starts at zxid 100, and has answered nine reads.
    assert_eq!(pair.session().last_zxid(), Zxid(109));
}

#[test]
fn no_watch_is_left_out_behind_a_path_that_was_removed_during_the_replay() {
    let mut pair = in_small_chunks();
    // The second of these does not fit into the first frame.
    let removed = [
        pair.watch(&GetData::new("/needs-two-frames"), 'a', "w"),
        pair.watch(&GetChildren::new("/needs-two-frames"), 'b', "w"),
    ];
    pair.watch(&GetData::new("/next"), 'c', "w");
    pair.take_requests().iter().for_each(|request| pair.answer(request, &stat()));
    pair.reconnect();
    pair.flush_once(pair.link_id());

    removed.iter().for_each(|watch| _ = pair.with_session(|session| session.unwatch(*watch)));

    let set: Vec<_> = pair
        .take_requests()
        .iter()
        .filter(|request| request.op == OpCode::SetWatches)
        .map(ReceivedRequest::watch_paths)
        .collect();
    assert!(set.iter().any(|paths| paths.data.contains(&"/next".to_owned())), "{set:?}");
}

#[test]
fn a_child_watch_is_set_again_when_the_recursive_watch_beside_it_is_removed_during_the_replay() {
    // `helping_bytes` is the target size of a transmit, so each transmit has one frame.
    let mut pair = Pair::connected_with(config_with(|config| config.limits.helping_bytes = 1));
    let recursive = pair.watch(&recursive("/a"), 'a', "w");
    pair.take_requests().iter().for_each(|request| pair.answer(request, &stat()));
    set_watch(&mut pair, &GetChildren::new("/a"), ErrorCode::Ok);
    pair.reconnect();
    pair.flush_once(pair.link_id());

    pair.with_session(|session| session.unwatch(recursive));

    let mut sent = pair.take_requests();
    sent.iter().for_each(|request| pair.answer(request, &stat()));
    sent.extend(pair.take_requests());
    let set: Vec<_> =
        sent.iter().filter(|request| request.op == OpCode::SetWatches).map(ReceivedRequest::watch_paths).collect();
    assert!(set.iter().any(|paths| paths.child == ["/a"]), "{sent:?}");
}

/// Submits a watch, answers with `error`, and discards the events.
fn set_watch(pair: &mut Pair, request: &impl Watched, error: ErrorCode) {
    pair.watch(request, 'a', "w");
    let sent = pair.take_requests();
    pair.take_events();
    for request in sent {
        if error == ErrorCode::Ok { pair.answer(&request, &stat()) } else { pair.refuse(&request, error) }
    }
    pair.take_events();
}

/// Returns a session that has set data, exist and recursive watches on `paths`, in turn.
fn with_three_kinds_of_watches(paths: &[String]) -> NumberedPair {
    // A `Pair` with numbers as tags, and without the adaptive limit on requests in flight.
    let mut pair = NumberedPair::connected_with(without_window());
    for (index, path) in paths.iter().enumerate() {
        let index = index as u32;
        match index % 3 {
            0 => drop(pair.watch(&GetData::new(path), index, index)),
            1 => drop(pair.watch(&Exists::new(path), index, index)),
            _ => drop(pair.watch(&recursive(path), index, index)),
        }
    }
    for request in pair.take_requests() {
        let missing = request.op == OpCode::Exists;
        let error = if missing { ErrorCode::NoNode } else { ErrorCode::Ok };
        pair.zxid += 1;
        pair.deliver(&reply(request.xid, pair.zxid, error, &[]));
        pair.take_events();
    }
    pair
}

/// Returns distinct paths with an encoded length of about `bytes` in all. For 1, returns the root.
fn paths_of_total(bytes: usize) -> Vec<String> {
    let each = 2000;
    match bytes {
        0 => Vec::new(),
        1 => vec!["/".to_owned()],
        _ => (0..bytes / (each + 4)).map(|n| format!("/{n:0>width$}", width = each - 1)).collect(),
    }
}

#[test]
fn replay_frames_shrink_after_a_disconnect() {
    let mut pair = Pair::connected();
    for node in 0..100 {
        set_watch(&mut pair, &GetData::new(&format!("/{node:095}")), ErrorCode::Ok);
    }
    let mut frames = Vec::new();

    for _ in 0..5 {
        pair.reconnect();
        let sent = pair.take_requests();
        assert_eq!(sent.iter().map(|request| request.watch_paths().all().len()).sum::<usize>(), 100);
        frames.push(sent.len());
    }

    // Each unanswered replay makes the frames smaller, until the fourth reaches the minimum size.
    assert!(frames[..4].is_sorted_by(|earlier, later| earlier < later), "{frames:?}");
    assert_eq!(frames[0], 1);
    assert_eq!(frames[3], frames[4], "down to 2 KiB");
}

#[test]
fn a_frame_of_watches_of_2_kib_does_not_shrink() {
    let mut pair = Pair::connected();
    // The two paths are just long enough for a frame of exactly 2 KiB.
    (0..2).for_each(|node| set_watch(&mut pair, &GetData::new(&format!("/{node:01003}")), ErrorCode::Ok));

    for _ in 0..2 {
        pair.reconnect();
        assert_eq!(pair.take_request().body.len() + HEADER_BYTES, 2048);
    }
}

/// Returns a session that replays its watches in small frames, one in each transmit.
fn in_small_chunks() -> Pair {
    let mut config = default_config();
    // The target size of a transmit.
    config.limits.helping_bytes = 1;
    config.limits.watch_chunk_bytes = 64;
    Pair::connected_with(config)
}
