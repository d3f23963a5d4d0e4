//! Matching replies to requests, and their contents.

use zk_proto::{
    request::{self, MultiRead, ReadOp},
    session::Reply,
    wire::DecodeErrorKind,
};

use crate::session::support::*;

#[test]
fn a_reply_out_of_order_causes_a_disconnect_and_reaches_no_caller() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/a"), 'a');
    pair.submit(&GetData::new("/b"), 'b');
    let sent = pair.take_requests();

    pair.answer(&sent[1], &data_body(b"b"));

    let reported = pair.take_events();
    assert_eq!(reported, ["a: Lost", "b: Lost", "Suspended(Violation(OutOfOrder { found: 2, expected: 1 }))"]);
}

#[test]
fn a_reply_to_no_request_causes_a_disconnect() {
    // -2, -4 and -8 are reserved for pings, auth packets and setWatches.
    for xid in [1, 0, -2, -4, -8, -3, i32::MAX, i32::MIN] {
        let mut pair = Pair::connected();
        pair.deliver(&reply(xid, 1, ErrorCode::Ok, &[]));
        assert_eq!(pair.take_events(), [format!("Suspended(Violation(Unasked({xid})))")]);
    }
}

/// A server refuses an unknown operation on arrival, while earlier requests are still being
/// processed. So that reply can come first.
#[test]
fn an_unimplemented_reply_may_overtake_and_fails_no_read() {
    let mut pair = Pair::connected();
    pair.submit_with(&GetData::new("/a"), 'a', with_resend()).unwrap();
    pair.submit(&WhoAmI, 'w');
    pair.watch(&GetData::new("/b"), 'b', "watch");
    let sent = pair.take_requests();

    // ZooKeeper closes the connection after this reply, so the session closes it first.
    pair.refuse_as_unimplemented(&sent[1]);
    assert_eq!(pair.take_events(), ["w: Server(Unimplemented)", "Suspended(Left)"]);
    pair.connect(&Handshake::default());

    // Both reads are resent: `a` asked for that, and after this kind of disconnect the session also
    // resends reads that set a watch, such as `b`.
    for request in pair.take_requests() {
        pair.answer(&request, &data_body(b""));
    }
    assert_eq!(pair.take_events(), ["Connected resumed", "a: Ok", "b: Ok"]);
}

/// A read-only server refuses a write at the start of its pipeline, ahead of earlier reads.
#[test]
fn a_not_read_only_reply_may_overtake_earlier_replies() {
    let mut pair = Pair::connected_with(config_with(|config| config.read_only = true));
    pair.disconnect();
    pair.connect(&Handshake::read_only());
    pair.take_events();
    pair.submit(&GetData::new("/a"), 'a');
    pair.submit(&SetData { path: "/b", data: b""[..].into(), version: Version::Any }, 'b');
    pair.submit(&GetData::new("/c"), 'c');
    let sent = pair.take_requests();

    pair.refuse(&sent[1], ErrorCode::NotReadOnly);
    pair.answer(&sent[0], &data_body(b"1"));
    pair.answer(&sent[2], &data_body(b"3"));

    assert_eq!(pair.take_events(), ["b: Server(NotReadOnly)", "a: Ok", "c: Ok"]);
}

#[test]
fn no_other_reply_may_overtake() {
    // Only `Unimplemented` with zxid -1, and `NotReadOnly` from a read-only server, may arrive
    // before the replies to earlier requests. The first row has another zxid, the second comes from
    // a writable server, and the last two have other codes.
    for (zxid, error) in
        [(7, ErrorCode::Unimplemented), (7, ErrorCode::NotReadOnly), (-1, ErrorCode::NoNode), (-1, ErrorCode::Ok)]
    {
        let mut pair = Pair::connected();
        pair.submit(&GetData::new("/a"), 'a');
        pair.submit(&GetData::new("/b"), 'b');
        let sent = pair.take_requests();

        pair.deliver(&reply(sent[1].xid, zxid, error, &[]));

        assert_eq!(pair.take_events()[..2], ["a: Lost", "b: Lost"], "{error}");
    }
}

#[test]
fn an_error_with_a_body_or_an_unknown_code_fails_its_request_alone() {
    for (error, body) in [(ErrorCode::NoAuth, &b"\xFF\xFF half a body"[..]), (ErrorCode::Unknown(-4711), b"")] {
        let mut pair = Pair::connected();
        let sent = pair.send_read("/a", 'a');

        pair.deliver(&reply(sent.xid, 7, error, body));

        assert_eq!(pair.take_events(), [format!("a: Server({error:?})")]);
    }
}

