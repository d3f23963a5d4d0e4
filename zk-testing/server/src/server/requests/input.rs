//! Splits a connection's input into requests, and refuses those that are unauthenticated,
//! unsupported, or writes to a read-only server.

use bytes::{Buf, Bytes, BytesMut};
use zk_proto::{
    SessionId, Zxid,
    code::{ErrorCode, OpCode},
    wire::{Decoder, split_frame},
};

use super::{NO_ZXID, is_quorum_sync, is_write_or_sync};
use crate::server::{
    Server,
    connections::{ConnectionSlot, Phase},
    options::Version,
};

/// The length of a request's header.
const HEADER_BYTES: usize = 8;

/// The zxid of replies to unknown operations.
const UNKNOWN_ZXID: Zxid = Zxid(-1);

impl Server {
    /// Handles the input of a connection, as far as there is room for replies.
    pub(crate) fn take_input(&mut self, slot: ConnectionSlot, input: &mut BytesMut) {
        // Where the replies that a refusal may overtake begin in the output.
        let mut replies_start = None;
        while let Some(connection) = self.connections.get(slot) {
            match connection.phase {
                Phase::New => {
                    self.handle_first_message(slot, input);
                    // If the phase has not changed, the first message is still incomplete.
                    if self.connections.get(slot).is_some_and(|connection| connection.phase == Phase::New) {
                        return;
                    }
                }
                Phase::AwaitingLeader { .. } => return,
                Phase::Open { session, timeout_ms } => {
                    // In an ensemble, input also pauses while a request waits to be sent to the
                    // leader.
                    if !connection.has_room(self.options.output_pause_bytes) || self.has_requests_to_forward() {
                        return;
                    }
                    if connection.has_sent_unknown_op {
                        self.serve_one_more_and_close(slot, session, timeout_ms, input);
                        continue;
                    }
                    let replies_start = replies_start.get_or_insert(connection.out.len());
                    match split_frame(input, self.options.jute_max_buffer) {
                        Ok(None) => return,
                        Ok(Some(frame)) if frame.len() >= HEADER_BYTES => {
                            match self.request_over_memory_limit(&frame) {
                                Some(request) => *replies_start = self.refuse_for_memory(slot, request, *replies_start),
                                None => self.serve(slot, session, timeout_ms, frame),
                            }
                        }
                        Ok(Some(_)) | Err(_) => self.close_connection(slot),
                    }
                }
                Phase::Ignored | Phase::Closing | Phase::Closed => return input.clear(),
            }
        }
    }

