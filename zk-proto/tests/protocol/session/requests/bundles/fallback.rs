//! When a bundle is lost or fails, the session resends its reads singly.

use super::{
    ANY_ZXID, abbreviate, answer_bundle, reply_body, submit_reads, submit_small, submit_write, supporting_bundles,
    take_read_results,
};
use crate::session::support::*;

#[test]
fn the_reads_of_a_lost_bundle_are_resent_singly_and_in_order() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "ab");
    pair.submit(&GetData::new("/c"), 'c');
    submit_write(&mut pair, 'w');
    submit_reads(&mut pair, "d");
    assert_eq!(abbreviate(&pair.take_requests()), ["(ab)", "c", "=", "d"]);
    submit_reads(&mut pair, "e");

    pair.reconnect();

    assert_eq!(pair.take_events(), ["c: Lost", "w: Lost", "Suspended(Hangup)", "Connected resumed"]);
    let sent = pair.take_requests();
    assert_eq!(abbreviate(&sent), ["a", "b", "d", "e"]);
    sent.iter().for_each(|request| pair.answer(request, &data_body(b"")));
    assert_eq!(pair.take_events(), ["a: Ok", "b: Ok", "d: Ok", "e: Ok"]);
    assert_eq!(pair.session().metrics().queued_bytes, 0);
}

#[test]
fn the_reads_of_a_bundle_are_resent_singly_after_a_protocol_error() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "abc");
    pair.flush();

    // A negative frame length makes the session disconnect.
    pair.deliver(&(-1_i32).to_be_bytes());
    pair.connect(&Handshake::default());

    assert_eq!(abbreviate(&pair.take_requests()), ["a", "b", "c"]);
}

#[test]
fn a_refused_or_malformed_bundle_falls_back_to_single_reads() {
    let bad_replies: [(ErrorCode, Bytes); 4] = [
        (ErrorCode::MarshallingError, Bytes::new()),
        (ErrorCode::Ok, Bytes::new()),
        (ErrorCode::Ok, data_body(b"as if it were one read")),
        (ErrorCode::Ok, reply_body(&[])),
    ];
    for (err, body) in bad_replies {
        let mut pair = Pair::connected();
        submit_reads(&mut pair, "abc");
        let sent = pair.take_request();

        pair.deliver(&reply(sent.xid, ANY_ZXID, err, &body));

        let resent = pair.take_requests();
        assert_eq!(abbreviate(&resent), ["a", "b", "c"], "{err} {body:?}");
        resent.iter().for_each(|request| pair.answer(request, &data_body(b"")));
        assert_eq!(pair.take_events(), ["a: Ok", "b: Ok", "c: Ok"]);
        assert_eq!(pair.session().metrics().queued_bytes, 0);
    }
}

/// Only the first read's xid is sent. If `b` could be answered by itself, the session would take
/// the write for the bundle's second read, and try to resend it.
#[test]
fn a_reply_to_a_later_read_of_a_bundle_is_a_protocol_error() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "ab");
    submit_write(&mut pair, 'w');
    let bundle_xid = pair.take_requests()[0].xid;

    let overtaking_error = reply(bundle_xid + 1, ANY_ZXID, ErrorCode::from(-10), &[]);
    let malformed_reply = reply(bundle_xid, ANY_ZXID, ErrorCode::Ok, &[]);
    pair.deliver(&[overtaking_error, malformed_reply].concat());

    assert_eq!(pair.take_events()[0], "w: Lost");
    pair.connect(&Handshake::default());
    assert_eq!(abbreviate(&pair.take_requests()), ["a", "b"]);
}

#[test]
fn an_error_for_a_bundle_that_overtakes_a_write_is_a_protocol_error() {
    let mut pair = supporting_bundles();
    submit_write(&mut pair, 'w');
    submit_reads(&mut pair, "ab");
    let sent = pair.take_requests();
    assert_eq!(abbreviate(&sent), ["=", "(ab)"]);

    pair.deliver(&reply(sent[1].xid, ANY_ZXID, ErrorCode::from(-10), &[]));

    assert_eq!(pair.take_events()[0], "w: Lost");
    pair.connect(&Handshake::default());
    assert_eq!(abbreviate(&pair.take_requests()), ["a", "b"]);
}

