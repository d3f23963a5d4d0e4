//! Handles the reply to a *bundle*, a `multiRead` into which the session has combined reads.
//! Each read keeps its own entry in `in_flight`, and the entries of a bundle are adjacent.
//!
//! If the reply is malformed, or has an error that bundling may have caused, the session resends
//! the reads one by one. But if a later request is already in flight, the reads fail instead,
//! because resending would run them after that request.

use alloc::vec::Vec;

use bytes::Bytes;

use super::results::{BundleResults, ReadResult};
use crate::{
    Zxid,
    code::{ErrorCode, OpCode},
    record::ReplyHeader,
    session::{
        Session,
        error::{RequestError, Violation},
        link::phase::Phase,
        requests::{
            capabilities::refusals::refuses_unknown_op,
            entry::{Entry, Owner},
        },
    },
    wire::Jute,
};

impl<T, W: Clone> Session<T, W> {
    /// Passes each read of a bundle its part of the reply. `first` was already removed from the
    /// requests in flight, the others were not. `zxid_before` is the last zxid before the reply.
    pub(in crate::session::requests) fn handle_bundle_reply(
        &mut self,
        first: Entry<T>,
        header: &ReplyHeader,
        zxid_before: Zxid,
        reply: Bytes,
    ) -> Result<(), Violation> {
        let Phase::Ready(ready) = &mut self.phase else { return Ok(()) };
        if refuses_unknown_op(header) {
            ready.note_unsupported(OpCode::MultiRead);
            // The server closes the connection after an unknown operation. Only `first` needs
            // requeuing: the others are still in flight, so the disconnect requeues them.
            self.requeue_singly(first, 0);
            self.reconnect_after_refusal();
            return Ok(());
        }

        // A server may not support `multiRead`, so its first bundle is a *trial*: `gate` holds back
        // later requests until the reply.
        let is_trial = ready.gate.is_trial(&first);
        if is_trial && header.err == ErrorCode::Ok {
            ready.gate.mark_supported(first.required_op, &ready.in_flight);
        }
        if may_be_caused_by_bundling(header.err) {
            if is_trial {
                // No bundle has worked on this link, so send no more.
                ready.is_bundling_enabled = false;
            }
            // The bundle's size may be the cause, so this makes the next ones smaller.
            self.bundling.note_lost_bundle();
            let remaining_count = usize::from(first.requests_in_frame) - 1;
            // Always true for a trial, because later requests wait for its reply.
            if self.can_resend_in_order(remaining_count) {
                self.requeue_singly(first, remaining_count);
                return Ok(());
            }
            // It is too late to resend, so each read fails with `header.err`.
        }
        self.complete_bundled_reads(first, header, zxid_before, reply)
    }

    fn complete_bundled_reads(
        &mut self,
        first: Entry<T>,
        header: &ReplyHeader,
        zxid_before: Zxid,
        reply: Bytes,
    ) -> Result<(), Violation> {
        let mut remaining_count = usize::from(first.requests_in_frame) - 1;
        let mut results = BundleResults::new(header.err, reply, 1 + remaining_count);
        let mut read = first;
        loop {
            // Identical reads share a result, so the index can differ from the read's position.
            let result = results.get(read.result_index.into(), read.op);
            let is_malformed = result.is_none();
            if is_malformed {
                let Phase::Ready(ready) = &mut self.phase else { break };
                ready.is_bundling_enabled = false;
                if self.can_resend_in_order(remaining_count) {
                    self.requeue_singly(read, remaining_count);
                    break;
                }
                // Too late to resend. The later results fail too, because their start is unknown.
                results.discard_unparsed();
            }
            self.complete_bundled_read(read, result, header, zxid_before)?;

            if remaining_count == 0 {
                break;
            }
            let Phase::Ready(ready) = &mut self.phase else { break };
            let Some(next) = ready.in_flight.pop_front() else { break };
            read = next;
            remaining_count -= 1;
        }
        Ok(())
    }

    #[inline(always)]
    fn complete_bundled_read(
        &mut self,
        mut read: Entry<T>,
        result: Option<ReadResult>,
        header: &ReplyHeader,
        zxid_before: Zxid,
    ) -> Result<(), Violation> {
        // A malformed result (`None`) becomes an empty body, so the caller gets a decode error.
        let (err, body) = result.unwrap_or((ErrorCode::Ok, Bytes::new()));
        let bytes = ReplyHeader::MIN_BYTES + body.len();
        // `receive_frame_bytes` limits each read's result, not the bundle's whole reply.
        if bytes > self.config.limits.receive_frame_bytes {
            // The caller gets an error now, and `complete` only does the bookkeeping.
            self.report_too_large(read.detach_caller(), bytes);
        }
        self.complete(read, &ReplyHeader { err, ..*header }, zxid_before, body)
    }

    /// Returns whether only the bundle's remaining reads are in flight.
    fn can_resend_in_order(&self, remaining_count: usize) -> bool {
        matches!(&self.phase, Phase::Ready(ready) if ready.in_flight.len() == remaining_count)
    }

    /// Puts a read and the next `remaining_count` reads in flight back into the send queue, to be
    /// sent one by one in their original order.
    #[cold]
    fn requeue_singly(&mut self, first: Entry<T>, remaining_count: usize) {
        let mut reads = Vec::with_capacity(1 + remaining_count);
        reads.push(first);
        if let Phase::Ready(ready) = &mut self.phase {
            let remaining_count = remaining_count.min(ready.in_flight.len());
            reads.extend(ready.in_flight.drain(..remaining_count));
            // The reads are no longer in flight, so `gate` must not wait for them.
            ready.gate.forget_answered(ready.oldest());
        }
        for mut read in reads.into_iter().rev() {
            if matches!(read.owner, Owner::Caller { .. }) {
                read.never_bundle = true;
                self.send_queue.put_back(read);
            } else {
                // The caller no longer waits for it.
                self.fail_entry(read, RequestError::Lost);
            }
        }
    }
}

/// Returns false for `Ok`, and for the errors that each read would also get on its own.
fn may_be_caused_by_bundling(error: ErrorCode) -> bool {
    !matches!(
        error,
        ErrorCode::Ok
            | ErrorCode::ThrottledOp
            | ErrorCode::SessionExpired
            | ErrorCode::SessionMoved
            | ErrorCode::SessionClosedRequireSaslAuth
    )
}
