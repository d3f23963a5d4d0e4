//! The *window* limits the requests in flight. It starts at a minimum of 32 reads, and grows with
//! the server's recent replies: by one read for each read that was answered within the last
//! sixteenth of the session timeout plus one round trip. The minimum assumes messages of up to
//! 16 KiB, and admits fewer if they are larger.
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
fn round(pair: &mut Pair, round_trip: Duration, body: &[u8]) -> usize {
    let sent = pair.take_requests();
    pair.advance(round_trip);
    sent.iter().for_each(|request| pair.answer(request, body));
    pair.take_raw_events();
    sent.len()
}

/// Returns how many requests are in flight in each of the next `N` round trips.
fn window_sizes<const N: usize>(pair: &mut Pair, round_trip: Duration) -> [usize; N] {
    std::array::from_fn(|_| round(pair, round_trip, &[]))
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
    round(&mut pair, NANOSECOND, &vec![0; 100_000]);

    queue_reads(&mut pair, 100);

    // The minimum, plus the one read that was answered.
    assert_eq!(pair.take_requests().len(), 32 + 1);
}

#[test]
fn large_replies_lower_the_minimum_while_they_are_recent() {
    let in_flight_after = |pause| {
        let mut pair = Pair::connected();
        queue_reads(&mut pair, 32);
        round(&mut pair, NANOSECOND, &vec![0; 60_000]);
        pair.advance_answering_pings(pause);
        queue_reads(&mut pair, 100);
        pair.take_requests().len()
    };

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

#[test]
fn a_read_that_keeps_causing_disconnects_is_sent_alone_and_then_fails() {
    let mut pair = Pair::connected();
    for (path, tag) in [("/before", 'b'), ("/fatal", 'f'), ("/after", 'a')] {
        pair.submit_with(&GetData::new(path), tag, with_resend()).unwrap();
    }
    // The three reads are lost together twice.
    for _ in 0..2 {
        assert_eq!(pair.take_requests().len(), 3);
        pair.reconnect();
    }

    // Now they are sent one at a time. `/before` succeeds, and `/fatal` is lost four more times.
    pair.answer_next(&data(b""));
    for _ in 0..4 {
        assert_eq!(pair.take_request().path(), "/fatal");
        pair.reconnect();
    }
    // Before the seventh and last attempt, the session tests the connection with a `sync`.
    // Connections that do not even answer that do not count against the read.
    for _ in 0..10 {
        pair.expect_request(OpCode::Sync);
        pair.reconnect();
    }
    pair.answer_next(&[]);
    assert_eq!(pair.take_request().path(), "/fatal");
    pair.reconnect();
    pair.answer_next(&data(b""));

    let mut replies = pair.take_events();
    // Keep the results of requests, and drop the state changes.
    replies.retain(|line| line.contains(':'));
    assert_eq!(replies, ["b: Ok", "f: LostRepeatedly { connections: 7 }", "a: Ok"]);
}

#[test]
fn a_read_without_a_caller_is_not_sent_again() {
    let mut pair = Pair::connected();
    let [early, late] = ['e', 'l'].map(|tag| pair.submit_with(&GetData::new("/a"), tag, with_resend()).unwrap());
    pair.flush();

    // Cancel one read before the disconnect, and one after it.
    pair.with_session(|session| session.withdraw(early));
    pair.disconnect();
    pair.with_session(|session| session.withdraw(late));
    pair.connect(&Handshake::default());

    assert_eq!(pair.take_events(), ["e: Lost", "Suspended(Hangup)", "l: Lost", "Connected resumed"]);
    assert_eq!(pair.take_ops(), []);
}
