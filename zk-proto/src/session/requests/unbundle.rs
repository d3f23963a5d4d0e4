//! Splits the reply to a *bundle*, a `multiRead` into which the session has combined several reads.
//!
//! If the reply is an unexpected error or malformed, the session resends the reads one by one. It
//! does so only if no later request is in flight, because the reads must not see the effect of one.
//! Otherwise they fail.
//!
//! The first bundle for a server is a *trial*, because the server may not support `multiRead`. The
//! session holds back later requests until the reply (`gate`), so a trial can always be resent.

use alloc::vec::Vec;

use bytes::{Buf, Bytes};

use super::{
    entry::{Entry, Owner},
    refusals::refuses_unknown_op,
};
use crate::{
    Zxid,
    code::{ErrorCode, OpCode},
    record::{MultiHeader, ReplyHeader, Stat},
    session::{
        Session,
        error::{RequestError, Violation},
        link::phase::Phase,
    },
    wire::Jute,
};

/// The result of a read, in the form of a reply to a single one.
type ReadResult = (ErrorCode, Bytes);

impl<T, W: Clone> Session<T, W> {
    /// Passes each read of a bundle its part of the reply. `first` was already removed from the
    /// requests in flight, the others were not. `zxid_before` is the last zxid that the session had
    /// seen before this reply.
    pub(super) fn handle_bundle_reply(
        &mut self,
        first: Entry<T>,
        header: &ReplyHeader,
        zxid_before: Zxid,
        reply: Bytes,
    ) -> Result<(), Violation> {
        let Phase::Ready(ready) = &mut self.phase else { return Ok(()) };
        let later_reads = usize::from(first.requests_in_frame) - 1;
        let is_trial = ready.gate.is_trial(&first);
        let is_last_in_flight = ready.in_flight.len() == later_reads;
        if refuses_unknown_op(header) {
            ready.note_unsupported(OpCode::MultiRead);
            self.requeue_singly(first, 0);
            // The others are still in flight, and are sent again on the next link.
            self.reconnect_after_refusal();
            return Ok(());
        }
        match header.err {
            ErrorCode::Ok => {
                if is_trial {
                    ready.gate.mark_supported(first.required_op, &ready.in_flight);
                }
            }
            // Each read would get this error on its own.
            ErrorCode::ThrottledOp
            | ErrorCode::SessionExpired
            | ErrorCode::SessionMoved
            | ErrorCode::SessionClosedRequireSaslAuth => {}
            // An unexpected error. After a failed trial, this connection sends no more bundles.
            _ => {
                if is_trial {
                    ready.bundles_reads = false;
                }
                self.bundling.note_lost_bundle();
                if is_last_in_flight {
                    self.requeue_singly(first, later_reads);
                    return Ok(());
                }
            }
        }
        self.complete_bundled_reads(first, header, zxid_before, reply)
    }

    /// Completes each read of the bundle with its result, or with the error in `header`.
    fn complete_bundled_reads(
        &mut self,
        first: Entry<T>,
        header: &ReplyHeader,
        zxid_before: Zxid,
        mut reply: Bytes,
    ) -> Result<(), Violation> {
        let mut later_reads = usize::from(first.requests_in_frame) - 1;
        let mut results = Vec::with_capacity(1 + later_reads);
        let mut read = first;
        loop {
            let result = match header.err {
                ErrorCode::Ok => result_of(&read, &mut results, &mut reply),
                err => Some((err, Bytes::new())),
            };
            let is_malformed = result.is_none();
            if is_malformed {
                let Phase::Ready(ready) = &mut self.phase else { break };
                ready.bundles_reads = false;
                let is_last_in_flight = ready.in_flight.len() == later_reads;
                if is_last_in_flight {
                    self.requeue_singly(read, later_reads);
                    break;
                }
                reply.clear();
            }
            // Without a result, the read gets an empty body, which its caller fails to decode.
            let (err, body) = result.unwrap_or((ErrorCode::Ok, Bytes::new()));
            let bytes = ReplyHeader::MIN_BYTES + body.len();
            if bytes > self.config.limits.receive_frame_bytes {
                // The caller gets an error now, and `complete` only does the bookkeeping.
                let abandoned = read.abandon();
                self.report_too_large(abandoned, bytes);
            }
            self.complete(read, &ReplyHeader { err, ..*header }, zxid_before, body)?;

            if later_reads == 0 {
                break;
            }
            // After a protocol error, the link and the requests in flight are gone.
            let Phase::Ready(ready) = &mut self.phase else { break };
            let Some(next) = ready.in_flight.pop_front() else { break };
            read = next;
            later_reads -= 1;
        }
        Ok(())
    }

