//! Keeps writes from being in flight together with a request that the server may not support.
//!
//! ZooKeeper answers an unknown operation with `Unimplemented`, and closes the connection. The
//! other requests in flight lose their replies. Yet 3.4.14 applies all earlier requests, and even
//! the next one. So the outcome of a write among them would be unknown. A request whose reply must
//! not be lost in this way is [*fragile*](is_fragile).
//!
//! For example, `setData`, `addWatch` and `delete` are queued for a server of unknown version.
//! `addWatch` needs ZooKeeper 3.6, so it is a *trial*: a request that the server may not support.
//! The [`Gate`] admits `setData`, and closes until its reply. It then admits `addWatch`, and closes
//! again before `delete`. A closed gate holds back the whole send queue.
//!
//! If the server accepts `addWatch`, no operation of 3.6 or earlier is a trial there any more.

use alloc::collections::VecDeque;

use super::OpSet;
use crate::{
    code::OpCode,
    session::requests::entry::{Entry, Internal, Owner, RequestId},
};

/// What a request waits for.
#[derive(Clone, Copy)]
enum Kind {
    /// Waits for nothing, because the session can resend it on the next connection.
    SafeToLose,
    /// Waits for the trials in flight.
    Fragile,
    /// Waits for the fragile requests in flight.
    Trial,
    /// Waits for both.
    FragileTrial,
    /// A multi with an operation that the server may not support, such as `create2`.
    ///
    /// A server that cannot decode a multi keeps the connection, so earlier requests are safe, and
    /// the multi waits only for trials. All later requests wait for its reply, or they would
    /// overtake it if the session must resend it with a plain `create`.
    TrialMulti,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct Gate {
    /// Operations that the server may or may not support.
    unproven: OpSet,
    /// The last trial and fragile request in flight. `forget_answered` clears them.
    last_trial: Option<SentRequest>,
    last_fragile: Option<SentRequest>,
    /// The gate is closed while this request or an older one is in flight.
    closed_until: Option<RequestId>,
}

#[derive(Clone, Copy, Debug)]
struct SentRequest {
    id: RequestId,
    /// The one operation that an old server may lack. Empty if all servers support the request.
    required_op: OpSet,
}

impl<T> From<&Entry<T>> for SentRequest {
    fn from(entry: &Entry<T>) -> Self {
        Self { id: entry.id, required_op: entry.required_op }
    }
}

impl Gate {
    pub(in crate::session) fn new(unproven: OpSet) -> Self {
        Self { unproven, last_trial: None, last_fragile: None, closed_until: None }
    }

    pub(in crate::session) fn unproven(&self) -> OpSet {
        self.unproven
    }

    pub(in crate::session::requests) fn has_unproven_ops(&self) -> bool {
        self.unproven != OpSet::EMPTY
    }

    #[inline]
    pub(in crate::session::requests) fn is_trial<T>(&self, entry: &Entry<T>) -> bool {
        self.unproven.overlaps(entry.required_op)
    }

    /// Returns whether the next request must wait for a reply. Replies come in the order of
    /// requests, so the oldest request in flight tells which ones are unanswered.
    pub(in crate::session) fn is_closed(&self, oldest_in_flight: Option<RequestId>) -> bool {
        has_unanswered_up_to(self.closed_until, oldest_in_flight)
    }

    pub(in crate::session) fn forget_answered(&mut self, oldest_in_flight: Option<RequestId>) {
        for sent in [&mut self.last_trial, &mut self.last_fragile] {
            if !has_unanswered_up_to(sent.map(|sent| sent.id), oldest_in_flight) {
                *sent = None;
            }
        }
        if !has_unanswered_up_to(self.closed_until, oldest_in_flight) {
            self.closed_until = None;
        }
    }

    /// Returns whether a request may be sent now. If so, records it. If not, closes the gate.
    #[inline]
    pub(in crate::session::requests) fn admit<T>(&mut self, entry: &Entry<T>) -> bool {
        self.closed_until.is_none() && self.admit_as(self.kind_of(entry), SentRequest::from(entry))
    }

    #[inline]
    fn kind_of<T>(&self, entry: &Entry<T>) -> Kind {
        let fragile = is_fragile(entry);
        if !self.is_trial(entry) {
            return if fragile { Kind::Fragile } else { Kind::SafeToLose };
        }
        if entry.op == OpCode::Multi {
            // A refused multi causes no disconnect. The only risk is that later requests overtake
            // its resend. If it is not fragile, its caller has allowed resends, so nothing waits.
            return if fragile { Kind::TrialMulti } else { Kind::SafeToLose };
        }
        if fragile { Kind::FragileTrial } else { Kind::Trial }
    }

