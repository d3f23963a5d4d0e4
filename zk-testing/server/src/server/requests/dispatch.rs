//! Routes each supported request to its handler: reads, writes, watch operations, pings and the
//! close of a session.

use bytes::Bytes;
use zk_proto::{
    SessionId,
    code::{ErrorCode, OpCode},
    record::{AddWatchRequest, CheckWatchesRequest, SetWatches, SetWatches2},
    wire::Decoder,
};

use super::{
    answer::ReplyBody,
    reads::{ReadOutcome, Reader},
};
use super::{decode, faults::ReplyFault, is_quorum_sync, is_write_or_sync, replies::Reply};
use crate::server::{Server, WatchMode, connections::ConnectionSlot};

const PING_XID: i32 = -2;

impl Server {
    /// Carries out a request, and answers it.
    pub(crate) fn dispatch(&mut self, slot: ConnectionSlot, session: SessionId, xid: i32, op: OpCode, body: Bytes) {
        if self.faults.take_throttling(op) {
            return self.refuse(slot, xid, op, self.zxid, ErrorCode::ThrottledOp);
        }
        // The session may be on a simulated follower that lags behind, and answers with older data.
        if self.try_serve_on_lagging_follower(slot, session, xid, op, &body) {
            return;
        }
        match op {
            OpCode::Ping => self.reply(slot, PING_XID, op, self.zxid, ErrorCode::Ok, &ReplyBody::Empty),
            OpCode::CloseSession => {
                self.end_session(session);
                self.answer_write(slot, xid, op, Ok(ReplyBody::Empty));
            }
            OpCode::SetWatches
            | OpCode::SetWatches2
            | OpCode::AddWatch
            | OpCode::CheckWatches
            | OpCode::RemoveWatches => {
                let outcome = self.execute_watch_request(slot, op, body);
                self.reply_outcome(slot, xid, op, outcome);
            }
            OpCode::Sync if is_quorum_sync(Decoder::new(body.clone())) => {
                self.serve_write_locally(slot, session, xid, op, body);
            }
            // A sync has no transaction, and is answered like a read.
            OpCode::Sync => self.serve_read(slot, session, xid, op, body),
            _ if is_write_or_sync(op) => self.serve_write_locally(slot, session, xid, op, body),
            _ => self.serve_read(slot, session, xid, op, body),
        }
    }

    fn execute_watch_request(
        &mut self,
        slot: ConnectionSlot,
        op: OpCode,
        body: Bytes,
    ) -> Result<ReplyBody<'static>, ErrorCode> {
        match op {
            OpCode::SetWatches => self.set_watches(slot, &to_set_watches2(decode(body)?))?,
            OpCode::SetWatches2 => self.set_watches(slot, &decode::<SetWatches2>(body)?)?,
            OpCode::CheckWatches => self.check_watches(slot, &decode::<CheckWatchesRequest>(body)?)?,
            // This request has the same fields as `checkWatches`.
            OpCode::RemoveWatches => self.remove_watches(slot, &decode::<CheckWatchesRequest>(body)?)?,
            OpCode::AddWatch => {
                self.add_watch(slot, &decode::<AddWatchRequest>(body)?)?;
                // The body of a successful reply is an error record with the code `Ok`.
                return Ok(ReplyBody::Error(ErrorCode::Ok));
            }
            _ => return Err(ErrorCode::Unimplemented),
        }
        Ok(ReplyBody::Empty)
    }

    /// Applies and answers a write without asking a leader.
    fn serve_write_locally(&mut self, slot: ConnectionSlot, session: SessionId, xid: i32, op: OpCode, body: Bytes) {
        let identities = self.connections.get(slot).map(|connection| connection.identities.clone());
        // The only sync that gets here is a `quorum_sync`.
        let sent_op = if op == OpCode::Sync { OpCode::Multi } else { op };
        let txn = self.txn_for_write(session, &identities.unwrap_or_default(), sent_op, body);
        let outcome = txn.and_then(|txn| self.apply_txn(txn));
        self.answer_write(slot, xid, op, outcome);
    }

    fn serve_read(&mut self, slot: ConnectionSlot, session: SessionId, xid: i32, op: OpCode, body: Bytes) {
        let Some(connection) = self.connections.get(slot) else { return };
        let mut reader = Reader {
            tree: &self.tree,
            options: &self.options,
            session: self.sessions.get(session),
            identities: &connection.identities,
            shuffle: &mut self.shuffle,
        };
        // `read` returns `None` only for an operation that is not a read.
        let Some(ReadOutcome { err, answer, watch }) = reader.read(op, body) else { return };
        if let Some((list, path)) = watch {
            self.watches.add(list, &path, slot, WatchMode::OneShot);
        }
        // `Reader` returns this error only when a `multiRead` exceeds the output limit.
        if err == ErrorCode::SystemError {
            return self.drop_connection(slot);
        }
        // The rest duplicates `Server::reply`, which needs `&mut self` while `answer` borrows the
        // tree. ClickHouse Keeper disconnects instead of answering a malformed request.
        if err == ErrorCode::MarshallingError && self.options.version.is_keeper() {
            return self.close_connection(slot);
        }
        let zxid = self.zxid;
        let reply = Reply { xid, op, zxid, err, answer: &answer };
        // A test may have asked to drop this reply, or to close the connection instead.
        match self.faults.take_for_reply(op) {
            None => {
                let time_ms = self.now.as_nanos() / 1_000_000;
                reply.send(slot, time_ms, self.options.output_limit_bytes, &mut self.connections);
                self.statistics.sent += 1;
            }
            Some(ReplyFault::Swallow) => {}
            Some(ReplyFault::Cut) => self.close_connection(slot),
        }
    }
}

/// Returns the newer form of the request, without persistent watches.
fn to_set_watches2(request: SetWatches) -> SetWatches2 {
    let SetWatches { relative_zxid, data_watches, exist_watches, child_watches } = request;
    SetWatches2 {
        relative_zxid,
        data_watches,
        exist_watches,
        child_watches,
        persistent_watches: Some(Vec::new()),
        persistent_recursive_watches: Some(Vec::new()),
    }
}