    /// Reads a request's header, and refuses the request or passes it on.
    fn serve(&mut self, slot: ConnectionSlot, session: SessionId, timeout_ms: i32, mut body: Bytes) {
        let xid = body.get_i32();
        let op = OpCode::from(body.get_i32());
        self.statistics.count(op);
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.stats.received += 1;
        }
        if op == OpCode::Auth {
            return self.serve_auth(slot, xid, body);
        }
        // ClickHouse Keeper has no SASL. There, it counts as an unsupported operation below.
        if op == OpCode::Sasl && !self.options.version.is_keeper() {
            return self.serve_sasl(slot, xid, body);
        }
        if !self.is_authenticated(slot) {
            self.refuse(slot, xid, op, NO_ZXID, ErrorCode::SessionClosedRequireSaslAuth);
            return self.close_connection(slot);
        }
        // In current ClickHouse Keeper, reads on a follower do not keep a session alive, because
        // the leader never hears of them. `Keeper26` behaves so even as a leader or single server.
        let is_keeper_read = self.options.version == Version::Keeper26 && op != OpCode::Ping && !is_write_or_sync(op);
        if !is_keeper_read {
            self.extend_session(session, timeout_ms);
        }
        if !self.options.supports(op) {
            if self.options.version.is_keeper() {
                return self.close_connection(slot);
            }
            return self.refuse_unknown(slot, xid, op);
        }
        if self.is_read_only() && is_write_or_sync(op) {
            return self.refuse(slot, xid, op, self.zxid, ErrorCode::NotReadOnly);
        }
        if self.is_in_ensemble() {
            self.forward_or_serve_in_order(slot, session, xid, op, body);
        } else {
            self.serve_standalone(slot, session, xid, op, body);
        }
    }

    /// Carries out a request. An injected fault may expire the session just before or after it.
    fn serve_standalone(&mut self, slot: ConnectionSlot, session: SessionId, xid: i32, op: OpCode, body: Bytes) {
        // Faults match a `quorum_sync` as a `sync`. It is still counted and applied as a multi.
        let op = if op == OpCode::Multi && is_quorum_sync(Decoder::new(body.clone())) { OpCode::Sync } else { op };
        if self.faults.take_expiry_before(op) {
            return self.expire_after_replies(slot, session);
        }
        self.dispatch(slot, session, xid, op, body);
        if self.faults.take_expiry_after(op) {
            self.expire_after_replies(slot, session);
        }
    }

    /// Expires a session now, and closes its connection once the queued replies are sent.
    fn expire_after_replies(&mut self, slot: ConnectionSlot, session: SessionId) {
        self.close_connection(slot);
        self.expire(session);
    }

    /// Refuses an unknown operation, and discards the unsent replies to earlier requests.
    ///
    /// A real server sends this refusal ahead of pending replies and then disconnects, so those
    /// replies are lost. Here, `take_input` disconnects when it sees `has_sent_unknown_op`.
    fn refuse_unknown(&mut self, slot: ConnectionSlot, xid: i32, op: OpCode) {
        if let Some(connection) = self.connections.get_mut(slot) {
            // A second unknown operation must not erase the reply to the first.
            if !connection.has_sent_unknown_op {
                connection.out.clear();
            }
            connection.has_sent_unknown_op = true;
        }
        self.refuse(slot, xid, op, UNKNOWN_ZXID, ErrorCode::Unimplemented);
    }

    /// Carries out the request that was sent right after an unknown operation, and closes the
    /// connection without answering it. Real servers do the same; since 3.6, they even carry out
    /// several more requests.
    fn serve_one_more_and_close(
        &mut self,
        slot: ConnectionSlot,
        session: SessionId,
        timeout_ms: i32,
        input: &mut BytesMut,
    ) {
        let frame = match split_frame(input, self.options.jute_max_buffer) {
            Ok(Some(frame)) if frame.len() >= HEADER_BYTES => frame,
            _ => return self.close_connection(slot),
        };
        // The operation code comes after the 4-byte xid.
        let op = OpCode::from((&frame[4..]).get_i32());
        let output_len_before = self.connections.get(slot).map_or(0, |connection| connection.out.len());
        self.serve(slot, session, timeout_ms, frame);
        // Discards the reply, unless it refuses another unknown operation.
        if self.options.supports(op)
            && let Some(connection) = self.connections.get_mut(slot)
        {
            connection.out.truncate(output_len_before);
        }
        self.close_connection(slot);
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::record::RequestHeader;

    use super::*;
    use crate::server::testing::{Harness, frame};

    #[test]
    fn requests_after_the_end_of_a_session_are_dropped() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        let close = frame(|out| out.put(&RequestHeader { xid: 1, op: OpCode::CloseSession }));
        let ping = frame(|out| out.put(&RequestHeader { xid: -2, op: OpCode::Ping }));

        harness.input(connection, &[&close[..], &ping].concat());

        assert_eq!(harness.frames(connection).len(), 1);
        assert!(harness.wants_close(connection));
        assert_eq!(harness.server.sessions().len(), 0);
    }

    #[test]
    fn an_unknown_operation_is_answered_and_closes_the_connection() {
        // `DeleteContainer` is internal to real servers, and this server does not imitate it.
        for op in [OpCode::Notification, OpCode::Error, OpCode::Unknown(99), OpCode::DeleteContainer] {
            let mut harness = Harness::new();
            let connection = harness.connect();

            let reply = harness.call_without_body(connection, op);

            assert_eq!(reply.header.zxid, Zxid(-1), "{op}");
            assert_eq!(reply.header.err, ErrorCode::Unimplemented, "{op}");
            assert!(harness.wants_close(connection));
            assert_eq!(harness.server.sessions().len(), 1, "the session stays");
        }
    }

    #[test]
    fn an_unknown_operation_loses_pending_replies_and_one_later_request_is_applied() {
        let mut harness = Harness::with(|options| options.version = Version::V3_4);
        let connection = harness.connect();
        let nodes = [
            (OpCode::Create, "/before"),
            (OpCode::Create2, "/unknown"),
            (OpCode::Create, "/behind"),
            (OpCode::Create, "/late"),
        ];

        // Only xid 2 is answered: the `create2`, which 3.4 does not support.
        assert_eq!(harness.pipeline_creates(connection, &nodes), [2]);

        assert!(harness.wants_close(connection));
        let exists = ["/before", "/unknown", "/behind", "/late"].map(|path| harness.server.node(path).is_some());
        assert_eq!(exists, [true, false, true, false]);
    }
}