    #[inline]
    fn admit_as(&mut self, kind: Kind, request: SentRequest) -> bool {
        if let Some(earlier) = self.request_to_wait_for(kind, request.required_op) {
            self.closed_until = Some(earlier.id);
            return false;
        }
        match kind {
            Kind::SafeToLose => {}
            Kind::Fragile => self.last_fragile = Some(request),
            Kind::Trial => self.last_trial = Some(request),
            Kind::FragileTrial => {
                self.last_trial = Some(request);
                self.last_fragile = Some(request);
            }
            Kind::TrialMulti => {
                self.last_fragile = Some(request);
                self.closed_until = Some(request.id);
            }
        }
        true
    }

    #[inline]
    fn request_to_wait_for(&self, kind: Kind, required_op: OpSet) -> Option<SentRequest> {
        // Trials of the same operation need not wait for each other. For example, a server that
        // refuses one `createTTL` cannot apply a second one either.
        let has_other_op = |earlier: &SentRequest| earlier.required_op != required_op;
        match kind {
            Kind::SafeToLose => None,
            Kind::Fragile | Kind::TrialMulti => self.last_trial,
            Kind::Trial => self.last_fragile.filter(has_other_op),
            Kind::FragileTrial => self.last_fragile.filter(has_other_op).or(self.last_trial.filter(has_other_op)),
        }
    }

    /// As [`admit`](Self::admit), for a request that must be the only one in flight.
    pub(in crate::session::requests) fn admit_alone<T>(&mut self, entry: &Entry<T>, nothing_in_flight: bool) -> bool {
        let is_admitted = nothing_in_flight && self.admit(entry);
        // If `entry` was admitted, this makes later requests wait for its reply. If not, it makes
        // `entry` wait for the replies to all older requests.
        self.closed_until = Some(entry.id);
        is_admitted
    }

    /// As [`admit`](Self::admit), for the reads from `first` to `last` in one `multiRead`.
    /// The entry of `first` stands for the whole frame.
    pub(in crate::session::requests) fn admit_bundle(&mut self, first: RequestId, last: RequestId) -> bool {
        if self.closed_until.is_some() {
            return false;
        }
        let sent = SentRequest { id: first, required_op: OpSet::of(OpCode::MultiRead) };
        if !self.unproven.overlaps(sent.required_op) {
            return true;
        }
        let is_admitted = self.admit_as(Kind::Trial, sent);
        if is_admitted {
            // If the server refuses the `multiRead`, its reads are resent one by one. Later
            // requests must not overtake them.
            self.closed_until = Some(last);
        }
        is_admitted
    }

    /// Records the request that restores watches after a reconnect. `setWatches2` can be a trial.
    pub(in crate::session) fn note_replay(&mut self, op: OpCode) {
        if self.unproven.contains(op) {
            // It has no id of its own, and precedes the queued requests.
            self.last_trial = Some(SentRequest { id: RequestId::BEFORE_ALL, required_op: OpSet::of(op) });
        }
    }

    /// Notes that the server's version has these operations, and so all those of earlier versions.
    pub(in crate::session::requests) fn mark_supported<T>(&mut self, ops: OpSet, in_flight: &VecDeque<Entry<T>>) {
        self.unproven = self.unproven.without(ops.and_older());
        // The waiting request may now be free to go. If not, `admit` closes the gate again.
        self.closed_until = None;
        // Requests in flight whose operation is now proven are no longer trials.
        self.last_trial = in_flight.iter().rev().find(|entry| self.is_trial(entry)).map(SentRequest::from);
    }

    /// Notes that the server does not support these operations. They are no longer sent to it.
    pub(in crate::session) fn mark_unsupported(&mut self, unsupported: OpSet) {
        self.unproven = self.unproven.without(unsupported);
        self.closed_until = None;
    }
}

fn has_unanswered_up_to(sent: Option<RequestId>, oldest_in_flight: Option<RequestId>) -> bool {
    matches!((sent, oldest_in_flight), (Some(sent), Some(oldest)) if oldest <= sent)
}

/// Returns whether losing the reply to this request would leave an unknown outcome.
///
/// A request that sets a watch is safe to lose, because the watch ends with the connection. The
/// session's own requests are safe to lose too, except `Close`.
fn is_fragile<T>(entry: &Entry<T>) -> bool {
    match &entry.owner {
        Owner::Caller { watch, .. } | Owner::Detached { watch } => watch.is_none() && !entry.resend,
        Owner::Session(internal) => matches!(internal, Internal::Close),
    }
}
