//! What limits the size of a bundle.

use super::{
    abbreviate, answer_bundle, submit_reads, submit_reads_of_size, submit_write, supporting_bundles,
    supporting_bundles_with,
};
use crate::session::support::*;

#[test]
fn bundled_reads_below_two_disables_bundles() {
    for reads in [0, 1] {
        let mut pair = Pair::connected_with(config_with(|config| config.limits.bundled_reads = reads));
        submit_reads(&mut pair, "abc");
        assert_eq!(abbreviate(&pair.take_requests()), ["a", "b", "c"]);
    }
}

#[test]
fn bundled_reads_limits_the_reads_per_bundle() {
    let mut pair = supporting_bundles_with(|config| config.limits.bundled_reads = 3);
    submit_reads(&mut pair, "abcdefgh");
    assert_eq!(abbreviate(&pair.take_requests()), ["(abc)", "(def)", "(gh)"]);
}

#[test]
fn the_declared_sizes_limit_a_bundle() {
    // The declared size of each node, and the requests sent. The sizes in one bundle may add up to
    // about 1 MB.
    let table: [(usize, &[&str]); 4] = [
        (0, &["(abcde)"]),
        (300_000, &["(abc)", "(de)"]),
        (500_000, &["(ab)", "(cd)", "e"]),
        (600_000, &["a", "b", "c", "d", "e"]),
    ];
    for (bytes, expected) in table {
        let mut pair = supporting_bundles();
        submit_reads_of_size(&mut pair, "abcde", bytes);
        assert_eq!(abbreviate(&pair.take_requests()), expected, "{bytes}");
    }
}

#[test]
fn an_oversized_node_stops_bundling_for_smaller_declared_sizes() {
    // The limit keeps `c` and `d` queued, to show that reads already in the queue are affected too.
    let mut pair = supporting_bundles_with(|config| config.limits.in_flight_requests = 2);
    submit_reads(&mut pair, "abcd");
    let sent = pair.take_request();

    // `b` is one byte larger than declared.
    answer_bundle(&mut pair, &sent, &[Ok(&[0; 100]), Ok(&[0; 101])]);

    assert_eq!(pair.take_events(), ["a: Ok", "b: Ok"]);
    assert_eq!(pair.session().metrics().oversized_node_bytes, 101);
    // Reads that declare 100 bytes are now sent singly. Those that declare 101 are still bundled.
    submit_reads(&mut pair, "ef");
    submit_reads_of_size(&mut pair, "gh", 101);
    for expected in [&["c", "d"][..], &["e", "f"]] {
        let sent = pair.take_requests();
        assert_eq!(abbreviate(&sent), expected);
        sent.iter().for_each(|request| pair.answer(request, &data_body(b"")));
    }
    assert_eq!(abbreviate(&pair.take_requests()), ["(gh)"]);
}

/// The session discards such a reply, so it knows only the average size of the results.
#[test]
fn a_reply_above_the_frame_limit_counts_as_a_node_of_average_size() {
    // The limit applies to each read, so the reply to two may have 1,000 bytes.
    let mut pair = supporting_bundles_with(|config| config.limits.receive_frame_bytes = 500);
    submit_reads(&mut pair, "ab");
    let sent = pair.take_request();

    answer_bundle(&mut pair, &sent, &[Ok(&[0; 500]), Ok(&[0; 700])]);

    // The reply also has three headers of 9 bytes: one for each result, and one at the end.
    assert_eq!(pair.session().metrics().oversized_node_bytes, (500 + 700 + 3 * 9) / 2);
    assert_eq!(abbreviate(&pair.take_requests()), ["a", "b"]);
}

#[test]
fn a_bundle_does_not_exceed_the_maximum_frame_size() {
    let mut pair = supporting_bundles_with(|config| config.limits.send_frame_bytes = 60);

    submit_reads(&mut pair, "abcdef");

    let sizes: Vec<_> = std::iter::from_fn(|| pair.next_frame()).map(|frame| frame.len()).collect();
    // 60 bytes have room for several reads, but not all. Fewer than six frames prove bundling.
    assert!(sizes.len() < 6 && sizes.iter().all(|size| *size <= 60), "{sizes:?}");
}

#[test]
fn a_bundle_uses_only_the_free_in_flight_slots() {
    // The write takes one slot, and so does each read, even within a bundle.
    for (limit, expected) in [(4, "(abc)"), (2, "a")] {
        let mut pair = supporting_bundles_with(|config| config.limits.in_flight_requests = limit);
        submit_write(&mut pair, 'w');
        submit_reads(&mut pair, "abcdef");

        assert_eq!(abbreviate(&pair.take_requests()), ["=", expected]);
        assert!(!pair.session().has_output());
    }
}

/// The size of a lost bundle may have caused the disconnect, so the session starts small again.
#[test]
fn after_a_lost_bundle_the_bundle_size_grows_by_one_every_32_reads() {
    let mut pair = supporting_bundles_with(|config| config.limits.min_in_flight_requests = usize::MAX);
    submit_reads(&mut pair, "ab");
    pair.flush();
    pair.reconnect();
    // Bundles now restart at size 1, and grow by one after every 32 new reads. Resent reads do not
    // count. The paths vary, because equal reads would appear only once in a bundle.
    submit_reads(&mut pair, &"cdefgh".repeat(12)[..32 + 32 + 3]);

    let frames = abbreviate(&pair.take_requests());

    let reads: Vec<_> = frames.iter().map(|frame| frame.trim_matches(['(', ')']).len()).collect();
    // The two lost reads and the next 32 are sent singly, 32 more in pairs, and the last three
    // together.
    assert_eq!(reads, [vec![1; 2 + 32], vec![2; 32 / 2], vec![3]].concat());
}