/// Callers match results to operations by position.
#[test]
fn a_multi_reply_needs_a_matching_result_for_each_operation() {
    use OpCode::{Check, Delete, Error, GetChildren};
    let writes = Multi { ops: vec![Op::Check { path: "/a", version: Version::Any }, Op::delete("/b", None)] };
    let reads = MultiRead {
        ops: vec![ReadOp::GetData(GetData::new("/a")), ReadOp::GetChildren(request::GetChildren::new("/b"))],
    };
    struct Case {
        write_results: &'static [OpCode],
        read_results: &'static [OpCode],
        is_match: bool,
    }
    let cases = [
        Case { write_results: &[Check, Delete], read_results: &[OpCode::GetData, GetChildren], is_match: true },
        // An error can be the result of any operation.
        Case { write_results: &[Error, Error], read_results: &[Error, GetChildren], is_match: true },
        // Too few results, or too many.
        Case { write_results: &[], read_results: &[], is_match: false },
        Case { write_results: &[Check], read_results: &[OpCode::GetData], is_match: false },
        Case {
            write_results: &[Check, Delete, Delete],
            read_results: &[OpCode::GetData, GetChildren, GetChildren],
            is_match: false,
        },
        // The wrong order.
        Case { write_results: &[Delete, Check], read_results: &[GetChildren, OpCode::GetData], is_match: false },
        // Errors must have the right number too.
        Case { write_results: &[Error], read_results: &[Error], is_match: false },
        Case { write_results: &[Error, Error, Error], read_results: &[Error, Error, Error], is_match: false },
    ];
    for Case { write_results, read_results, is_match } in cases {
        let mut pair = Pair::connected();
        let expected = if is_match { None } else { Some(DecodeErrorKind::ResultsMismatch) };

        pair.submit(&writes, 'w');
        pair.answer_next(&multi_reply(write_results));
        assert_eq!(
            only_reply(&mut pair).decode::<Multi<'_>>().err().map(|error| error.kind),
            expected,
            "{write_results:?}"
        );

        pair.submit(&reads, 'r');
        pair.answer_next(&multi_reply(read_results));
        assert_eq!(
            only_reply(&mut pair).decode::<MultiRead<'_>>().err().map(|error| error.kind),
            expected,
            "{read_results:?}"
        );
    }
}

/// Each reply has one result of the right kind, or one code, so counting them finds nothing wrong.
#[test]
fn a_malformed_multi_reply_is_neither_a_success_nor_a_failed_transaction() {
    let header = |op| record(&MultiHeader { op, done: false, err: ErrorCode::Ok }).to_vec();
    let code = |code: ErrorCode| [header(OpCode::Error), record(&code).to_vec()].concat();
    let checked = || header(OpCode::Check);
    let cases = [
        ("a result that no write has", vec![checked(), header(OpCode::Sync)], OpCode::Sync),
        ("an error after a result", vec![checked(), code(ErrorCode::NoNode)], OpCode::Error),
        ("an error before a result", vec![code(ErrorCode::NoNode), checked()], OpCode::Error),
        ("a rollback beside a result", vec![checked(), code(ErrorCode::Ok)], OpCode::Error),
        ("a rollback without an error", vec![code(ErrorCode::Ok)], OpCode::Error),
    ];
    for (case, entries, unexpected) in cases {
        let mut pair = Pair::connected();
        pair.submit(&Multi { ops: vec![Op::check("/a", None)] }, 'm');

        pair.answer_next(&[entries.concat(), record(&MultiHeader::END).to_vec()].concat());

        let decoded = only_reply(&mut pair).decode::<Multi<'_>>().map_err(|error| error.kind);
        assert_eq!(decoded, Err(DecodeErrorKind::UnknownMultiEntry(unexpected.code())), "{case}");
    }
}

