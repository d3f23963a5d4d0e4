//! Tests `Conversation`, which turns a fuzzer's input into the well-formed messages of one
//! connection: a handshake, and then *exchanges* of a request, watch events and a reply.

use std::collections::BTreeSet;

use super::*;
use crate::wire::split_frame;

/// The number and size of the inputs only have to be large enough for every operation to occur.
const INPUT_COUNT: usize = 400;
const INPUT_BYTES: usize = 4000;

/// The `xid` that marks a frame as a watch event.
const WATCH_EVENT_XID: i32 = -1;

/// Returns conversations from pseudo-random inputs.
fn conversations() -> impl Iterator<Item = Conversation> {
    // A linear congruential generator, with Knuth's MMIX constants.
    let mut state = 7_u64;
    let mut noise = move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    };
    let inputs = (0..INPUT_COUNT).map(move |_| (0..INPUT_BYTES).map(|_| noise()).collect::<Vec<u8>>());
    inputs.filter_map(|input| Conversation::arbitrary(&mut Unstructured::new(&input)).ok())
}

/// Decodes the record type named `record`, if any, and returns how many bytes of `body` are left.
fn bytes_left_after(body: &mut Decoder, record: Option<&str>) -> usize {
    if let Some(record) = record.and_then(record_type) {
        record.decode(body).unwrap_or_else(|error| panic!("{}: {error}", record.name));
    }
    body.remaining()
}

#[test]
fn client_and_server_bytes_decode_and_cover_every_operation() {
    let mut seen = BTreeSet::new();
    for conversation in conversations() {
        let [mut client, mut server] = [conversation.client_bytes(), conversation.server_bytes()];
        let next = |side: &mut BytesMut| Decoder::new(split_frame(side, usize::MAX).unwrap().unwrap());
        assert_eq!(next(&mut client).get(), Ok(conversation.connect_request));
        assert_eq!(next(&mut server).get(), Ok(conversation.connect_response));
        for exchange in &conversation.exchanges {
            let op = exchange.header.op;
            let mut request = next(&mut client);
            assert_eq!(request.get().as_ref(), Ok(&exchange.header));
            assert_eq!(bytes_left_after(&mut request, op.request_record()), 0, "{exchange:?}");
            for event in &exchange.events {
                let mut notification = next(&mut server);
                assert_eq!(notification.get::<ReplyHeader>().unwrap().xid, WATCH_EVENT_XID);
                assert_eq!(notification.get().as_ref(), Ok(event));
            }
            let mut reply = next(&mut server);
            assert_eq!(reply.get().as_ref(), Ok(&exchange.reply_header));
            let is_error = exchange.reply_header.err != ErrorCode::Ok;
            // An error reply ends after its header.
            let reply_record = if is_error { None } else { op.response_record() };
            assert_eq!(bytes_left_after(&mut reply, reply_record), 0, "{exchange:?}");
            seen.insert(op);
        }
        assert!(client.is_empty() && server.is_empty());
    }
    // The conversations must cover every operation that a caller can request.
    let unseen: Vec<_> = OpCode::NAMED.iter().filter(|op| !seen.contains(op)).collect();
    // Sessions create these themselves, or no client sends them. They are in the order of `NAMED`.
    let internal = [
        OpCode::Notification,
        OpCode::Ping,
        OpCode::Check,
        OpCode::DeleteContainer,
        OpCode::Auth,
        OpCode::SetWatches,
        OpCode::Sasl,
        OpCode::SetWatches2,
        OpCode::Error,
        OpCode::CreateSession,
        OpCode::CloseSession,
    ];
    assert_eq!(unseen, internal.iter().collect::<Vec<_>>());
}
