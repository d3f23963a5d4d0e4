//! Decides which requests may be in flight together with an operation that the server may not
//! support.
//!
//! ZooKeeper answers an operation that it does not support with
//! [`Unimplemented`](crate::code::ErrorCode::Unimplemented) and closes the connection. All requests
//! in flight then lose their replies, although 3.4.14 applies those before that operation and the
//! one right after it. The outcome of a write among them would be unknown.
//!
//! A request with an operation that the server may not support is a *trial*. Any request that
//! must not be sent twice counts as a write. The rules are:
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
//! For example, `setData`, the first `addWatch` and `delete` are queued. The [`Gate`] admits
//! `setData`, and closes until its reply. It then admits `addWatch`, and `delete` waits for that
//! reply. Requests are sent in order, so a closed gate holds back the whole send queue.

use alloc::collections::VecDeque;

use super::{
    capabilities::OpSet,
    entry::{Entry, Internal, Owner, RequestId},
};
use crate::code::OpCode;

#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct Gate {
    /// Operations that the server may or may not support.
    unproven: OpSet,
    /// This and `last_write` may have been answered since the last `forget_answered`.
    last_trial: Option<SentRequest>,
    last_write: Option<SentRequest>,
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

impl<T> From<&Entry<T>> for SentRequest {
    fn from(entry: &Entry<T>) -> Self {
        Self { id: entry.id, required_op: entry.required_op }
    }
}

impl Gate {
    pub(in crate::session) fn new(unproven: OpSet) -> Self {
        Self { unproven, last_trial: None, last_write: None, closed_until: None }
    }

    pub(in crate::session) fn unproven(&self) -> OpSet {
        self.unproven
    }

    pub(super) fn has_unproven_ops(&self) -> bool {
        self.unproven != OpSet::EMPTY
    }

    #[inline]
    pub(super) fn is_trial<T>(&self, entry: &Entry<T>) -> bool {
        self.unproven.overlaps(entry.required_op)
    }

    /// Returns whether the next request must wait for a reply. Replies come in the order of
    /// requests, so the oldest request in flight tells which ones are unanswered.
    pub(in crate::session) fn is_closed(&self, oldest_in_flight: Option<RequestId>) -> bool {
        has_unanswered_up_to(self.closed_until, oldest_in_flight)
    }

    pub(in crate::session) fn forget_answered(&mut self, oldest_in_flight: Option<RequestId>) {
        for sent in [&mut self.last_trial, &mut self.last_write] {
            if !has_unanswered_up_to(sent.map(|sent| sent.id), oldest_in_flight) {
                *sent = None;
            }
        }
        if !has_unanswered_up_to(self.closed_until, oldest_in_flight) {
            self.closed_until = None;
        }
    }

    /// Returns whether a request may be sent now, and if so counts it as sent.
    #[inline]
    pub(super) fn admit<T>(&mut self, entry: &Entry<T>) -> bool {
        if self.closed_until.is_some() {
            return false;
        }
        let request = SentRequest::from(entry);
        let is_trial = self.is_trial(entry);
        // A server that cannot decode a multi answers with an error, but keeps the connection.
        let may_disconnect = is_trial && entry.op != OpCode::Multi;
        if !is_write(entry) {
            return if may_disconnect { self.admit_trial(request) } else { true };
        }
        if may_disconnect {
            return self.admit_trial_write(request);
        }
        // Any other write waits for the trials.
        if let Some(trial) = self.last_trial {
            self.closed_until = Some(trial.id);
            return false;
        }
        self.last_write = Some(request);
        if is_trial {
            // This is a multi that the session may have to rewrite and resend. No later request
            // may overtake it.
            self.closed_until = Some(entry.id);
        }
        true
    }

    /// A trial waits for the writes.
    fn admit_trial(&mut self, trial: SentRequest) -> bool {
        if self.close_if_ops_differ(trial, self.last_write) {
            return false;
        }
        self.last_trial = Some(trial);
        true
    }

    /// A write that is itself a trial waits for both the writes and the trials.
    fn admit_trial_write(&mut self, write: SentRequest) -> bool {
        if self.close_if_ops_differ(write, self.last_write) || self.close_if_ops_differ(write, self.last_trial) {
            return false;
        }
        self.last_trial = Some(write);
        self.last_write = Some(write);
        true
    }

    /// Makes `next` wait for the reply to `earlier`, unless both are trials of the same operation.
    /// Returns whether it must wait.
    fn close_if_ops_differ(&mut self, next: SentRequest, earlier: Option<SentRequest>) -> bool {
        let Some(earlier) = earlier else { return false };
        let must_wait = earlier.required_op != next.required_op;
        if must_wait {
            self.closed_until = Some(earlier.id);
        }
        must_wait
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

    /// Records the request that restores watches after a reconnect. `setWatches2` can be a trial.
    pub(in crate::session) fn note_replay(&mut self, op: OpCode) {
        if self.unproven.contains(op) {
            self.last_trial = Some(SentRequest { id: RequestId::BEFORE_ALL, required_op: OpSet::of(op) });
        }
    }

    /// Notes that the server supports these operations, and therefore all older ones.
    pub(super) fn mark_supported<T>(&mut self, ops: OpSet, in_flight: &VecDeque<Entry<T>>) {
        self.unproven = self.unproven.without(ops.and_older());
        self.closed_until = None;
        self.last_trial = in_flight.iter().rev().find(|entry| self.is_trial(entry)).map(SentRequest::from);
    }

    /// Notes that the server does not support these operations. They are no longer sent to it.
    pub(in crate::session) fn mark_unsupported(&mut self, unsupported: OpSet) {
        self.unproven = self.unproven.without(unsupported);
        self.closed_until = None;
    }
}

/// Returns whether `sent` or an older request is in flight.
fn has_unanswered_up_to(sent: Option<RequestId>, oldest_in_flight: Option<RequestId>) -> bool {
    matches!((sent, oldest_in_flight), (Some(sent), Some(oldest)) if oldest <= sent)
}

/// Returns whether a request must not be sent twice. Setting a watch is not a write, because the
/// watch ends with the connection.
fn is_write<T>(entry: &Entry<T>) -> bool {
    match &entry.owner {
        Owner::Caller { watch: None, .. } | Owner::Orphan { watch: None } | Owner::Session(Internal::Close) => {
            !entry.resend
        }
        Owner::Caller { .. } | Owner::Orphan { .. } | Owner::Session(_) => false,
    }
}
