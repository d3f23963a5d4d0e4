//! Ends guards one session timeout after the latest *proof*: a request that a quorum has committed.
//!
//! A leader that is cut off answers handshakes, heartbeats and `sync`s alone, for up to `syncLimit`
//! ticks. The other servers may notice first, elect a new leader, and expire the session meanwhile.
//! But a new leader starts only after a quorum has joined it, and gives each session a full
//! timeout. That quorum overlaps every quorum of the old leader. So the session lasts for a timeout
//! after the client sent a request that was committed.
//!
//! Any successful write is a proof. A client with guards that writes nothing sends a
//! [`QuorumSync`](crate::request::QuorumSync) instead. The other deadline of
//! [`liveness`](super::liveness) still applies, because a write that a follower has forwarded does
//! not renew the session on the current leader.
//!
//! Two kinds of server need no proof: a standalone one, and ClickHouse Keeper, which commits every
//! heartbeat.

use bytes::Bytes;

use super::{
    Session,
    link::phase::Phase,
    requests::entry::{Internal, Owner},
};
use crate::{
    Instant, Zxid,
    code::{ErrorCode, OpCode},
    record::ReplyHeader,
    request::MultiFailure,
};

/// How many proofs an idle holder sends per session timeout.
///
/// This is the lowest rate at which a guard survives an outage as long as it does without proofs.
/// In the worst case, the last `sync` is an eighth of the timeout old, and the margin takes a
/// quarter. A third plus the allowance for drift is as much: 1/8 + 1/4 = 1/3 + 1/24.
const PROOFS_PER_TIMEOUT: u64 = 3;

/// A proof ends this part of the timeout early, because the servers' clocks may run faster.
const DRIFT_DIVISOR: u64 = 24;

#[derive(Debug, Default)]
pub(super) struct Proof {
    /// Whether the session is on an ensemble of ZooKeeper servers, and the program wants proofs.
    is_needed: bool,
    /// Whether a guard relies on proofs.
    has_guards: bool,
    /// When the latest committed request was sent.
    committed: Option<Instant>,
    request: Request,
}

/// The state of the `QuorumSync` on the current link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Request {
    #[default]
    None,
    Due,
    InFlight,
    /// The server has refused it, and it is retried at this time.
    RetryAt(Instant),
}

impl Proof {
    /// Limits the time of a confirmation, so that guards end before their proof does.
    ///
    /// Guards end a timeout minus `margin_nanos` after the returned time.
    #[inline]
    pub(super) fn limit(&self, confirmed: Instant, timeout_nanos: u64, margin_nanos: u64) -> Instant {
        if !self.is_relied_on() {
            return confirmed;
        }
        let credit = margin_nanos.saturating_sub(timeout_nanos / DRIFT_DIVISOR);
        confirmed.min(self.committed_at().plus_nanos(credit))
    }

    /// Returns whether a server has answered a request that was sent after a proof was due.
    pub(super) fn is_overdue_at(&self, confirmed: Instant, timeout_nanos: u64) -> bool {
        self.is_relied_on() && self.renewal_at(timeout_nanos) < confirmed
    }

    /// Returns when the guards need the next `QuorumSync`.
    #[inline]
    pub(super) fn due_at(&self, timeout_nanos: u64) -> Option<Instant> {
        if !self.is_relied_on() {
            return None;
        }
        match self.request {
            Request::None => Some(self.renewal_at(timeout_nanos)),
            Request::RetryAt(at) => Some(at.max(self.renewal_at(timeout_nanos))),
            Request::Due | Request::InFlight => None,
        }
    }

    pub(super) fn request(&mut self) {
        if self.request != Request::InFlight {
            self.request = Request::Due;
        }
    }

    #[inline]
    pub(super) fn wants_request(&self) -> bool {
        self.request == Request::Due
    }

    pub(super) fn handle_request_sent(&mut self) {
        self.request = Request::InFlight;
    }

    pub(super) fn handle_new_link(&mut self) {
        self.request = Request::None;
    }

    /// Forgets the session. Its guards remain until the program gives them up.
    pub(super) fn handle_end(&mut self) {
        *self = Self { has_guards: self.has_guards, ..Self::default() };
    }

    #[inline]
    fn is_relied_on(&self) -> bool {
        self.is_needed && self.has_guards
    }

    fn committed_at(&self) -> Instant {
        self.committed.unwrap_or(Instant::ORIGIN)
    }

