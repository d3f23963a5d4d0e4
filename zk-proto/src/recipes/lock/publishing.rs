//! Tells a lock's holder whether it still has the lock, and logs a loss.
//!
//! The guard's [background task](super::tracking) watches the node and the session, and passes what
//! it sees to this file. For example, the connection breaks, and `Held` becomes `InDoubt`. If a
//! read after the reconnect finds the node, the status is `Held` again. If no server answers for so
//! long that the session may have expired, the session *lapses*, and the status becomes
//! `Lost(Presumed)`. Each change wakes the holder.
//!
//! An election's leader uses the same guard as a lock, with two differences:
//!
//! | | lock | leader |
//! |---|---|---|
//! | the session and the node survive a lapse | stays lost | `Held` again |
//! | the server keeps refusing to read the node | stays `InDoubt` | `Lost(Presumed)` after a while |

use super::{
    late_work::warn_of_late_work,
    node::GuardedNode,
    own_blocker::wake_waiting_acquires,
    shared::SharedState,
    status::{AfterPresumedLoss, LockStatus, Loss, Observation, is_final, next_status},
};
use crate::{
    Instant,
    client::{Background, Validity},
    recipes::support::{observable::Publisher, report::Report},
};

const PRESUMED_LOST: LockStatus = LockStatus::Lost(Loss::Presumed);

/// The background task's side of a guard.
pub(super) struct StatusPublisher {
    pub(super) client: Background,
    pub(super) node: GuardedNode,
    /// The state that the guard reads. `update` wakes the holder if its closure returns true.
    pub(super) shared: Publisher<SharedState>,
    /// `StayLost` for a lock, `Recover` for a leader.
    after_presumed_loss: AfterPresumedLoss,
    /// True until the first loss. Always false for a leader, because the election logs its losses.
    must_log_loss: bool,
    /// When the guard's validity ends if the server keeps refusing to read the node. The first
    /// refusal sets it to the session's `valid_until`, and a read that finds the node clears it.
    refusal_deadline: Option<Instant>,
    /// Set after a presumed loss: the earliest time at which a server could expire the session.
    /// The task deletes a surviving node no sooner, so that the holder has time to stop.
    earliest_expiry: Option<Instant>,
}

impl StatusPublisher {
    pub(super) fn new(client: Background, node: GuardedNode, shared: Publisher<SharedState>) -> Self {
        let after_presumed_loss = shared.get().after_presumed_loss;
        Self {
            client,
            node,
            shared,
            after_presumed_loss,
            must_log_loss: after_presumed_loss == AfterPresumedLoss::StayLost,
            refusal_deadline: None,
            earliest_expiry: None,
        }
    }

    /// Applies `observation` to the guard's status, and returns the new status.
    pub(super) fn publish(&mut self, observation: Observation) -> LockStatus {
        let SharedState { status: old_status, ignore_lapses_before, .. } = self.shared.get();
        let status = next_status(old_status, observation, self.after_presumed_loss);
        if status == PRESUMED_LOST && old_status != PRESUMED_LOST {
            self.record_presumed_loss(ignore_lapses_before);
        }
        // Log before waking the holder: it may drop the guard, and `log_loss` would then be silent.
        if let LockStatus::Lost(loss) = status {
            self.log_loss(loss);
        }
        self.shared.update(|shared| {
            let has_changed = shared.status != status;
            shared.status = status;
            has_changed
        });
        if matches!(status, LockStatus::InDoubt { .. } | PRESUMED_LOST) {
            self.record_doubt();
        }
        status
    }

    /// Records why the session has lapsed, and when a server could expire it.
    /// `ignore_lapses_before` excludes lapses from before the guard became held.
    fn record_presumed_loss(&mut self, ignore_lapses_before: Instant) {
        self.client.record_lapse_cause(ignore_lapses_before);
        self.earliest_expiry = Some(self.client.earliest_expiry(ignore_lapses_before));
    }

    /// Publishes that a read on the current connection has found the node. It bypasses `publish`,
    /// because the status and `node_seen_on_connection` must change together.
    pub(super) fn publish_node_found(&mut self) {
        self.refusal_deadline = None;
        let Validity { connection, session_confirmed_at, .. } = self.client.check_validity();
        let mut was_in_doubt = false;
        self.shared.update(|shared| {
            // `LockGuard::status` detects a disconnect by itself. So after a reconnect, the program
            // may have seen `InDoubt` even if this task has never published it.
            let has_reconnected = shared.node_seen_on_connection != connection;
            was_in_doubt = shared.status != LockStatus::Held || has_reconnected;
            // A leader recovers here. Ignore the old lapse, or `detect_lapse` would report it
            // again.
            if shared.status == PRESUMED_LOST {
                shared.ignore_lapses_before = session_confirmed_at;
            }
            shared.node_seen_on_connection = connection;
            shared.status = next_status(shared.status, Observation::Confirmed, self.after_presumed_loss);
            was_in_doubt // whether to wake the holder
        });
        if was_in_doubt {
            self.record_doubt();
        }
    }

