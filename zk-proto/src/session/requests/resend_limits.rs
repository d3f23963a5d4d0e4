//! Limits how often a request is resent, in case the request itself causes the disconnects.
//!
//! After a disconnect, the session resends the reads that were in flight. Usually that is harmless.
//! But suppose that the network drops large packets, and the program reads a large node. The
//! connection stalls, the session reconnects and resends the read, and the new connection stalls
//! too. Without a limit, the session would never get any other work done. The same happens if the
//! server refuses the size of a request, or runs out of memory for its reply.
//!
//! One such disconnect looks like a server restart. So the session counts each request's *losses*:
//! the connections that were lost while the request was in flight. It escalates with the count:
//!
//! | losses of a read | what the session does |
//! |---|---|
//! | 1 | resends the read together with other requests |
//! | 2 to 5 | resends the read *alone*, with no other request in flight, to isolate the cause |
//! | 6 or more | fails the read with `LostRepeatedly` |
//!
//! The read fails only if the last connection had answered some request, and so was not broken from
//! the start. Otherwise the session resends it after a `sync`, which tests the next connection.
//!
//! # Retried writes
//!
//! A write can cause disconnects too, but the session does not resend it. The write fails, and a
//! recipe may retry it as a new request. So the recipe counts the losses, and *marks* each retry
//! with its count ([`Session::mark_last_request_as_retry`]). For a marked write, `LostRepeatedly`
//! is not final: it tells the recipe to count another loss. If a write is always lost:
//!
//! | attempt | marked with | sent | fails with | the recipe then |
//! |---|---|---|---|---|
//! | 1 | nothing | with other requests | `Lost` | counts 1 |
//! | 2 | 1 | with other requests | `LostRepeatedly` | counts 2 |
//! | 3 | 2 | with other requests | `LostRepeatedly` | counts 3 |
//! | 4 | 3 | alone | `LostRepeatedly` | gives up |
//!
//! A retry that is unlikely to have caused the disconnect fails with `Lost` instead, which the
//! recipe does not count.

use alloc::collections::VecDeque;

#[cfg(feature = "client")]
use super::entry::RequestId;
use super::{entry::Entry, send_queue::SendQueue};
use crate::{
    code::OpCode,
    session::{DisconnectReason, RequestError, Session},
};

/// How many of the oldest requests in flight count as possible causes of a disconnect.
///
/// The cause is not always the very oldest request: a server may close the connection before it has
/// answered the requests in front of the cause.
const MAX_POSSIBLE_CAUSES: usize = 32;

/// The number of losses from which a read is sent alone. One loss is most likely a server restart.
const READ_LOSSES_TO_SEND_ALONE: u8 = 2;

/// The number of losses from which a retried write is sent alone. It is one more than for a read,
/// because a recipe counts the first loss even if the write was still in the send queue.
const WRITE_LOSSES_TO_SEND_ALONE: u8 = READ_LOSSES_TO_SEND_ALONE + 1;

/// The number of losses from which a read fails. A rolling restart of five servers causes at most
/// five losses, and must not fail a read.
const READ_LOSSES_TO_FAIL: u8 = 6;

/// Who has counted [`Entry::losses`]. The entry stores only the number, to stay small.
enum LossHistory {
    /// No loss counts against the request. After a disconnect it is resent, or fails with `Lost`.
    Clean,
    /// The session has counted these losses for a read that it resends.
    ResentRead { losses: u8 },
    /// A recipe has marked this write with the losses of its earlier attempts.
    RetriedWrite { losses: u8 },
}

/// Decides which requests in flight may have caused a disconnect, and adds a loss to each read
/// among them. The losses of a write are counted by its recipe.
#[cold]
pub(in crate::session) fn record_connection_loss<T>(in_flight: &mut VecDeque<Entry<T>>, cause: &DisconnectReason) {
    unmark_unlikely_retries(in_flight);
    // If the client chose to disconnect, no read is to blame.
    if *cause == DisconnectReason::Left {
        return;
    }
    count_loss_for_oldest_reads(in_flight);
    if matches!(cause, DisconnectReason::Violation(_)) {
        blame_oldest_for_violation(in_flight);
    }
}

/// Makes the retried writes that are unlikely causes fail with `Lost`, like a first attempt. Only
/// the oldest retries stay marked, and the largest, which may exceed a size limit.
///
/// If every retried write counted the loss, a few disconnects during a burst of writes would make
/// the session send the whole burst alone, one write per round trip.
fn unmark_unlikely_retries<T>(in_flight: &mut VecDeque<Entry<T>>) {
    // In reverse, because `max_by_key` returns the last of equal items, and the oldest should win.
    let newest_first = in_flight.iter().rev().filter(|entry| entry.is_retried_write());
    let largest = newest_first.max_by_key(|entry| entry.frame_bytes).map(|entry| entry.id);

    let oldest_first = in_flight.iter_mut().filter(|entry| entry.is_retried_write());
    for entry in oldest_first.skip(MAX_POSSIBLE_CAUSES) {
        if Some(entry.id) != largest {
            entry.unmark_retry();
        }
    }
}