    fn renewal_at(&self, timeout_nanos: u64) -> Instant {
        self.committed.map_or(Instant::ORIGIN, |at| at.plus_nanos(timeout_nanos / PROOFS_PER_TIMEOUT))
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Records the reply to `in_flight[index]` if it is a proof.
    #[inline(always)]
    pub(super) fn record_proof(&mut self, index: usize, header: &ReplyHeader, zxid_before: Zxid, body: &Bytes) {
        if !self.liveness.proof.is_needed && !(is_from_ensemble(header.zxid) && self.begin_proofs(zxid_before)) {
            return;
        }
        let Phase::Ready(ready) = &self.phase else { return };
        let entry = &ready.in_flight[index];
        let failure = || if header.err == ErrorCode::Ok { failed_op(body) } else { Some(header.err) };
        let is_committed = if matches!(entry.owner, Owner::Session(Internal::Proof)) {
            // A failed check is committed too. Other refusals, such as throttling, need no quorum.
            let is_committed = matches!(failure(), None | Some(ErrorCode::NoNode | ErrorCode::NoAuth));
            self.liveness.proof.request =
                if is_committed { Request::None } else { Request::RetryAt(self.liveness.next_sync_after(self.now)) };
            is_committed
        } else if entry.op == OpCode::Multi {
            failure().is_none()
        } else {
            entry.is_write() && header.err == ErrorCode::Ok
        };
        if is_committed {
            let proof = &mut self.liveness.proof;
            proof.committed = proof.committed.max(entry.sent);
        }
    }

    /// Handles a new link. A session that resumes from a ticket may have guards before its first
    /// reply, and its handshake is no proof.
    pub(super) fn resume_proofs(&mut self) {
        self.liveness.proof.is_needed |= is_from_ensemble(self.last_zxid) && self.can_prove();
    }

    /// Handles the first reply from an ensemble. Returns whether guards need proofs from now on.
    fn begin_proofs(&mut self, zxid_before: Zxid) -> bool {
        if !self.can_prove() {
            return false;
        }
        // A standalone server has grown into an ensemble. Until now, it alone decided on expiry.
        if self.liveness.proof.has_guards && zxid_before > Zxid(0) && !is_from_ensemble(zxid_before) {
            self.liveness.proof.committed = self.liveness.confirmed();
        }
        self.liveness.proof.is_needed = true;
        true
    }

    fn can_prove(&self) -> bool {
        self.config.quorum_proofs && self.liveness.has_zookeeper_leader()
    }

    /// Returns whether guards rely on proofs, and the session has had one or needs none. Only a reply
    /// shows whether it needs them.
    pub(super) fn is_ever_proven(&self) -> bool {
        let proof = &self.liveness.proof;
        proof.has_guards && if proof.is_needed { proof.committed.is_some() } else { self.last_zxid > Zxid(0) }
    }

    pub(crate) fn set_relies_on_proofs(&mut self, has_guards: bool) {
        self.liveness.proof.has_guards = has_guards;
    }

    #[cfg(feature = "client")]
    pub(crate) fn relies_on_proofs(&self) -> bool {
        self.liveness.proof.has_guards
    }

    /// Sends a [proof](crate::Config::quorum_proofs) ahead of all queued requests, if a
    /// [holder](Self::set_holding) would need one at `now`. A waiter saves a round trip if it calls
    /// this before it lists the lock's nodes.
    pub fn renew_proof(&mut self, now: Instant) {
        let proof = &self.liveness.proof;
        let is_due = proof.is_needed && proof.renewal_at(self.liveness.timeout_nanos()) <= now;
        if is_due && self.liveness.has_zookeeper_leader() {
            self.liveness.proof.request();
        }
    }

    /// Returns whether the session needs no [proof](crate::Config::quorum_proofs), or has one that
    /// leaves time at `now` to renew it. A holder for which a lapse is final begins only then.
    pub fn has_proof(&self, now: Instant) -> bool {
        let proof = &self.liveness.proof;
        let max_age = 2 * (self.liveness.timeout_nanos() / PROOFS_PER_TIMEOUT);
        !proof.is_needed || proof.committed.is_some_and(|at| now <= at.plus_nanos(max_age))
    }
}

/// Returns whether the epoch of `zxid` is above 0. Each leader begins a new epoch, and a standalone
/// server never does.
#[inline(always)]
pub(super) fn is_from_ensemble(zxid: Zxid) -> bool {
    zxid.0 >> 32 > 0
}

fn failed_op(multi_reply: &Bytes) -> Option<ErrorCode> {
    MultiFailure::in_reply(multi_reply).map(|failure| failure.error)
}