    /// Puts a read and the next `later_reads` requests in flight back into the send queue, to be
    /// sent one by one.
    #[cold]
    fn requeue_singly(&mut self, first: Entry<T>, later_reads: usize) {
        let mut reads = Vec::with_capacity(1 + later_reads);
        reads.push(first);
        if let Phase::Ready(ready) = &mut self.phase {
            let later_reads = later_reads.min(ready.in_flight.len());
            reads.extend(ready.in_flight.drain(..later_reads));
            // The gate may still count the reads as in flight.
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

/// Returns the result of a read. Identical reads in a bundle share one result, whose index is
/// `read.result_index`. `results` holds those that were already taken from `reply`.
#[inline(always)]
fn result_of<T>(read: &Entry<T>, results: &mut Vec<ReadResult>, reply: &mut Bytes) -> Option<ReadResult> {
    let result_index = usize::from(read.result_index);
    if results.len() <= result_index {
        results.push(take_result(reply, read.op)?);
    }
    results.get(result_index).cloned()
}

/// Takes the next result from the reply to a `multiRead`. Returns `None` when there is none.
#[inline(always)]
fn take_result(reply: &mut Bytes, expected_op: OpCode) -> Option<ReadResult> {
    const HEAD_BYTES: usize = MultiHeader::MIN_BYTES;
    // A result begins with a `MultiHeader`: the operation (4 bytes), `done` (1) and the error (4).
    let op = OpCode::from(int_at(reply, 0)?);
    let err = ErrorCode::from(int_at(reply, 5)?);
    let is_done = reply[4] != 0;
    if is_done {
        return None;
    }
    let end = match op {
        OpCode::Error => {
            let err = ErrorCode::from(int_at(reply, HEAD_BYTES).filter(|code| *code != 0)?);
            reply.advance(HEAD_BYTES + 4);
            return Some((err, Bytes::new()));
        }
        _ if op != expected_op => return None,
        // ClickHouse Keeper writes a failed read as its own operation, the error, and no body.
        _ if err != ErrorCode::Ok => HEAD_BYTES,
        OpCode::GetData => buffer_end(reply, HEAD_BYTES)?.checked_add(Stat::MIN_BYTES)?,
        _ => child_list_end(reply, HEAD_BYTES)?,
    };
    if end > reply.len() {
        return None;
    }
    reply.advance(HEAD_BYTES);
    Some((err, reply.split_to(end - HEAD_BYTES)))
}

/// Returns where a child list ends that begins at `start`: a count, and that many names.
#[inline]
fn child_list_end(reply: &[u8], start: usize) -> Option<usize> {
    let count = int_at(reply, start)?;
    let mut end = start + 4;
    for _ in 0..count {
        end = buffer_end(reply, end)?;
    }
    Some(end)
}

/// Returns where a buffer or string ends that begins at `start`.
fn buffer_end(reply: &[u8], start: usize) -> Option<usize> {
    const NULL_LENGTH: i32 = -1;
    let len = match int_at(reply, start)? {
        NULL_LENGTH => 0,
        len => usize::try_from(len).ok()?,
    };
    start.checked_add(4)?.checked_add(len)
}

#[inline(always)]
fn int_at(reply: &[u8], at: usize) -> Option<i32> {
    reply.get(at..)?.first_chunk().copied().map(i32::from_be_bytes)
}