fn count_loss_for_oldest_reads<T>(in_flight: &mut VecDeque<Entry<T>>) {
    for entry in in_flight.iter_mut().take(MAX_POSSIBLE_CAUSES) {
        // Losses never count against a `sync`. It is too small to be the cause, and the reads
        // behind it could return stale data without it.
        if !entry.resend || entry.op == OpCode::Sync {
            continue;
        }
        entry.losses = entry.losses.saturating_add(1);
        if entry.must_be_sent_alone() {
            // Also keep it out of any *bundle*: reads that the session merges into a `multiRead`.
            entry.never_bundle = true;
        }
    }
}

/// Handles a protocol violation by the server, such as a malformed reply.
///
/// A restart never causes a violation, so the limit is stricter than for other disconnects: the
/// request that was due to be answered is resent once, and not after a second violation.
fn blame_oldest_for_violation<T>(in_flight: &mut VecDeque<Entry<T>>) {
    let Some(oldest) = in_flight.front_mut() else { return };
    // Any read in a bundle may be the cause, so none of them is blamed.
    if oldest.starts_bundle() {
        return;
    }
    if oldest.blamed_for_violation {
        // It then fails with `Lost`.
        oldest.resend = false;
    }
    oldest.blamed_for_violation = true;
}

impl<T> Entry<T> {
    #[inline]
    fn loss_history(&self) -> LossHistory {
        match self.losses {
            0 => LossHistory::Clean,
            // The session counts losses only if `resend` is set, so a recipe has set this count.
            losses if !self.resend && self.is_write() => LossHistory::RetriedWrite { losses },
            losses => LossHistory::ResentRead { losses },
        }
    }

    fn is_retried_write(&self) -> bool {
        matches!(self.loss_history(), LossHistory::RetriedWrite { .. })
    }

    /// Removes the recipe's mark. The recipe keeps its own count.
    fn unmark_retry(&mut self) {
        self.losses = 0;
    }

    /// Returns whether no other request may be in flight together with this one.
    #[inline]
    pub(super) fn must_be_sent_alone(&self) -> bool {
        match self.loss_history() {
            LossHistory::Clean => false,
            LossHistory::RetriedWrite { losses } => losses >= WRITE_LOSSES_TO_SEND_ALONE,
            LossHistory::ResentRead { losses } if losses >= READ_LOSSES_TO_SEND_ALONE => true,
            // The reply to a large `multiRead` can crash a server, so after one loss the session
            // first measures its nodes (see `measuring`). Sending it alone makes it wait for that.
            LossHistory::ResentRead { .. } => self.is_lost_large_multi_read(),
        }
    }

    /// Returns `LostRepeatedly` if this request has to fail with that error after a disconnect.
    /// Call it after [`record_connection_loss`].
    ///
    /// `has_link_replied` says whether the lost connection had answered any request.
    pub(in crate::session) fn lost_repeatedly_error(&self, has_link_replied: bool) -> Option<RequestError> {
        let connections = match self.loss_history() {
            LossHistory::Clean => return None,
            // A write that was still in the send queue cannot be the cause.
            LossHistory::RetriedWrite { .. } if self.sent.is_none() => return None,
            // Tells the recipe to count this loss. The recipe decides whether to give up.
            LossHistory::RetriedWrite { losses } => u32::from(losses) + 1,
            // The session gives up on the read.
            LossHistory::ResentRead { losses } if losses >= READ_LOSSES_TO_FAIL && has_link_replied => {
                u32::from(losses)
            }
            LossHistory::ResentRead { .. } => return None,
        };
        Some(RequestError::LostRepeatedly { connections })
    }
}

impl<T> SendQueue<T> {
    /// Returns whether a new connection has to begin with a `sync`.
    ///
    /// That is the case if a queued read has enough losses to fail, but was spared because the lost
    /// connection had answered nothing. A load balancer or a failing server may close every
    /// connection, regardless of the requests. A reply to the `sync` rules that out, so the read
    /// can fail if the new connection is lost too.
    pub(in crate::session) fn needs_sync_before_resend(&self) -> bool {
        // Skip prioritized requests: they have jumped to the front, and are never resends.
        let oldest = self.iter().filter(|entry| !entry.is_prioritized);
        oldest.take(MAX_POSSIBLE_CAUSES).any(|entry| entry.losses >= READ_LOSSES_TO_FAIL)
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Marks the most recently submitted write as the retry of a write that was lost `losses`
    /// times. See "Retried writes" in the module's documentation.
    #[cfg(feature = "client")]
    #[cold]
    pub(crate) fn mark_last_request_as_retry(&mut self, losses: u8) {
        if let Some(entry) = self.send_queue.get_mut(RequestId(self.last_request_id)) {
            entry.losses = losses;
        }
    }
}
