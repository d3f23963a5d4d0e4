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

use alloc::collections::VecDeque;

use super::{
    capabilities::OpSet,
    entry::{Entry, Internal, Owner, RequestId},
};
use crate::code::OpCode;

/// Decides when the next request may be sent on a connection.
#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct Gate {
    /// Operations that the server may or may not support.
    unproven: OpSet,
    /// The latest trial that was sent. It may have been answered since.
    trial: Option<SentRequest>,
    /// The latest request that was sent and must not be sent twice. It may have been answered
    /// since.
    write: Option<SentRequest>,
    /// The gate is closed while this request or an older one is in flight.
    closed_until: Option<RequestId>,
}

#[derive(Clone, Copy, Debug)]
struct SentRequest {
    id: RequestId,
    /// The newest operation that the server must support for this request. Empty if every server
    /// supports the request.
    required_op: OpSet,
}

impl SentRequest {
    /// Returns the id of `earlier` if it requires a different operation.
    fn conflict_with(self, earlier: Option<Self>) -> Option<RequestId> {
        earlier.filter(|earlier| earlier.required_op != self.required_op).map(|earlier| earlier.id)
    }
}

impl<T> From<&Entry<T>> for SentRequest {
    fn from(entry: &Entry<T>) -> Self {
        Self { id: entry.id, required_op: entry.required_op }
    }
}

impl Gate {
    pub(in crate::session) fn new(unproven: OpSet) -> Self {
        Self { unproven, trial: None, write: None, closed_until: None }
    }

    pub(in crate::session) fn unproven(&self) -> OpSet {
        self.unproven
    }

    pub(super) fn has_unproven_ops(&self) -> bool {
        self.unproven != OpSet::EMPTY
    }

    /// Returns whether the reply to this request will show something new about the server.
    #[inline]
    pub(super) fn is_trial<T>(&self, entry: &Entry<T>) -> bool {
        self.unproven.overlaps(entry.required_op)
    }

    /// Returns whether the next request must wait for a reply. Replies come in the order of
    /// requests, so the oldest request in flight tells which ones are unanswered.
    pub(in crate::session) fn is_closed(&self, oldest: Option<RequestId>) -> bool {
        has_unanswered_up_to(self.closed_until, oldest)
    }

    pub(in crate::session) fn forget_answered(&mut self, oldest: Option<RequestId>) {
        for sent in [&mut self.trial, &mut self.write] {
            if !has_unanswered_up_to(sent.map(|sent| sent.id), oldest) {
                *sent = None;
            }
        }
        if !has_unanswered_up_to(self.closed_until, oldest) {
            self.closed_until = None;
        }
    }

    /// Returns whether a request may be sent now, and if so counts it as sent.
    #[inline]
    pub(super) fn admit<T>(&mut self, entry: &Entry<T>) -> bool {
        if self.closed_until.is_some() {
            return false;
        }
        let is_trial = self.is_trial(entry);
        let sent = SentRequest::from(entry);
        // A multi is exempt from the rules for trials: a server that cannot decode it answers with
        // an error and keeps the connection.
        if is_trial && entry.op != OpCode::Multi {
            return if is_repeatable(entry) { self.admit_trial(sent) } else { self.admit_trial_write(sent) };
        }
        if is_repeatable(entry) {
            return true;
        }
        if let Some(trial) = self.trial {
            self.closed_until = Some(trial.id);
            return false;
        }
        self.write = Some(sent);
        if is_trial {
            // If the server cannot decode this multi, the session rewrites and resends it. Close
            // the gate, so that no later request overtakes it.
            self.closed_until = Some(entry.id);
        }
        true
    }

    /// As [`admit`](Self::admit), for a request that must be the only one in flight.
    pub(super) fn admit_alone<T>(&mut self, entry: &Entry<T>, is_idle: bool) -> bool {
        let is_admitted = is_idle && self.admit(entry);
        // Close the gate in either case. If `entry` was admitted, its reply opens the gate. If not,
        // the gate opens when no older request is in flight.
        self.closed_until = Some(entry.id);
        is_admitted
    }

    /// Returns whether the reads from `first` to `last` may be sent now as one `multiRead`, and
    /// counts it as sent if they may.
    pub(super) fn admit_bundle(&mut self, first: RequestId, last: RequestId) -> bool {
        if self.closed_until.is_some() {
            return false;
        }
        let sent = SentRequest { id: first, required_op: OpSet::of(OpCode::MultiRead) };
        if !self.unproven.overlaps(sent.required_op) {
            return true;
        }
        let is_admitted = self.admit_trial(sent);
        if is_admitted {
            // Its reads may have to be sent again one by one, before everything behind them.
            self.closed_until = Some(last);
        }
        is_admitted
    }

    fn admit_trial(&mut self, trial: SentRequest) -> bool {
        self.closed_until = trial.conflict_with(self.write);
        if self.closed_until.is_some() {
            return false;
        }
        self.trial = Some(trial);
        true
    }

    fn admit_trial_write(&mut self, write: SentRequest) -> bool {
        self.closed_until = write.conflict_with(self.write).or(write.conflict_with(self.trial));
        if self.closed_until.is_some() {
            return false;
        }
        self.trial = Some(write);
        self.write = Some(write);
        true
    }

    /// Notes that watches are set again by an operation that the server may not support.
    pub(in crate::session) fn note_replay(&mut self, op: OpCode) {
        if self.unproven.contains(op) {
            self.trial = Some(SentRequest { id: RequestId::BEFORE_ALL, required_op: OpSet::of(op) });
        }
    }

    /// Notes that the server supports these operations, and therefore all older ones.
    pub(super) fn mark_supported<T>(&mut self, ops: OpSet, in_flight: &VecDeque<Entry<T>>) {
        self.unproven = self.unproven.without(ops.and_older());
        self.closed_until = None;
        self.trial = in_flight.iter().rev().find(|entry| self.is_trial(entry)).map(SentRequest::from);
    }

    /// Notes that the server does not support these operations. They are no longer sent to it.
    pub(in crate::session) fn mark_unsupported(&mut self, unsupported: OpSet) {
        self.unproven = self.unproven.without(unsupported);
        self.closed_until = None;
    }
}

/// Returns whether `sent` or an older request is in flight, given the `oldest` request in flight.
fn has_unanswered_up_to(sent: Option<RequestId>, oldest: Option<RequestId>) -> bool {
    matches!((sent, oldest), (Some(sent), Some(oldest)) if oldest <= sent)
}

/// Returns whether a request can be sent again, or is not needed on the next connection. A request
/// that leaves a watch changes nothing else, and the watch ends with the connection.
fn is_repeatable<T>(entry: &Entry<T>) -> bool {
    match &entry.owner {
        Owner::Caller { watch: None, .. } | Owner::Orphan { watch: None } | Owner::Session(Internal::Close) => {
            entry.resend
        }
        Owner::Caller { .. } | Owner::Orphan { .. } | Owner::Session(_) => true,
    }
}
