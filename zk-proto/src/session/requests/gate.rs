//! Decides which requests may be in flight together with an operation that the server may not
//! support.
//!
//! ZooKeeper answers an operation that it does not support with
//! [`Unimplemented`](crate::code::ErrorCode::Unimplemented) and closes the connection. All requests
//! in flight then lose their replies, although 3.4.14 applies those before that operation and the
//! one right after it. The outcome of a write among them would be unknown.
//!
//! A request with an operation that the server may not support is a *trial*. The rules are:
//!
//! * A write waits until the trials in flight are answered, and a trial waits for the writes.
//! * Writes that are trials of the same operation may be in flight together. A server that refuses
//!   the first has applied none of them.
//! * Ordinary reads need not wait, because the session can resend them on the next connection.
//!
//! Any other reply to a trial *proves* that the server supports the operation and all older ones.
//! The session remembers this per server, so it waits at most once for each ZooKeeper release whose
//! operations it uses.
//!
//! Despite its name, `UnsupportedOps` serves here as a plain set of operations that older servers
//! lack. A request's field `later` has the one that it needs.

use alloc::collections::VecDeque;

use super::{
    capabilities::UnsupportedOps,
    entry::{Entry, Internal, Owner, RequestId},
};
use crate::code::OpCode;

/// Decides when the next request may be sent on a connection.
#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct Gate {
    /// Operations that the server may or may not support.
    unproven: UnsupportedOps,
    /// The latest trial that was sent. It may have been answered since.
    trial: Option<Sent>,
    /// The latest request that was sent and must not be sent twice. It may have been answered
    /// since.
    write: Option<Sent>,
    /// The gate is closed until this request is answered.
    awaited: Option<RequestId>,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    id: RequestId,
    /// The newest operation that the server must support for this request. Empty if every server
    /// supports the request.
    later: UnsupportedOps,
}

impl<T> From<&Entry<T>> for Sent {
    fn from(entry: &Entry<T>) -> Self {
        Self { id: entry.id, later: entry.later }
    }
}

impl Gate {
    pub(in crate::session) fn new(unproven: UnsupportedOps) -> Self {
        Self { unproven, trial: None, write: None, awaited: None }
    }

    /// Returns the operations that the server may or may not support.
    pub(in crate::session) fn unproven(&self) -> UnsupportedOps {
        self.unproven
    }

    /// Returns whether there can be trials on this connection.
    pub(super) fn has_trials(&self) -> bool {
        self.unproven != UnsupportedOps::NOTHING
    }

    /// Returns whether the reply to this request will show something new about the server.
    #[inline]
    pub(super) fn is_trial<T>(&self, entry: &Entry<T>) -> bool {
        self.unproven.overlaps(entry.later)
    }

    /// Returns whether the next request must wait for a reply. Replies come in the order of
    /// requests, so the oldest request in flight tells which ones are unanswered.
    pub(in crate::session) fn is_closed(&self, oldest: Option<RequestId>) -> bool {
        is_in_flight(self.awaited, oldest)
    }

    /// Forgets requests that were answered.
    pub(in crate::session) fn note_oldest(&mut self, oldest: Option<RequestId>) {
        for sent in [&mut self.trial, &mut self.write] {
            if !is_in_flight(sent.map(|sent| sent.id), oldest) {
                *sent = None;
            }
        }
        if !is_in_flight(self.awaited, oldest) {
            self.awaited = None;
        }
    }

    /// Returns whether a request may be sent now, and if so counts it as sent.
    #[inline]
    pub(super) fn admit<T>(&mut self, entry: &Entry<T>) -> bool {
        if self.awaited.is_some() {
            return false;
        }
        let is_trial = self.is_trial(entry);
        let sent = Sent::from(entry);
        // A multi is exempt from the rules for trials: a server that cannot decode it answers with
        // an error and keeps the connection.
        if is_trial && entry.op != OpCode::Multi {
            return self.admit_trial(sent, !is_repeatable(entry));
        }
        if is_repeatable(entry) {
            return true;
        }
        if let Some(trial) = self.trial {
            self.awaited = Some(trial.id);
            return false;
        }
        self.write = Some(sent);
        if is_trial {
            // If the server cannot decode this multi, the session rewrites and resends it. Close
            // the gate, so that no later request overtakes it.
            self.awaited = Some(entry.id);
        }
        true
    }

