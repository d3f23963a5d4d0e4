//! How much is in flight, by what the server has answered.

use crate::session::support::*;

fn queue_reads(pair: &mut Pair, count: usize) {
    (0..count).for_each(|_| _ = pair.submit(&GetData::new("/a"), 'a'));
}

/// Answers all requests after one round trip. Returns their number.
fn round(pair: &mut Pair, round_trip: Duration, body: &[u8]) -> usize {
    let asked = pair.asked();
    pair.pass(round_trip);
    asked.iter().for_each(|asked| pair.answer(asked, body));
    pair.events();
    asked.len()
}

#[test]
fn the_window_doubles_with_each_round_trip_and_shrinks_when_idle() {
    let mut pair = Pair::connected();
    queue_reads(&mut pair, 1_000);

    assert_eq!([(); 6].map(|()| round(&mut pair, SECOND / 20, &[])), [32, 64, 128, 256, 512, 8]);

    pair.idle(2 * SECOND);
    queue_reads(&mut pair, 100);
    assert_eq!(pair.asked().len(), 32);
    assert!(!pair.session().has_output());
}

#[test]
fn the_window_grows_on_a_link_that_is_slower_than_a_sixteenth_of_the_timeout() {
    let mut pair = Pair::new(settings());
    pair.knock();
    pair.pass(3 * SECOND);
    pair.send(&Handshake::default().frame());
    queue_reads(&mut pair, 1_000);

    assert_eq!([(); 5].map(|()| round(&mut pair, 3 * SECOND, &[])), [32, 64, 128, 224, 384]);
}

#[test]
fn a_new_connection_begins_at_the_floor() {
    let mut pair = Pair::connected_with(settings_with(|config| config.limits.min_in_flight_requests = 5));
    queue_reads(&mut pair, 100);
    assert_eq!([(); 3].map(|()| round(&mut pair, MOMENT, &[])), [5, 10, 20]);

    pair.reconnect();

    assert_eq!(pair.asked().len(), 5);
}

#[test]
fn a_small_write_weighs_a_sixteenth_of_a_read() {
    let mut pair = Pair::connected();
    queue_reads(&mut pair, 2);
    for _ in 0..1_000 {
        pair.submit(&SetData { path: "/a", data: Bytes::new().into(), version: Version::Any }, 'w');
    }

    assert_eq!(pair.asked().len(), 2 + 30 * 16);
}

#[test]
fn one_large_reply_does_not_lower_the_floor() {
    let mut pair = Pair::connected();
    queue_reads(&mut pair, 1);
    round(&mut pair, MOMENT, &vec![0; 100_000]);

    queue_reads(&mut pair, 100);

    assert_eq!(pair.asked().len(), 32 + 1);
}

#[test]
fn large_replies_lower_the_floor_while_they_are_recent() {
    let in_flight_after = |pause| {
        let mut pair = Pair::connected();
        queue_reads(&mut pair, 32);
        round(&mut pair, MOMENT, &vec![0; 60_000]);
        pair.idle(pause);
        queue_reads(&mut pair, 100);
        pair.asked().len()
    };

    assert_eq!(in_flight_after(SECOND), 32 / 2 + 32, "half of the floor, and what was answered");
    assert_eq!(in_flight_after(3 * SECOND), 32, "the whole floor");
}

#[test]
fn large_writes_count_by_their_size() {
    let mut pair = Pair::connected();
    let data = Bytes::from(vec![0; 100_000]);
    for _ in 0..50 {
        pair.submit(&SetData { path: "/a", data: data.clone().into(), version: Version::Any }, 'w');
    }

    assert_eq!([(); 3].map(|()| round(&mut pair, MOMENT, &[])), [6, 12, 24]);
}

#[test]
fn a_read_that_keeps_costing_the_connection_is_sent_alone_and_then_fails() {
    let mut pair = Pair::connected();
    for (path, tag) in [("/before", 'b'), ("/fatal", 'f'), ("/after", 'a')] {
        pair.submit_with(&GetData::new(path), tag, resent()).unwrap();
    }
    for _ in 0..2 {
        assert_eq!(pair.asked().len(), 3);
        pair.reconnect();
    }

    pair.answer_next(&data(b""));
    for _ in 0..4 {
        assert_eq!(pair.ask().path(), "/fatal");
        pair.reconnect();
    }
    // Connections that answer nothing do not count against the read.
    for _ in 0..10 {
        pair.ask_for(OpCode::Sync);
        pair.reconnect();
    }
    pair.answer_next(&[]);
    assert_eq!(pair.ask().path(), "/fatal");
    pair.reconnect();
    pair.answer_next(&data(b""));

    let replies: Vec<_> = pair.reported().into_iter().filter(|line| line.contains(':')).collect();
    assert_eq!(replies, ["b: Ok", "f: LostRepeatedly { connections: 7 }", "a: Ok"]);
}

#[test]
fn a_read_without_a_caller_is_not_sent_again() {
    let mut pair = Pair::connected();
    let [early, late] = ['e', 'l'].map(|tag| pair.submit_with(&GetData::new("/a"), tag, resent()).unwrap());
    pair.flush();

    pair.app(|session| session.withdraw(early));
    pair.cut();
    pair.app(|session| session.withdraw(late));
    pair.connect(&Handshake::default());

    assert_eq!(pair.reported(), ["e: Lost", "Suspended(Hangup)", "l: Lost", "Connected resumed"]);
    assert_eq!(pair.ops(), []);
}