#[test]
fn a_truncated_body_fails_only_its_own_request() {
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/a"), 'a');
    pair.submit(&GetData::new("/b"), 'b');
    let sent = pair.take_requests();

    pair.answer(&sent[0], &data_body(b"whole")[..10]);
    assert!(only_reply(&mut pair).decode::<GetData<'_>>().is_err());

    pair.answer(&sent[1], &data_body(b"fine"));
    let decoded = only_reply(&mut pair).decode::<GetData<'_>>().unwrap();
    assert_eq!(decoded.data.as_deref(), Some(&b"fine"[..]));
}

/// `last_zxid` tells the next server which changes the client has seen. If it advanced too early,
/// that server would omit watch events that the client has missed.
#[test]
fn only_replies_to_callers_advance_last_zxid() {
    let mut pair = Pair::connected();
    assert_eq!(pair.session().last_zxid(), Zxid(0));
    pair.watch(&GetData::new("/a"), 'a', "w");
    pair.answer_next(&data_body(b""));
    let seen = pair.session().last_zxid();
    assert_eq!(seen, Zxid(pair.zxid));

    // After a reconnect, `setWatches` asks for the changes after `last_zxid`. One transaction can
    // cause several events. If the first advanced `last_zxid`, a disconnect could lose the others.
    pair.deliver(&event_frame(EventType::NodeDataChanged, "/a", 0x500));
    assert_eq!(pair.session().last_zxid(), seen, "unchanged by a watch event");
    pair.zxid = 0x600;
    pair.advance_answering_pings(Duration::from_secs(10));
    assert_eq!(pair.session().last_zxid(), seen, "unchanged by a ping reply");

    // The event has used up the watch. Set another, so that the reconnect sends `setWatches`.
    pair.watch(&GetData::new("/a"), 'a', "w");
    pair.zxid = 0x700;
    pair.answer_next(&data_body(b""));
    assert_eq!(pair.session().last_zxid(), Zxid(0x701));
    pair.reconnect();
    assert_eq!(pair.session().last_zxid(), Zxid(0x701), "unchanged by a handshake");
    // The watches may be split over several `setWatches` requests. After the first reply, missed
    // events may still follow for the other requests. So its zxid must not count either.
    let set_watches = pair.take_request();
    pair.zxid = 0x800;
    pair.answer(&set_watches, &[]);
    assert_eq!(pair.session().last_zxid(), Zxid(0x701), "unchanged by a setWatches reply");

    // The reply to `setWatches` had zxid 0x801, so the next one has 0x802.
    pair.submit(&SetData { path: "/a", data: (&[]).into(), version: 7.into() }, 's');
    pair.refuse_next(ErrorCode::BadVersion);
    assert_eq!(pair.session().last_zxid(), Zxid(0x802), "a refused write has a transaction too");
    let sent = pair.send_read("/a", 'g');
    pair.deliver(&reply(sent.xid, 5, ErrorCode::Ok, &data_body(b"")));
    assert_eq!(pair.session().last_zxid(), Zxid(0x802), "unchanged by a reply with an older zxid");
}

#[test]
fn a_header_that_cannot_be_read_leaves_last_zxid_unchanged() {
    let mut pair = Pair::connected();
    let sent = pair.send_read("/a", 'a');
    let whole = reply(sent.xid, 0x999, ErrorCode::Ok, &[]);

    // Only 11 of the 16 header bytes, which start after the 4-byte length field.
    pair.deliver(&frame(&whole[4..15]));

    assert_eq!(pair.session().last_zxid(), Zxid(0));
    assert_eq!(pair.take_events()[0], "a: Lost");
}

#[test]
fn xids_begin_at_one_and_count_up_across_reconnects() {
    // The protocol's own xids are negative. This test does not reach the end of the range, where
    // xids start at one again: that would take two billion requests.
    let mut pair = Pair::connected_with(without_adaptive_window());
    for round in 0..20 {
        for _ in 0..50 {
            pair.submit(&GetData::new("/a"), 'a');
        }
        for (index, sent) in pair.take_requests().into_iter().enumerate() {
            assert_eq!(sent.xid, round * 50 + 1 + index as i32);
            pair.answer(&sent, &[]);
        }
        pair.reconnect();
    }
}

#[test]
fn a_reply_carries_its_zxid_and_session() {
    let mut pair = Pair::connected();
    pair.submit(&SetData { path: "/a", data: (&[]).into(), version: Version::Any }, 's');
    pair.zxid = 0x41;
    pair.answer_next(&stat_body());

    let reply = only_reply(&mut pair);
    assert_eq!((reply.zxid.0, reply.session.0), (0x42, Handshake::default().session));
}

#[test]
fn a_server_that_requires_authentication_ends_the_session() {
    let error = ErrorCode::SessionClosedRequireSaslAuth;
    let mut pair = Pair::connected();
    pair.submit(&GetData::new("/a"), 'a');
    pair.refuse_next(error);
    assert_eq!(
        pair.take_events(),
        ["a: Server(SessionClosedRequireSaslAuth)", "LinkFailed a:2181 AuthFailed(Required)", "Ended(AuthFailed)"]
    );

    let mut pair = Pair::connected();
    // The same error in reply to a ping.
    pair.advance(Duration::from_secs(10));
    pair.refuse_next(error);
    assert_eq!(pair.take_events(), ["LinkFailed a:2181 AuthFailed(Required)", "Ended(AuthFailed)"]);
}

fn multi_reply(results: &[OpCode]) -> Vec<u8> {
    let mut body: Vec<u8> = Vec::new();
    for &op in results {
        body.extend(record(&MultiHeader { op, done: false, err: ErrorCode::Ok }));
        body.extend(match op {
            OpCode::Error => record(&ErrorCode::NoNode),
            // An empty child list is only its length.
            OpCode::GetChildren => record(&0_i32),
            OpCode::GetData => data_body(b""),
            _ => Bytes::new(),
        });
    }
    body.extend(record(&MultiHeader::END));
    body
}

fn only_reply(pair: &mut Pair) -> Reply {
    let mut events = pair.take_raw_events();
    assert_eq!(events.len(), 1, "{events:?}");
    match events.remove(0) {
        Event::Reply { result: Ok(reply), .. } => reply,
        other => panic!("expected a successful reply, got {other:?}"),
    }
}
