//! How the session splits its watches into setWatches frames after a reconnect.
//!
//! A server closes the connection if a frame is too large for it. So the session limits these
//! frames, and makes them smaller each time that a connection ends before they are answered.

use zk_testing::size::sized;

use super::{persistent, recursive, register_watch, register_watch_on_missing_node};
use crate::session::support::*;

/// The default maximum size of a setWatches frame.
const MAX_FRAME_BYTES: usize = 128 << 10;
/// The length field in front of a frame or a string.
const LENGTH_BYTES: usize = 4;
/// The length field and the request header.
const HEADER_BYTES: usize = LENGTH_BYTES + 8;

/// The server determines the missed events from each frame's zxid.
#[test]
fn replay_frames_have_the_same_zxid_and_stay_within_the_size_limit() {
    // The total size of the watched paths: none, just `/`, about one frame, and several frames.
    for total_bytes in [0, 1, MAX_FRAME_BYTES, sized(512 << 10, 10 << 20)] {
        let paths = paths_totalling(total_bytes);
        let mut pair = with_three_kinds_of_watches(&paths);
        let seen = pair.session().last_zxid();
        pair.reconnect();
        // Every third watch is recursive. Servers do not report what such a watch has missed, so it
        // gets a `Resync` event. The two other events report the disconnect and the reconnect.
        assert_eq!(pair.take_events().len(), 2 + paths.len() / 3, "a resync for each recursive watch");

        let frames: Vec<_> = std::iter::from_fn(|| pair.next_frame()).collect();
        let mut replayed = WatchPaths::default();
        for frame in &frames {
            assert!(frame.len() + LENGTH_BYTES <= MAX_FRAME_BYTES, "{} bytes", frame.len() + LENGTH_BYTES);
            let request = ReceivedRequest::read(frame.clone());
            assert_eq!(request.relative_zxid(), seen);
            append(&mut replayed, request.watch_paths());
        }
        assert_each_path_is_in_its_list(replayed, &paths);

        // The frames are well filled: there are only a few more than the paths alone need. The
        // loose bound allows an eighth for headers and unused space, and two partly filled frames.
        let min_frames = total_bytes / MAX_FRAME_BYTES;
        assert!((min_frames..=min_frames + min_frames / 8 + 2).contains(&frames.len()), "{} frames", frames.len());

        // All frames have the same xid, so replies are matched by order. They must not advance
        // `last_zxid`. If they did, and the connection broke between two frames, the next server
        // would skip the events that the remaining watches have missed.
        let newer_zxid = 0x9_9999;
        for index in 0..frames.len() {
            assert_eq!(pair.session().in_flight_len(), frames.len() - index);
            pair.deliver(&reply(SET_WATCHES_XID, newer_zxid, ErrorCode::Ok, &[]));
        }
        assert_eq!(pair.session().last_zxid(), seen);
        pair.assert_no_events();
    }
}

#[test]
fn a_long_path_that_is_watched_in_every_way_is_spread_over_frames() {
    // The path fits into a frame twice, but has to be sent five times: once for each kind of watch.
    let path = format!("/{}", "x".repeat(60_000));
    let mut pair = Pair::connected();
    // Removing this watch below leaves a gap among the stored paths, which the replay must skip.
    let removed = pair.watch(&GetData::new("/leaves-a-gap"), 'a', "w");
    pair.take_requests().iter().for_each(|request| pair.answer(request, &stat_body()));
    register_watch(&mut pair, &GetData::new(&path));
    // Only a `NoNode` reply makes an exist watch, so the server pretends that the node is missing.
    register_watch_on_missing_node(&mut pair, &path);
    register_watch(&mut pair, &GetChildren::new(&path));
    register_watch(&mut pair, &persistent(&path));
    register_watch(&mut pair, &recursive(&path));
    pair.with_session(|session| session.unwatch(removed));

    pair.reconnect();

    let mut replayed = WatchPaths::default();
    let sent = pair.take_requests();
    // Restoring a persistent watch may also send an `exists`.
    for request in sent.iter().filter(|request| request.op != OpCode::Exists) {
        assert!(request.body.len() + HEADER_BYTES <= MAX_FRAME_BYTES, "{} bytes", request.body.len());
        append(&mut replayed, request.watch_paths());
    }
    assert_eq!(replayed.into_lists().map(|list| list.len()), [1; 5], "once in each list");
}

#[test]
fn replay_frames_shrink_after_a_disconnect() {
    let mut pair = Pair::connected();
    // 100 paths of 100 encoded bytes: one frame at first, but several of the minimum size.
    for node in 0..100 {
        register_watch(&mut pair, &GetData::new(&format!("/{node:095}")));
    }
    let mut frames = Vec::new();

    // The test never answers the replay. So from the second round on, `reconnect` looks like a
    // server that closes the connection because a frame is too large.
    for _ in 0..5 {
        pair.reconnect();
        let sent = pair.take_requests();
        assert_eq!(sent.iter().map(|request| request.watch_paths().all().len()).sum::<usize>(), 100);
        frames.push(sent.len());
    }

    // Each unanswered replay makes the frames smaller, until the fourth reaches the minimum size.
    assert!(frames[..4].is_sorted_by(|earlier, later| earlier < later), "{frames:?}");
    assert_eq!(frames[0], 1);
    assert_eq!(frames[3], frames[4], "frames must stop shrinking at 2 KiB");
}

/// The size limit never falls below 2 KiB. A replay of exactly that size must still be a single
/// frame after it went unanswered.
#[test]
fn a_frame_of_watches_of_2_kib_does_not_shrink() {
    let mut pair = Pair::connected();
    // Each path takes 1,008 bytes with its slash and length. The header (12), the zxid (8) and the
    // lengths of three lists (12) bring the frame to exactly 2 KiB.
    (0..2).for_each(|node| register_watch(&mut pair, &GetData::new(&format!("/{node:01003}"))));

    for _ in 0..2 {
        pair.reconnect();
        assert_eq!(pair.take_request().body.len() + HEADER_BYTES, 2048);
    }
}

/// Returns a session that has set data, exist and recursive watches on `paths`, in turn.
fn with_three_kinds_of_watches(paths: &[String]) -> NumberedPair {
    let mut pair = NumberedPair::connected_with(without_adaptive_window());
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
fn paths_totalling(bytes: usize) -> Vec<String> {
    let path_bytes = 2000;
    match bytes {
        0 => Vec::new(),
        1 => vec!["/".to_owned()],
        _ => {
            (0..bytes / (path_bytes + LENGTH_BYTES)).map(|n| format!("/{n:0>width$}", width = path_bytes - 1)).collect()
        }
    }
}

fn assert_each_path_is_in_its_list(mut replayed: WatchPaths, sorted_paths: &[String]) {
    let every_third = |first: usize| sorted_paths.iter().skip(first).step_by(3).cloned().collect::<Vec<_>>();
    let expected =
        WatchPaths { data: every_third(0), exist: every_third(1), recursive: every_third(2), ..WatchPaths::default() };
    replayed.data.sort();
    replayed.exist.sort();
    replayed.recursive.sort();
    // `assert_eq!` would print megabytes.
    assert!(replayed == expected, "wrong replay of {} paths", sorted_paths.len());
}

fn append(all: &mut WatchPaths, more: WatchPaths) {
    all.data.extend(more.data);
    all.exist.extend(more.exist);
    all.child.extend(more.child);
    all.persistent.extend(more.persistent);
    all.recursive.extend(more.recursive);
}
