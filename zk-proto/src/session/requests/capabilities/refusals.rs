//! Learns from replies which operations the server supports.
//!
//! The handshake does not reveal the server's version, so the session finds out by trying. A
//! request that the server may not support is a *trial*.
//!
//! For example, ZooKeeper 3.4 answers the first `create2` with `Unimplemented`, and closes the
//! connection. The session records `create2` as unsupported, reconnects, and resends the request as
//! a plain `create`. A refused request without such a fallback fails.
//!
//! A connection (`Ready`) records two things:
//!
//! * `gate`: which operations are still trials. It keeps writes from being in flight with those.
//! * `unsupported`: which operations the send queue must rewrite or fail.
//!
//! A request's `required_op` is the operation in it that needs the newest server.

use bytes::Bytes;

use super::OpSet;
use crate::{
    Zxid,
    code::{ErrorCode, OpCode},
    record::ReplyHeader,
    session::{
        Session,
        error::{DisconnectReason, Violation},
        link::phase::{Phase, Ready},
        requests::entry::{Entry, Internal, Owner},
    },
};

/// The ways in which a server says that it does not support a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Refusal {
    /// The server is too old for the operation, and will close the connection.
    UnknownOp,
    /// The server is probably too old for one of the operations in a multi.
    UndecodableMulti,
    /// The server uses `WatchManagerOptimized`, which has no persistent watches.
    PersistentWatch,
}

impl Refusal {
    fn in_reply(header: &ReplyHeader, op: OpCode, is_trial: bool) -> Option<Self> {
        if refuses_unknown_op(header) {
            return Some(Self::UnknownOp);
        }
        if header.err != ErrorCode::MarshallingError {
            return None;
        }
        match op {
            OpCode::Multi if is_trial => Some(Self::UndecodableMulti),
            OpCode::AddWatch | OpCode::SetWatches2 => Some(Self::PersistentWatch),
            _ => None,
        }
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Handles an error reply, or any reply to a trial. `zxid_before` is the last zxid before it.
    pub(in crate::session::requests) fn handle_possible_refusal(
        &mut self,
        entry: Entry<T>,
        header: &ReplyHeader,
        zxid_before: Zxid,
        body: Bytes,
    ) -> Result<(), Violation> {
        let Phase::Ready(ready) = &mut self.phase else { return Ok(()) };
        if restores_watches(&entry) && header.err == ErrorCode::ThrottledOp {
            // The server knows the operation, and is only overloaded. Discard this request, and
            // send its watches again after a back-off.
            ready.gate.mark_supported(entry.required_op, &ready.in_flight);
            self.send_queue.release_kept_frame(&entry);
            self.handle_throttled_set_watches(&entry);
            return Ok(());
        }

        let is_trial = ready.gate.is_trial(&entry);
        let Some(refusal) = Refusal::in_reply(header, entry.op, is_trial) else {
            // A server that demands SASL rejects any request, which proves nothing.
            if is_trial && header.err != ErrorCode::SessionClosedRequireSaslAuth {
                ready.gate.mark_supported(entry.required_op, &ready.in_flight);
            }
            return self.complete(entry, header, zxid_before, body);
        };
        update_capabilities(ready, &entry, refusal);
        self.resend_or_fail(entry, refusal, header, zxid_before, body)
    }

    /// Resends a caller's refused request if it has a fallback, and fails any other request.
    fn resend_or_fail(
        &mut self,
        mut entry: Entry<T>,
        refusal: Refusal,
        header: &ReplyHeader,
        zxid_before: Zxid,
        body: Bytes,
    ) -> Result<(), Violation> {
        // The only fallback is `create` for `create2`, alone or within a multi. The send queue
        // makes that change, and fails a multi that has another unsupported operation.
        let has_fallback = match refusal {
            Refusal::UnknownOp => entry.op == OpCode::Create2,
            Refusal::UndecodableMulti => true,
            Refusal::PersistentWatch => false,
        };
        // A resend needs the encoded request, which not every entry keeps.
        let can_resend = entry.keeps_frame() && matches!(entry.owner, Owner::Caller { .. });
        let result = if can_resend && has_fallback {
            entry.sent = None;
            self.send_queue.put_back(entry);
            Ok(())
        } else {
            // The server's `MarshallingError` would not tell the caller that a feature is missing.
            let err = if refusal == Refusal::PersistentWatch { ErrorCode::Unimplemented } else { header.err };
            self.complete(entry, &ReplyHeader { err, ..*header }, zxid_before, body)
        };
        if refusal == Refusal::UnknownOp {
            self.reconnect_after_refusal();
        }
        result
    }

    /// Reconnects at once, because the server closes the connection after an unknown operation.
    /// Until then, the server may answer later requests, but those replies do not say whether they
    /// were applied.
    pub(in crate::session::requests) fn reconnect_after_refusal(&mut self) {
        if let Some((_, server)) = self.phase.link() {
            let server = server.clone();
            // The server is healthy, so do not move on to the next one.
            self.rotation.override_next(&server);
        }
        self.drop_link(DisconnectReason::Left);
    }
}

fn restores_watches<T>(entry: &Entry<T>) -> bool {
    matches!(
        entry.owner,
        Owner::Session(Internal::SetWatches { .. } | Internal::SetMissingWatch { .. } | Internal::SetTrackerWatch(_))
    )
}

fn update_capabilities<T>(ready: &mut Ready<T>, entry: &Entry<T>, refusal: Refusal) {
    match refusal {
        Refusal::UnknownOp => ready.note_unsupported(entry.op),
        Refusal::UndecodableMulti => {
            // The reply does not say which operation the server could not decode.
            ready.unsupported = ready.unsupported.union(super::guess_unsupported(entry.required_op));
            ready.gate.mark_unsupported(ready.unsupported);
        }
        Refusal::PersistentWatch => {
            // The server knows the operation, so its version is new enough and the trial is over.
            ready.gate.mark_supported(entry.required_op, &ready.in_flight);
            // Its watch manager still rejects persistent watches, so stop sending them.
            ready.unsupported = ready.unsupported.union(OpSet::PERSISTENT_WATCHES);
        }
    }
}

/// The zxid -1 tells this refusal from an ordinary `Unimplemented` error.
pub(in crate::session::requests) fn refuses_unknown_op(header: &ReplyHeader) -> bool {
    header.err == ErrorCode::Unimplemented && header.zxid == Zxid(-1)
}
