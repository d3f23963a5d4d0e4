//! Limits how often a request is resent, in case the request itself causes the disconnects.
//!
//! After a disconnect, the session resends the reads that were in flight. Usually that is harmless.
//! But suppose that the network drops large packets, and the program reads a large node. The
//! connection stalls, the session reconnects and resends the read, and the new connection stalls
//! too. Without a limit, the session would never get any other work done. The same happens if the
//! server refuses the size of a request, or runs out of memory for its reply.
//!
//! One such disconnect looks like a server restart. So the session counts for each request how many
//! connections were lost while the request was in flight ([`Entry::losses`]), and escalates:
//!
//! | losses of a read | what the session does |
//! |---|---|
//! | 1 | resends the read together with other requests |
//! | 2 to 5 | resends the read *alone*, with no other request in flight, to isolate the cause |
//! | 6 or more | fails the read with `LostRepeatedly`, if the connection has answered anything else |
//!
//! # Retried writes
//!
//! A write can cause disconnects too, but the session does not resend it: the write fails, and a
//! recipe may retry it as a new request. So the recipe keeps the count, and passes it in with each
//! retry ([`Session::set_losses_of_last`]). If the retry is lost as well, its error tells the
//! recipe how to count:
//!
//! * `LostRepeatedly`: the write may have caused this disconnect, so the loss counts.
//! * `Lost`: the write is an unlikely cause, so the loss does not count.

use alloc::collections::VecDeque;