    /// Handles a read of the node that the server has refused, for example under overload.
    pub(super) fn handle_refused_read(&mut self) {
        match self.refusal_deadline {
            // Many holders stop their work when they are in doubt, so tolerate one refusal. The
            // task retries quickly.
            None => self.refusal_deadline = Some(self.valid_until()),
            Some(deadline) => self.publish_doubt(deadline),
        }
    }

    /// Publishes `InDoubt`. A lock's holder then decides whether to work past `valid_until`.
    ///
    /// A leader may keep leading while in doubt, so it has to be stopped: once the session has
    /// lapsed or `refusal_deadline` has passed, this publishes `Lost(Presumed)` instead.
    pub(super) fn publish_doubt(&mut self, valid_until: Instant) {
        if self.is_election_guard() && (self.has_refusal_deadline_passed() || self.detect_lapse()) {
            self.publish(Observation::Lapsed);
        } else {
            self.publish(Observation::Unconfirmed { valid_until });
        }
    }

    fn has_refusal_deadline_passed(&self) -> bool {
        self.refusal_deadline.is_some_and(|deadline| deadline <= self.client.driver_time())
    }

    /// Publishes that another client has asked the holder to release the lock.
    pub(super) fn publish_revoked(&self) {
        self.shared.update(|shared| {
            let is_new = !shared.is_revoked;
            shared.is_revoked = true;
            is_new
        });
    }

    pub(super) fn is_election_guard(&self) -> bool {
        self.after_presumed_loss == AfterPresumedLoss::Recover
    }

    pub(super) fn is_lost(&self) -> bool {
        matches!(self.shared.get().status, LockStatus::Lost(_))
    }

    pub(super) fn expiry_if_presumed_lost(&self) -> Option<Instant> {
        self.earliest_expiry
    }

    /// Returns the time until which the session is certainly alive.
    pub(super) fn valid_until(&self) -> Instant {
        self.client.valid_until().unwrap_or(self.client.driver_time())
    }

    /// Returns whether the session has lapsed since the guard became held. Like
    /// `LockGuard::status`, this reads the clock and records a lapse that is due.
    pub(super) fn detect_lapse(&self) -> bool {
        self.client.check_validity().has_lapsed_since(self.shared.get().ignore_lapses_before)
    }

    pub(super) fn is_final(&self, status: LockStatus) -> bool {
        is_final(status, self.after_presumed_loss)
    }

    /// A program that has seen `InDoubt` or `Lost(Presumed)` may run `guard =
    /// lock.acquire().await?`, and wait behind its old guard. So this enables a [deadlock
    /// warning](super::own_blocker).
    fn record_doubt(&self) {
        let is_first_doubt = self.shared.with(|shared| {
            let is_first = !shared.was_ever_in_doubt;
            shared.was_ever_in_doubt = true;
            is_first
        });
        if is_first_doubt && !self.is_election_guard() {
            // An acquire that is already waiting now has to start the timer for that warning.
            wake_waiting_acquires(&self.client);
        }
    }

    /// Logs the first loss, unless the program has caused it by releasing the guard or closing the
    /// client.
    fn log_loss(&mut self, loss: Loss) {
        if !self.must_log_loss {
            return;
        }
        self.must_log_loss = false;
        // The guard is gone, or this client has begun to delete the node.
        let is_released = !self.shared.has_subscriber() || self.shared.get().deleter.is_some();
        if !is_released && !self.client.was_closed() {
            Report::LockLost(loss).emit(&self.client, &self.node.path);
            // Warns later if the work under the guard has not stopped by then.
            warn_of_late_work(&self.client, &self.shared, &self.node.path);
        }
    }
}

/// When the client ends, the driver drops its tasks. Dropping `shared` then tells the holder of the
/// loss, but bypasses `publish`, which would log it.
impl Drop for StatusPublisher {
    fn drop(&mut self) {
        self.log_loss(Loss::SessionOver);
    }
}
