//! Learns from replies which operations the server supports.
//!
//! | reply | the server lacks | the request |
//! |---|---|---|
//! | `Unimplemented` with zxid -1 | the operation | fails, but `create2` is resent as `create` |
//! | `MarshallingError` to a trial `multi` | probably an operation in it | is adapted and resent |
//! | `MarshallingError` to `addWatch` | persistent watches | fails with `Unimplemented` |
//!
//! A *trial* is a request that the server may not support. The [gate](super::gate) holds back other
//! requests until it learns the outcome.

use bytes::Bytes;

use super::{
    capabilities::{self, OpSet},
    entry::{Entry, Internal, Owner},
};
use crate::{
    Zxid,
    code::{ErrorCode, OpCode},
    record::ReplyHeader,
    session::{
        Session,
        error::{DisconnectReason, Violation},
        link::phase::{Phase, Ready, SendState},
    },
    wire::Decoder,
};

enum NextStep {
    Complete,
    ResendAdapted,
}

impl<T, W: Clone> Session<T, W> {
    /// Handles an error reply, or any reply to a trial.
    pub(super) fn handle_possible_refusal(
        &mut self,
        mut entry: Entry<T>,
        header: &ReplyHeader,
        zxid_before: Zxid,
        body: Bytes,
    ) -> Result<(), Violation> {
        let Phase::Ready(ready) = &mut self.phase else { return Ok(()) };
        let restores_watches = matches!(
            entry.owner,
            Owner::Session(Internal::SetWatches { .. } | Internal::SetWatch { .. } | Internal::TrackerWatch(_))
        );
        if restores_watches && header.err == ErrorCode::ThrottledOp {
            // The server is only overloaded. Set the watches again after a back-off.
            ready.gate.mark_supported(entry.required_op, &ready.in_flight);
            self.send_queue.release_kept_frame(&entry);
            self.handle_throttled_replay(&entry);
            return Ok(());
        }

        let can_resend = entry.keeps_frame() && matches!(entry.owner, Owner::Caller { .. });
        let result = match update_capabilities(ready, &entry, header) {
            NextStep::ResendAdapted if can_resend => {
                entry.sent = None;
                self.send_queue.put_back(entry);
                Ok(())
            }
            NextStep::ResendAdapted | NextStep::Complete => {
                let mut header = header.clone();
                if refuses_persistent_watch(entry.op, header.err) {
                    header.err = ErrorCode::Unimplemented;
                }
                self.complete(entry, &header, zxid_before, body)
            }
        };
        if refuses_unknown_op(header) {
            self.reconnect_after_refusal();
        }
        result
    }

    /// Redials the server, which closes the connection after an unknown operation. Until then it
    /// may answer later requests, but those replies do not say whether they were applied.
    pub(super) fn reconnect_after_refusal(&mut self) {
        if let Some((_, server)) = self.phase.link() {
            let server = server.clone();
            self.rotation.override_next(&server);
        }
        self.drop_link(DisconnectReason::Left);
    }

    /// Handles the feature flags of a server that is not ZooKeeper, such as ClickHouse Keeper.
    pub(super) fn handle_feature_reply(&mut self, error: ErrorCode, mut input: Decoder) {
        let flags = if error == ErrorCode::Ok { input.buffer().ok().flatten() } else { None };
        let Phase::Ready(ready) = &mut self.phase else { return };
        ready.unsupported = OpSet::unsupported_by_keeper(&flags.unwrap_or_default());
        ready.send_state = SendState::Running;
        self.drop_unsupported_watches();
    }
}

fn update_capabilities<T>(ready: &mut Ready<T>, entry: &Entry<T>, header: &ReplyHeader) -> NextStep {
    if refuses_unknown_op(header) {
        ready.note_unsupported(entry.op);
        return if entry.op == OpCode::Create2 { NextStep::ResendAdapted } else { NextStep::Complete };
    }
    let is_trial = ready.gate.is_trial(entry);
    if is_trial && entry.op == OpCode::Multi && header.err == ErrorCode::MarshallingError {
        ready.unsupported = ready.unsupported.union(capabilities::guess_unsupported(entry.required_op));
        ready.gate.mark_unsupported(ready.unsupported);
        return NextStep::ResendAdapted;
    }
    // A server that demands SASL refuses any request, which proves nothing about the operation.
    let proves_support = header.err != ErrorCode::SessionClosedRequireSaslAuth;
    if refuses_persistent_watch(entry.op, header.err) {
        // The server's release has the operation; only its watch manager lacks it.
        ready.gate.mark_supported(entry.required_op, &ready.in_flight);
        ready.unsupported = ready.unsupported.union(OpSet::PERSISTENT_WATCHES);
    } else if is_trial && proves_support {
        ready.gate.mark_supported(entry.required_op, &ready.in_flight);
    }
    NextStep::Complete
}

pub(super) fn refuses_unknown_op(header: &ReplyHeader) -> bool {
    header.err == ErrorCode::Unimplemented && header.zxid == Zxid(-1)
}

/// Returns whether the reply comes from a server that keeps its watches in bit sets
/// (`WatchManagerOptimized`). It does not support persistent watches, and answers as if it could
/// not decode the request.
fn refuses_persistent_watch(op: OpCode, error: ErrorCode) -> bool {
    matches!(op, OpCode::AddWatch | OpCode::SetWatches2) && error == ErrorCode::MarshallingError
}
