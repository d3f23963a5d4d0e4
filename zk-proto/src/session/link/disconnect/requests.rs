//! Decides which requests survive a lost connection.
//!
//! The server may or may not have applied a request that was in flight. So the request fails with
//! `Lost`, unless its caller allows a resend (`Entry::resend`) or it cannot have changed any data.
//!
//! A request that was in flight during many disconnects probably causes them, and fails with
//! `LostRepeatedly`. A read is spared if the link never replied: it may have been broken all along.

use alloc::{sync::Arc, vec::Vec};

use crate::session::{
    Session,
    error::RequestError,
    frames::xid,
    link::phase::Ready,
    requests::{
        capabilities::OpSet,
        entry::{Entry, Owner, RequestId, WriteKind},
    },
};

impl<T, W: Clone> Session<T, W> {
    /// Requeues the requests in flight that are safe to resend, and fails the others. Also fails
    /// the queued requests that concern only this link, or may depend on a lost write.
    pub(super) fn requeue_or_fail_requests(&mut self, ready: Ready<T>) {
        let Ready { refused_ops, has_replied: has_link_replied, .. } = ready;
        let is_resent = |entry: &Entry<T>| should_resend(entry, refused_ops, has_link_replied);
        let (mut to_resend, lost): (Vec<_>, Vec<_>) = ready.in_flight.into_iter().partition(is_resent);
        // Without `resend`, only requests that changed no data are resent, so treat them as unsent.
        to_resend.iter_mut().filter(|entry| !entry.resend).for_each(|entry| entry.sent = None);

        let first_to_fail = self.first_write_to_fail(&lost);
        let failed_in_queue = self.send_queue.remove_where(|entry| must_fail(entry, first_to_fail));

        // Each request returns to its original position, and keeps its time limit.
        to_resend.into_iter().rev().for_each(|entry| self.send_queue.put_back(entry));
        for entry in lost.into_iter().chain(failed_in_queue) {
            let error = entry.lost_repeatedly_error(has_link_replied).unwrap_or(RequestError::Lost);
            self.fail_entry(entry, error);
        }
    }

    /// Returns the id from which queued writes fail, because they may depend on a `lost` write.
    ///
    /// The program may pipeline `create /a` and `create /a/b`, so if one write is lost, the next
    /// must fail. A recipe awaits the writes that it depends on, so its own writes start no such
    /// chain. Failures therefore begin at the program's oldest lost or queued write without
    /// `resend`. From there on, a recipe's writes fail too, because they may need `/a`.
    fn first_write_to_fail(&self, lost: &[Entry<T>]) -> Option<RequestId> {
        if !lost.iter().any(Entry::is_write) {
            return None;
        }
        let mut writes = lost.iter().chain(self.send_queue.iter()).filter(|entry| entry.is_write() && !entry.resend);
        writes.find(|entry| entry.write_kind == WriteKind::Program).map(|entry| entry.id)
    }

    /// Shrinks later *bundles* (batched reads) or `setWatches` frames if one was in flight on the
    /// lost link: its size may have caused the disconnect.
    pub(super) fn shrink_combined_requests(&mut self, ready: &mut Ready<T>) {
        /// Frames up to this size are not shrunk: any usable `jute.maxbuffer` admits them.
        const SMALL_FRAME_BYTES: usize = 2 << 10;
        // This also marks the reads to be resent one by one.
        let had_bundle = ready.dissolve_bundles();
        if had_bundle {
            self.bundling.note_lost_bundle();
        }
        // The server works in order, so the oldest unanswered frame is the suspect.
        let set_watches = ready.in_flight.front().filter(|oldest| oldest.xid == xid::SET_WATCHES);
        if let Some(frame) = set_watches.filter(|frame| frame.bytes() > SMALL_FRAME_BYTES) {
            let chunk_bytes = &mut Arc::make_mut(&mut self.config).limits.watch_chunk_bytes;
            *chunk_bytes = (*chunk_bytes).min(frame.bytes() / 2);
        }
    }
}

/// Returns whether to resend a request that was in flight on a lost link. `refused_ops` are the
/// operations that a refusal on that link has shown to be unsupported.
fn should_resend<T>(entry: &Entry<T>, refused_ops: OpSet, has_link_replied: bool) -> bool {
    // A request without a caller was abandoned, or made by the session for this link only. A
    // prioritized request has skipped the send queue's order, so it has no position to return to.
    let can_requeue = matches!(entry.owner, Owner::Caller { .. }) && !entry.is_prioritized;
    if !can_requeue {
        return false;
    }
    if entry.lost_repeatedly_error(has_link_replied).is_some() {
        return false;
    }
    if entry.resend {
        return true;
    }
    // A server closes the connection after it refuses an unknown operation. The session hides that
    // disconnect from callers where it safely can: it resends requests with that operation, which
    // cannot have been applied, and those that only set a watch.
    let closed_after_refusal = refused_ops != OpSet::EMPTY;
    let is_harmless = refused_ops.contains(entry.op) || entry.watch().is_some();
    // A resend needs the request's bytes, which are often freed once they are sent.
    closed_after_refusal && is_harmless && entry.keeps_frame()
}

/// Returns whether a queued request fails too.
///
/// An unsent write fails with `Lost` as well. If it were reported as not sent, its caller would
/// resubmit it at once, without the lost write that it may rely on.
fn must_fail<T>(entry: &Entry<T>, first_write_to_fail: Option<RequestId>) -> bool {
    let is_for_lost_link = matches!(entry.owner, Owner::Session(_));
    let follows_lost_write = first_write_to_fail.is_some_and(|first| entry.id >= first);
    is_for_lost_link || (follows_lost_write && entry.is_write() && !entry.resend)
}
