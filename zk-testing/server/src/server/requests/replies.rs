//! Queues replies on their connections, unless an injected fault or a quirk of the imitated version
//! suppresses them.

use zk_proto::{
    Zxid,
    code::{ErrorCode, OpCode},
};

use super::answer::{ReplyBody, encode_header};
use super::faults::ReplyFault;
use crate::server::{
    Connections, Server,
    connections::{AnsweredRequest, ConnectionSlot},
};

pub(super) struct Reply<'a> {
    pub(super) xid: i32,
    pub(super) op: OpCode,
    pub(super) zxid: Zxid,
    pub(super) err: ErrorCode,
    /// What follows the header.
    pub(super) answer: &'a ReplyBody<'a>,
}

impl Reply<'_> {
    /// Queues the reply. If more than `limit` bytes are then unsent, the connection is dropped.
    pub(super) fn send(self, slot: ConnectionSlot, time_ms: u64, limit: usize, connections: &mut Connections) {
        connections.send(slot, limit, |out| {
            encode_header(out, self.xid, self.zxid, self.err);
            self.answer.encode(out);
        });
        if let Some(connection) = connections.get_mut(slot) {
            connection.stats.last = Some(AnsweredRequest { op: self.op, xid: self.xid, zxid: self.zxid, time_ms });
        }
    }
}

impl Server {
    /// Answers a write after its transaction. ClickHouse Keeper does not answer `closeSession`.
    pub(crate) fn answer_write(
        &mut self,
        slot: ConnectionSlot,
        xid: i32,
        op: OpCode,
        outcome: Result<ReplyBody<'_>, ErrorCode>,
    ) {
        match op {
            // ZooKeeper 3.8 and older never answer a successful `check` outside a multi. 3.9 does
            // not get here, because it refuses such a request as unimplemented.
            OpCode::Check if outcome.is_ok() && !self.options.version.is_keeper() => {}
            OpCode::CloseSession => {
                if !self.options.version.is_keeper() {
                    self.reply_outcome(slot, xid, op, outcome);
                }
                self.close_connection(slot);
            }
            _ => self.reply_outcome(slot, xid, op, outcome),
        }
    }

    pub(super) fn reply_outcome(
        &mut self,
        slot: ConnectionSlot,
        xid: i32,
        op: OpCode,
        outcome: Result<ReplyBody<'_>, ErrorCode>,
    ) {
        match outcome {
            Ok(answer) => self.reply(slot, xid, op, self.zxid, ErrorCode::Ok, &answer),
            Err(err) => self.reply(slot, xid, op, self.zxid, err, &ReplyBody::Empty),
        }
    }

    /// Sends a reply, unless a test has asked to drop it or to close the connection instead. Keeper
    /// also closes the connection in place of answering a malformed request.
    pub(super) fn reply(
        &mut self,
        slot: ConnectionSlot,
        xid: i32,
        op: OpCode,
        zxid: Zxid,
        err: ErrorCode,
        answer: &ReplyBody<'_>,
    ) {
        if self.options.version.is_keeper() && err == ErrorCode::MarshallingError {
            return self.close_connection(slot);
        }
        match self.faults.take_for_reply(op) {
            None => self.send_reply(slot, Reply { xid, op, zxid, err, answer }),
            Some(ReplyFault::Swallow) => {}
            Some(ReplyFault::Cut) => self.close_connection(slot),
        }
    }

    /// Answers a request that is not carried out. Injected reply faults do not apply to it.
    pub(crate) fn refuse(&mut self, slot: ConnectionSlot, xid: i32, op: OpCode, zxid: Zxid, err: ErrorCode) {
        self.send_reply(slot, Reply { xid, op, zxid, err, answer: &ReplyBody::Empty });
    }

    fn send_reply(&mut self, slot: ConnectionSlot, reply: Reply<'_>) {
        reply.send(slot, self.now_ms(), self.options.output_limit_bytes, &mut self.connections);
        self.statistics.sent += 1;
    }
}