    /// As [`admit`](Self::admit), for a request that must be the only one in flight.
    pub(super) fn admit_alone<T>(&mut self, entry: &Entry<T>, is_idle: bool) -> bool {
        let is_admitted = is_idle && self.admit(entry);
        // Close the gate in either case. If `entry` was admitted, its reply opens the gate. If not,
        // the gate opens when no older request is in flight: see `is_in_flight`.
        self.awaited = Some(entry.id);
        is_admitted
    }

    /// Returns whether the reads from `first` to `last` may be sent now as one `multiRead`, and
    /// counts it as sent if they may.
    pub(super) fn admit_bundle(&mut self, first: RequestId, last: RequestId) -> bool {
        if self.awaited.is_some() {
            return false;
        }
        let sent = Sent { id: first, later: UnsupportedOps::of(OpCode::MultiRead) };
        if !self.unproven.overlaps(sent.later) {
            return true;
        }
        let is_write = false;
        let is_admitted = self.admit_trial(sent, is_write);
        if is_admitted {
            // Its reads may have to be sent again one by one, before everything behind them.
            self.awaited = Some(last);
        }
        is_admitted
    }

    /// As `admit`, for a trial. It waits for a write in flight that needs another operation. If it
    /// is a write itself, it also waits for a trial of another operation.
    fn admit_trial(&mut self, sent: Sent, is_write: bool) -> bool {
        let needs_other_op = |other: &Sent| other.later != sent.later;
        self.awaited = match (self.write, self.trial) {
            (Some(write), _) if needs_other_op(&write) => Some(write.id),
            (_, Some(trial)) if is_write && needs_other_op(&trial) => Some(trial.id),
            _ => None,
        };
        if self.awaited.is_some() {
            return false;
        }
        self.trial = Some(sent);
        if is_write {
            self.write = Some(sent);
        }
        true
    }

    /// Notes that watches are set again by an operation that the server may not support.
    pub(in crate::session) fn note_replay(&mut self, op: OpCode) {
        if self.unproven.contains(op) {
            self.trial = Some(Sent { id: RequestId::BEFORE_ALL, later: UnsupportedOps::of(op) });
        }
    }

    /// Notes that the server supports these operations, and therefore all older ones.
    pub(super) fn prove<T>(&mut self, ops: UnsupportedOps, in_flight: &VecDeque<Entry<T>>) {
        self.unproven = self.unproven.without(ops.and_older());
        self.awaited = None;
        self.trial = in_flight.iter().rev().find(|entry| self.is_trial(entry)).map(Sent::from);
    }

    /// Notes that the server does not support these operations. They are no longer sent to it.
    pub(in crate::session) fn disprove(&mut self, unsupported: UnsupportedOps) {
        self.unproven = self.unproven.without(unsupported);
        self.awaited = None;
    }
}

/// Returns whether `sent` or an older request is in flight, given the `oldest` request in flight.
fn is_in_flight(sent: Option<RequestId>, oldest: Option<RequestId>) -> bool {
    matches!((sent, oldest), (Some(sent), Some(oldest)) if oldest <= sent)
}

/// Returns whether a request can be sent again, or is not needed on the next connection. A request
/// that leaves a watch changes nothing else, and the watch ends with the connection.
fn is_repeatable<T>(entry: &Entry<T>) -> bool {
    // An `Orphan` is a request whose caller has given up.
    match &entry.owner {
        Owner::Caller { watch: None, .. } | Owner::Orphan { watch: None } | Owner::Session(Internal::Close) => {
            entry.resend
        }
        Owner::Caller { .. } | Owner::Orphan { .. } | Owner::Session(_) => true,
    }
}
