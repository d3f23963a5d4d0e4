//! Limits how often a read is sent again after its connection was lost.
//!
//! A read can be the reason for the loss: the server may refuse its size or run out of memory, or
//! the network may drop large packets. One loss looks like a restart, so only their number tells.
//! The same holds for the repeats of an idempotent write, which its caller submits.

use alloc::collections::VecDeque;

use super::{
    entry::{Entry, Owner, RequestId},
    send_queue::SendQueue,
};
use crate::{
    code::OpCode,
    session::{DisconnectReason, Event, RequestError, Session},
};

/// A loss counts against so many of the oldest requests in flight. A server may close the
/// connection before it has answered those in front of the cause.
const SUSPECTS: usize = 32;

/// After so many losses, a read has a connection to itself until its reply.
const LOSSES_UNTIL_ALONE: u8 = 2;

/// The same for a repeated write. Its first loss says little, because it may have been queued then.
const WRITE_LOSSES_UNTIL_ALONE: u8 = LOSSES_UNTIL_ALONE + 1;

/// From this loss on, a read fails if its connection has answered something else. A rolling restart
/// of five servers causes one less at most.
const LAST_LOSS: u8 = 6;

/// Counts the loss of a connection against the requests that may have caused it.
#[cold]
pub(in crate::session) fn count_loss<T>(in_flight: &mut VecDeque<Entry<T>>, cause: &DisconnectReason) {
    acquit_writes(in_flight);
    if *cause == DisconnectReason::Left {
        return;
    }
    // A `sync` has no size, and later reads rely on it.
    for entry in in_flight.iter_mut().take(SUSPECTS).filter(|entry| entry.resend && entry.op != OpCode::Sync) {
        entry.losses = entry.losses.saturating_add(1);
        entry.goes_singly |= entry.goes_alone();
    }
    // The reply that was due has broken the protocol, which no restart does.
    if let (DisconnectReason::Violation(_), Some(oldest @ Entry { bundled: 1, .. })) = (cause, in_flight.front_mut()) {
        oldest.resend &= !core::mem::replace(&mut oldest.suspect, true);
    }
}

/// Lets a loss count only against the oldest repeated writes and the largest one. Otherwise a few
/// losses would make a whole burst go alone, one write at a time.
fn acquit_writes<T>(in_flight: &mut VecDeque<Entry<T>>) {
    let repeats = in_flight.iter().rev().filter(|entry| entry.is_repeated_write());
    let largest = repeats.max_by_key(|entry| entry.frame_bytes).map(|entry| entry.id);
    let younger = in_flight.iter_mut().filter(|entry| entry.is_repeated_write()).skip(SUSPECTS);
    younger.filter(|entry| Some(entry.id) != largest).for_each(|entry| entry.losses = 0);
}

impl<T> Entry<T> {
    /// Returns whether no other request may be in flight together with this one.
    #[inline]
    pub(super) fn goes_alone(&self) -> bool {
        match self.losses {
            0 => false,
            losses if self.is_repeated_write() => losses >= WRITE_LOSSES_UNTIL_ALONE,
            losses => losses >= LOSSES_UNTIL_ALONE || self.is_measured(),
        }
    }

    fn is_repeated_write(&self) -> bool {
        self.losses > 0 && !self.resend && self.is_write()
    }

    /// Returns the error of a read that has lost too many connections to be sent again, or of a
    /// repeated write that is a suspect.
    pub(in crate::session) fn repeated_loss(&self, has_link_replied: bool) -> Option<RequestError> {
        if self.is_repeated_write() {
            return self.sent.map(|_| RequestError::LostRepeatedly { connections: u32::from(self.losses) + 1 });
        }
        (self.losses >= LAST_LOSS && has_link_replied)
            .then_some(RequestError::LostRepeatedly { connections: self.losses.into() })
    }
}

impl<T> SendQueue<T> {
    /// Returns whether a `sync` has to show that the next connection works, before a read has its
    /// last attempt. A balancer or a failing server may end every connection, whatever is sent.
    pub(in crate::session) fn needs_proven_link(&self) -> bool {
        self.iter().filter(|entry| !entry.overtakes).take(SUSPECTS).any(|entry| entry.losses >= LAST_LOSS)
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Marks the write that was submitted last as the repeat of one that was lost so often. It
    /// fails with `LostRepeatedly` if it may have caused the next loss, and otherwise with `Lost`.
    #[cfg(feature = "client")]
    #[cold]
    pub(crate) fn set_losses_of_last(&mut self, losses: u8) {
        if let Some(entry) = self.send_queue.get_mut(RequestId(self.next_request)) {
            entry.losses = losses;
        }
    }

    /// Sends a request at most once, because its caller does not wait for the reply. A `sync` is
    /// the exception.
    pub(crate) fn stop_repeating(&mut self, request: RequestId) {
        let queued = self.send_queue.get_mut(request);
        let waits_for_repeat = queued.as_ref().is_some_and(|entry| entry.sent.is_some());
        let Some(entry) = queued.or_else(|| self.phase.in_flight_mut(request)) else { return };
        if entry.op == OpCode::Sync || !matches!(entry.owner, Owner::Caller { .. }) {
            return;
        }
        if waits_for_repeat {
            self.fail_queued(request, RequestError::Lost);
        } else {
            entry.resend = false;
        }
    }

    pub(super) fn fail_queued(&mut self, request: RequestId, error: RequestError) {
        let Some(removed) = self.take_back(request) else { return };
        self.note_finished(removed.timed);
        self.stats.failed(removed.op, error);
        self.events.extend(removed.tag.map(|tag| Event::Reply { tag, result: Err(error) }));
    }
}
