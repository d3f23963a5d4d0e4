//! The loop's input buffer, in which the session leaves the bytes that it has not parsed.

use bytes::BytesMut;

use crate::session::support::*;

/// Returns a session with a read in flight, and the reply to that read.
fn reading() -> (Pair, Vec<u8>) {
    let mut pair = Pair::connected();
    let read = pair.send_read("/a", 'a');
    let frame = reply(read.xid, 7, ErrorCode::Ok, &data_body(&[b'y'; 100])).to_vec();
    (pair, frame)
}

/// Passes in a new buffer that holds only `bytes`.
fn deliver_in_new_buffer(pair: &mut Pair, bytes: &[u8]) {
    let link = pair.link_id();
    let now = pair.now;
    pair.with_session(|session| session.handle_input(link, &mut BytesMut::from(bytes), now));
}

#[test]
fn a_loop_that_loses_unparsed_input_is_blamed_instead_of_the_server() {
    // Within the length field, after it, and within the data.
    for first_bytes in [3, 4, 50] {
        let (mut pair, frame) = reading();

        deliver_in_new_buffer(&mut pair, &frame[..first_bytes]);
        deliver_in_new_buffer(&mut pair, &frame[first_bytes..]);

        let events = pair.take_events();
        assert!(events.contains(&"Suspended(Violation(InputLost))".into()), "{first_bytes}: {events:?}");
        let report = pair.session().last_loss().unwrap();
        assert_eq!(report.cause.name(), "connection-failed", "{report:#}");
        assert!(report.to_string().contains("the event loop has lost received bytes"), "{report}");
    }
}

#[test]
fn a_call_without_bytes_does_not_hide_lost_input() {
    let (mut pair, frame) = reading();

    for part in [&frame[..50], &[], &frame[50..]] {
        deliver_in_new_buffer(&mut pair, part);
    }

    let events = pair.take_events();
    assert!(events.contains(&"Suspended(Violation(InputLost))".into()), "{events:?}");
}

#[test]
fn a_loop_may_copy_its_buffer_or_pass_an_empty_one() {
    let (mut pair, frame) = reading();

    for len in 1..frame.len() {
        deliver_in_new_buffer(&mut pair, &frame[..len]);
        if len % 3 == 0 {
            deliver_in_new_buffer(&mut pair, &[]);
        }
    }
    deliver_in_new_buffer(&mut pair, &frame);

    assert_eq!(pair.take_events(), ["a: Ok"]);
}

/// The session cannot tell the old link's bytes from an invalid answer to its handshake.
#[test]
fn the_advice_after_one_buffer_for_two_links_mentions_the_loop() {
    let (mut pair, frame) = reading();
    pair.disconnect();
    pair.start_handshake();

    deliver_in_new_buffer(&mut pair, &[&frame[50..60], &Handshake::default().frame()[..]].concat());

    let report = pair.session().last_loss().unwrap();
    assert_eq!(report.cause.name(), "wrong-protocol", "{report:#}");
    assert!(report.cause.advice().contains("one input buffer for each connection"), "{report:#}");
}
