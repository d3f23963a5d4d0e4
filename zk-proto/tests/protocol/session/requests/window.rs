//! The *window* is the adaptive limit on requests in flight: a minimum of 32 reads, plus one for
//! each read that was answered recently.
//!
//! "Recently" means within a sixteenth of the session timeout plus one round trip. The minimum
//! assumes messages of up to 16 KiB, and admits fewer if they are larger.
//!
//! Through a [`Pair`], each test plays both the application and the server of a session. Each
//! request is tagged with a character, and `take_events` reports its result as `<tag>: <result>`. A
//! *link* is one connection to a server. The session timeout is 30 s unless a test sets another.

use crate::session::support::*;

fn queue_reads(pair: &mut Pair, count: usize) {
    for _ in 0..count {
        pair.submit(&GetData::new("/a"), 'a');
    }
}

/// Answers all requests after one round trip. Returns their number.
fn complete_round_trip(pair: &mut Pair, round_trip: Duration, body: &[u8]) -> usize {
    let sent = pair.take_requests();
    pair.advance(round_trip);
    sent.iter().for_each(|request| pair.answer(request, body));
    pair.take_raw_events();
    sent.len()
}

/// Returns how many requests are in flight in each of the next `N` round trips.
fn window_sizes<const N: usize>(pair: &mut Pair, round_trip: Duration) -> [usize; N] {
    std::array::from_fn(|_| complete_round_trip(pair, round_trip, &[]))
}

#[test]
fn the_window_doubles_with_each_round_trip_and_shrinks_when_idle() {
    let mut pair = Pair::connected();
    queue_reads(&mut pair, 1_000);

    // The last round has only the 8 reads that remain.
    assert_eq!(window_sizes::<6>(&mut pair, SECOND / 20), [32, 64, 128, 256, 512, 8]);

    pair.advance_answering_pings(2 * SECOND);
    queue_reads(&mut pair, 100);
    assert_eq!(pair.take_requests().len(), 32);
    assert!(!pair.session().has_output());
}

#[test]
fn the_window_grows_on_a_link_that_is_slower_than_a_sixteenth_of_the_timeout() {
    let mut pair = Pair::new(default_config());
    pair.start_handshake();
    // The handshake takes 3 s, as does each round trip below.
    pair.advance(3 * SECOND);
    pair.deliver(&Handshake::default().frame());
    queue_reads(&mut pair, 1_000);

    // From the fourth round on, the oldest replies no longer count as recent.
    assert_eq!(window_sizes::<5>(&mut pair, 3 * SECOND), [32, 64, 128, 224, 384]);
}

#[test]
fn a_new_connection_begins_at_the_minimum() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.min_in_flight_requests = 5));
    queue_reads(&mut pair, 100);
    assert_eq!(window_sizes::<3>(&mut pair, NANOSECOND), [5, 10, 20]);

    pair.reconnect();

    assert_eq!(pair.take_requests().len(), 5);
}

#[test]
fn a_small_write_weighs_a_sixteenth_of_a_read() {
    let mut pair = Pair::connected();
    queue_reads(&mut pair, 2);
    for _ in 0..1_000 {
        pair.submit(&SetData { path: "/a", data: Bytes::new().into(), version: Version::Any }, 'w');
    }

    // The two reads leave room for 30 more, or for 16 times as many writes.
    assert_eq!(pair.take_requests().len(), 2 + 30 * 16);
}

#[test]
fn one_large_reply_does_not_lower_the_minimum() {
    let mut pair = Pair::connected();
    queue_reads(&mut pair, 1);
    complete_round_trip(&mut pair, NANOSECOND, &vec![0; 100_000]);

    queue_reads(&mut pair, 100);

    // The minimum, plus the one read that was answered.
    assert_eq!(pair.take_requests().len(), 32 + 1);
}

#[test]
fn large_replies_lower_the_minimum_while_they_are_recent() {
    let in_flight_after = |pause| {
        let mut pair = Pair::connected();
        queue_reads(&mut pair, 32);
        complete_round_trip(&mut pair, NANOSECOND, &vec![0; 60_000]);
        pair.advance_answering_pings(pause);
        queue_reads(&mut pair, 100);
        pair.take_requests().len()
    };

    // The moving average of the reply size has risen to about twice the assumed 16 KiB.
    assert_eq!(in_flight_after(SECOND), 32 / 2 + 32, "half of the minimum, and what was answered");
    assert_eq!(in_flight_after(3 * SECOND), 32, "the whole minimum");
}

#[test]
fn large_writes_count_by_their_size() {
    let mut pair = Pair::connected();
    let data = Bytes::from(vec![0; 100_000]);
    for _ in 0..50 {
        pair.submit(&SetData { path: "/a", data: data.clone().into(), version: Version::Any }, 'w');
    }

    // The sixth write exceeds the minimum of 32 times 16 KiB.
    assert_eq!(window_sizes::<3>(&mut pair, NANOSECOND), [6, 12, 24]);
}