#[test]
fn a_reply_with_too_few_results_resends_only_the_unanswered_reads() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "abc");
    let sent = pair.take_request();

    answer_bundle(&mut pair, &sent, &[Ok(b"1")]);

    assert_eq!(pair.take_events(), ["a: Ok"]);
    assert_eq!(abbreviate(&pair.take_requests()), ["b", "c"]);
}

#[test]
fn a_read_whose_result_is_truncated_at_any_byte_is_resent() {
    let end_of_last =
        |results: &[Result<&[u8], ErrorCode>]| reply_body(results).len() - record(&MultiHeader::END).len();
    let results = [Ok(&b"first"[..]), Ok(b"second")];
    for len in end_of_last(&results[..1])..end_of_last(&results) {
        let mut pair = supporting_bundles();
        submit_reads(&mut pair, "ab");

        pair.answer_next(&reply_body(&results)[..len]);

        assert_eq!(take_read_results(&mut pair), [('a', "first".to_owned())], "{len} bytes");
        assert_eq!(abbreviate(&pair.take_requests()), ["b"], "{len} bytes");
    }
}

#[test]
fn a_read_that_has_timed_out_is_not_resent_with_the_rest_of_its_bundle() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "a");
    submit_small(&mut pair, &GetData::new("/b"), 'b', with_timeout(SECOND));
    submit_reads(&mut pair, "c");
    let bundle = pair.expect_request(OpCode::MultiRead);
    pair.advance(2 * SECOND);
    assert_eq!(pair.take_events(), ["b: TimedOut { sent: Perhaps }"]);

    pair.refuse(&bundle, ErrorCode::SystemError);

    let resent = pair.take_requests();
    assert_eq!(abbreviate(&resent), ["a", "c"]);
    resent.iter().for_each(|request| pair.answer(request, &data_body(b"")));
    assert_eq!(pair.take_events(), ["a: Ok", "c: Ok"]);
    assert_eq!(pair.session().metrics().queued_bytes, 0);
}

/// An unexpected error may be due to the bundle itself, such as its size. Single reads may succeed.
#[test]
fn a_bundle_that_gets_a_system_error_is_resent_as_single_reads() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "abcd");
    for frames in [&["(abcd)"][..], &["a", "b", "c", "d"]] {
        let sent = pair.take_requests();
        assert_eq!(abbreviate(&sent), frames);
        sent.iter().for_each(|request| pair.refuse(request, ErrorCode::SystemError));
    }
    assert_eq!(pair.take_events().len(), 4, "a single read's error is final");
}

/// A system error or a reply without results normally makes the session resend the reads. Here, a
/// later write is already in flight, so resending would break the order of requests.
#[test]
fn reads_are_never_resent_after_a_later_request() {
    for (err, body) in [(ErrorCode::SystemError, Bytes::new()), (ErrorCode::Ok, reply_body(&[]))] {
        let mut pair = supporting_bundles();
        submit_reads(&mut pair, "ab");
        submit_write(&mut pair, 'w');
        let sent = pair.take_requests();

        pair.deliver(&reply(sent[0].xid, ANY_ZXID, err, &body));

        // Resent reads would see the later write, so both fail instead.
        let is_failed = |event: &Event<_, _>| match event {
            Event::Reply { result: Err(_), .. } => true,
            // A read whose result is missing gets an empty body, which fails to decode.
            Event::Reply { result: Ok(reply), .. } => reply.clone().decode::<GetData<'_>>().is_err(),
            _ => false,
        };
        assert_eq!(pair.take_raw_events().iter().filter(|event| is_failed(event)).count(), 2, "{err}");
        pair.answer(&sent[1], &stat_body());
        assert_eq!(pair.take_ops(), [], "{err}");
    }
}