use super::{
    entry::{Entry, Owner, RequestId},
    send_queue::SendQueue,
};
use crate::{
    code::OpCode,
    session::{DisconnectReason, Event, RequestError, Session},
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

/// Counts a lost connection against the requests in flight that may have caused the disconnect.
#[cold]
pub(in crate::session) fn record_connection_loss<T>(in_flight: &mut VecDeque<Entry<T>>, cause: &DisconnectReason) {
    clear_losses_of_unlikely_writes(in_flight);
    // The client has left the server on purpose, so no request is the cause.
    if *cause == DisconnectReason::Left {
        return;
    }
    count_loss_for_oldest_reads(in_flight);
    if matches!(cause, DisconnectReason::Violation(_)) {
        blame_oldest_for_violation(in_flight);
    }
}

/// Resets the count of the retried writes that are unlikely to have caused the disconnect, so that
/// they fail with `Lost`. The likely causes are the oldest retried writes and the largest one.
///
/// If every retried write counted the loss, a few disconnects during a burst of writes would make
/// the session send the whole burst alone, one write per round trip.
fn clear_losses_of_unlikely_writes<T>(in_flight: &mut VecDeque<Entry<T>>) {
    // In reverse, because `max_by_key` returns the last of equal items, and the oldest should win.
    let newest_first = in_flight.iter().rev().filter(|entry| entry.is_retried_write());
    let largest = newest_first.max_by_key(|entry| entry.frame_bytes).map(|entry| entry.id);

    let oldest_first = in_flight.iter_mut().filter(|entry| entry.is_retried_write());
    for entry in oldest_first.skip(MAX_POSSIBLE_CAUSES) {
        if Some(entry.id) != largest {
            entry.losses = 0;
        }
    }
}

/// Adds one loss to those of the oldest requests that the session is going to resend.
fn count_loss_for_oldest_reads<T>(in_flight: &mut VecDeque<Entry<T>>) {
    for entry in in_flight.iter_mut().take(MAX_POSSIBLE_CAUSES) {
        // A `sync` is exempt: it is too small to be the cause, and later reads rely on it.
        if !entry.resend || entry.op == OpCode::Sync {
            continue;
        }
        entry.losses = entry.losses.saturating_add(1);
        if entry.must_be_sent_alone() {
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
    // If several reads shared one `multiRead`, any of them may be the cause.
    if oldest.bundled != 1 {
        return;
    }
    if oldest.blamed_for_violation {
        oldest.resend = false;
    }
    oldest.blamed_for_violation = true;
}

impl<T> Entry<T> {
    /// Returns whether no other request may be in flight together with this one.
    #[inline]
    pub(super) fn must_be_sent_alone(&self) -> bool {
        if self.losses == 0 {
            return false;
        }
        if self.is_retried_write() {
            return self.losses >= WRITE_LOSSES_TO_SEND_ALONE;
        }
        // A large `multiRead` waits after its first loss, until the sizes of its nodes are known.
        self.losses >= READ_LOSSES_TO_SEND_ALONE || self.needs_measuring()
    }

    /// Returns whether this is a recipe's retry of a lost write. The session counts losses only for
    /// requests that it resends, so any other count was passed in by a recipe.
    fn is_retried_write(&self) -> bool {
        self.losses > 0 && !self.resend && self.is_write()
    }

    /// Returns `LostRepeatedly` if this request has to fail with that error after a disconnect.
    ///
    /// `has_link_replied` says whether the lost connection had answered any request. If it had not,
    /// the connection may have been broken from the start, so a read gets another try.
    pub(in crate::session) fn lost_repeatedly_error(&self, has_link_replied: bool) -> Option<RequestError> {
        let losses = u32::from(self.losses);
        if self.is_retried_write() {
            let was_sent = self.sent.is_some();
            // The recipe's count does not include the current loss yet.
            return was_sent.then_some(RequestError::LostRepeatedly { connections: losses + 1 });
        }
        let must_fail = self.losses >= READ_LOSSES_TO_FAIL && has_link_replied;
        must_fail.then_some(RequestError::LostRepeatedly { connections: losses })
    }
}

impl<T> SendQueue<T> {
    /// Returns whether a new connection has to begin with a `sync`, because a queued read is about
    /// to get its last try.
    ///
    /// A load balancer or a failing server may close every connection, regardless of the requests.
    /// A reply to the `sync` rules that out, so the read can fail if this connection is lost too.
    pub(in crate::session) fn needs_sync_before_resend(&self) -> bool {
        // Requests that have jumped the queue are not resent, so they are skipped.
        let oldest = self.iter().filter(|entry| !entry.overtakes);
        oldest.take(MAX_POSSIBLE_CAUSES).any(|entry| entry.losses >= READ_LOSSES_TO_FAIL)
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Marks the most recently submitted write as the retry of a write that was lost `losses`
    /// times. See "Retried writes" in the module's documentation.
    #[cfg(feature = "client")]
    #[cold]
    pub(crate) fn set_losses_of_last(&mut self, losses: u8) {
        if let Some(entry) = self.send_queue.get_mut(RequestId(self.next_request)) {
            entry.losses = losses;
        }
    }

    /// Ensures that a request is not resent, because its caller no longer waits for the reply. If
    /// the request is already queued to be resent, it fails with `Lost`.
    ///
    /// Has no effect on the session's own requests, or on a `sync`, which later reads rely on.
    pub(crate) fn stop_resending(&mut self, request: RequestId) {
        let queued = self.send_queue.get_mut(request);
        let is_queued_for_resend = queued.as_ref().is_some_and(|entry| entry.sent.is_some());
        let Some(entry) = queued.or_else(|| self.phase.in_flight_mut(request)) else { return };
        if entry.op == OpCode::Sync || !matches!(entry.owner, Owner::Caller { .. }) {
            return;
        }
        if is_queued_for_resend {
            self.fail_queued(request, RequestError::Lost);
        } else {
            entry.resend = false;
        }
    }

    /// Removes a request from the send queue, and reports `error` to its caller.
    pub(super) fn fail_queued(&mut self, request: RequestId, error: RequestError) {
        let Some(removed) = self.take_back(request) else { return };
        self.note_finished(removed.timed);
        self.stats.failed(removed.op, error);
        if let Some(tag) = removed.tag {
            self.events.push_back(Event::Reply { tag, result: Err(error) });
        }
    }
}
