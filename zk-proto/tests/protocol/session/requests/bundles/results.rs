//! Each read gets its own result, although it was sent in a bundle.

use zk_proto::record::{ErrorResponse, GetDataResponse, MultiResponse, MultiResult};

use super::{
    answer_bundle, bundled_paths, read_counts, reply_body, submit_reads, submit_small, supporting_bundles,
    take_read_results,
};
use crate::session::support::*;

#[test]
fn each_read_of_a_bundle_gets_its_own_result() {
    let mut pair = supporting_bundles();
    let (ok_before, errors_before) = read_counts(&pair);
    submit_reads(&mut pair, "abcd");
    let sent = pair.take_request();
    assert_eq!(bundled_paths(&sent), ["/a", "/b", "/c", "/d"]);

    let all = [Ok(&b"first"[..]), Err(ErrorCode::NoNode), Ok(b""), Err(ErrorCode::NoAuth)];
    answer_bundle(&mut pair, &sent, &all);

    let expected = [('a', "first"), ('b', "Server(NoNode)"), ('c', ""), ('d', "Server(NoAuth)")];
    assert_eq!(take_read_results(&mut pair), expected.map(|(tag, reported)| (tag, reported.to_owned())));
    // Like any reply, that of a bundle tells the session the server's zxid.
    assert_eq!(pair.session().last_zxid().0, pair.zxid);
    assert_eq!(read_counts(&pair), (ok_before + 2, errors_before + 2));
    let metrics = pair.session().metrics();
    assert_eq!(metrics.operations.len(), 1, "bundled reads count as `getData`, not as `multiRead`");
    assert_eq!(metrics.in_flight, 0);
    assert_eq!(metrics.queued, 0);
    assert_eq!(metrics.queued_bytes, 0);
}

/// Null data has the length -1, and no bytes.
#[test]
fn null_data_in_a_bundle_stays_null_and_does_not_shift_the_next_result() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "ab");
    let header = record(&MultiHeader { op: OpCode::GetData, done: false, err: ErrorCode::Ok });
    let null = record(&GetDataResponse { data: None, stat: Stat::default() });

    pair.answer_next(&[header, null, reply_body(&[Ok(b"2")])].concat());

    assert_eq!(take_read_results(&mut pair), [('a', "null".to_owned()), ('b', "2".to_owned())]);
}

#[test]
fn equal_reads_share_a_result() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "abaab");
    let sent = pair.take_request();
    assert_eq!(bundled_paths(&sent), ["/a", "/b"]);

    answer_bundle(&mut pair, &sent, &[Ok(b"1"), Err(ErrorCode::NoNode)]);

    let a = ('a', "1".to_owned());
    let b = ('b', "Server(NoNode)".to_owned());
    assert_eq!(take_read_results(&mut pair), [a.clone(), b.clone(), a.clone(), a, b]);
}

#[test]
fn each_read_of_a_bundle_has_its_own_timeout() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "a");
    let limit = with_timeout(SECOND);
    submit_small(&mut pair, &GetData::new("/b"), 'b', limit);
    submit_reads(&mut pair, "c");
    let sent = pair.take_request();

    pair.advance(2 * SECOND);
    assert_eq!(pair.take_events(), ["b: TimedOut { sent: Perhaps }"]);
    answer_bundle(&mut pair, &sent, &[Ok(b"1"), Ok(b"2"), Ok(b"3")]);

    assert_eq!(take_read_results(&mut pair), [('a', "1".to_owned()), ('c', "3".to_owned())]);
}

#[test]
fn an_error_in_a_results_header_fails_only_that_read() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "abc");
    let sent = pair.take_request();
    // ClickHouse Keeper encodes a failed read as a header without a body. The header has the read's
    // opcode instead of `OpCode::Error`.
    let failed = record(&MultiHeader { op: OpCode::GetData, done: false, err: ErrorCode::NoNode });
    let body = [failed, reply_body(&[Ok(b"2"), Ok(b"3")])].concat();

    pair.answer(&sent, &body);

    let expected = [('a', "Server(NoNode)"), ('b', "2"), ('c', "3")];
    assert_eq!(take_read_results(&mut pair), expected.map(|(tag, reported)| (tag, reported.to_owned())));
    // The session does not parse bundles with `MultiResponse`, so check separately that this type
    // decodes and encodes the same bytes.
    let decoded: MultiResponse = Decoder::new(body.clone().into()).get().unwrap();
    assert_eq!(decoded.entries[0].body, MultiResult::Error(ErrorResponse { err: ErrorCode::NoNode }));
    assert_eq!(record(&decoded), body);
}

/// A throttling server would refuse single reads too, so the session does not resend them.
#[test]
fn a_throttled_bundle_fails_each_of_its_reads() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "ab");
    pair.refuse_next(ErrorCode::ThrottledOp);
    assert_eq!(pair.take_events(), ["a: Server(ThrottledOp)", "b: Server(ThrottledOp)"]);
}
