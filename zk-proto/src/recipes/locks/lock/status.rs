//! The state machine of a guard: the [`LockStatus`] of a lock, lease, claim or leadership.
//!
//! ```text
//!               Unconfirmed
//!            ──────────────►
//!      Held                    InDoubt
//!       │    ◄──────────────      │
//!       │       Confirmed         │
//!       └────────────┬────────────┘
//!                    ├─── Lapsed ────────► Lost(Presumed)
//!                    ├─── SessionEnded ──► Lost(SessionOver)
//!                    └─── NodeRemoved ───► Lost(Removed)
//! ```
//!
//! Each arrow is an [`Observation`]. Every loss is final, except that an election's leader can
//! [recover](AfterPresumedLoss::Recover) from `Lost(Presumed)`: for a leader, every observation
//! has the same effect in that state as in `InDoubt`.
//!
//! [`next_status`] is the only function that changes a status. Two sides feed it:
//!
//! * The guard's [background task](super::tracking) applies each observation as it happens, and
//!   publishes the result.
//! * The guard's [getters](super::guard::SharedState::current_status) start from the published
//!   status, and apply the observations that the task has not handled yet. So they are correct even
//!   while the task cannot run.

use crate::Instant;

/// The status of a lock, as far as its holder can know it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LockStatus {
    /// The lock is held, as far as the client knows.
    Held,
    /// The client cannot confirm that the lock's node exists: it is disconnected, its server is
    /// read-only, or the server refuses to read the node.
    ///
    /// If a server confirms the node before `valid_until`, the status returns to
    /// [`Held`](Self::Held). That time is an [estimate](super::LockGuard::valid_until), so fence
    /// writes regardless.
    InDoubt {
        /// The client's estimate of the session's earliest expiry, minus a safety margin.
        /// It is a time of the [driver's clock](crate::client::Client::driver_time).
        valid_until: Instant,
    },
    /// The lock is lost.
    Lost(Loss),
}

/// Why a lock was lost, or why its blocking work could not start.
#[derive(Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Loss {
    /// No server answered in time, so the session may have expired. [`Client::last_lapse`] says
    /// why. With ClickHouse Keeper, a guard is presumed lost as soon as the connection ends.
    ///
    /// # When the node is deleted
    ///
    /// The session often survives such an outage, and then the lock's node still exists. The client
    /// does not delete the node at once, because the holder may still be working. It deletes the
    /// node when one of these happens:
    ///
    /// 1. The guard is dropped or released.
    /// 2. [`lost`](super::LockGuard::lost) returns, or [`run`](super::LockGuard::run) returns the
    ///    loss.
    ///
    /// In case 2, the client also waits until the session could have expired. For example,
    /// the timeout is 12 s, and the last request that confirmed the session before the loss was
    /// sent at 0 s. The guard is lost at 9 s (by default, a quarter of the timeout early), but its
    /// node stays until 12 s. So the next holder starts no earlier than it could after a real
    /// expiry.
    ///
    /// An acquire never deletes the node. If one of the same client waits behind it for a session
    /// timeout, it fails with [`LostGuard`](crate::ErrorKind::LostGuard).
    ///
    /// [`Client::last_lapse`]: crate::client::Client::last_lapse
    #[error("no server answered before the session could expire")]
    Presumed,
    /// The session has ended, or the client has: it was closed or detached, its authentication
    /// failed, or its driver was dropped. The server deletes the node when the session ends.
    #[error("the session or the client has ended")]
    SessionOver,
    /// Another client deleted the node, or the servers were restored from a backup that does not
    /// contain it.
    ///
    /// A restore can also keep this node, but bring back the node of an earlier holder. The lock
    /// then belongs to that holder again, and this client deletes its own node.
    #[error("the node was deleted, or the servers were restored")]
    Removed,
    /// The system could not start the thread of [`run_blocking`](super::LockGuard::run_blocking), so
    /// the work has not run. The guard is not lost: retry later, or drop it to let another holder
    /// work. Only `run_blocking` returns this; no [`LockStatus`] contains it.
    #[error("the system cannot start a thread")]
    NoThread,
}

/// Whether [`Loss::Presumed`] is final.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AfterPresumedLoss {
    /// The guard stays lost, even if the session survives. Used for all guards that programs get.
    StayLost,
    /// The guard is held again if the session survives and a server confirms the node. Used for
    /// the node of an election's leader, which then continues its term.
    Recover,
}

/// A fact that the client has learned about a guard's node or session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Observation {
    /// A server has confirmed that the node exists and belongs to the guard's session.
    Confirmed,
    /// The last confirmation is out of date, for example because the connection was lost. The
    /// session cannot expire before `valid_until`.
    Unconfirmed { valid_until: Instant },
    /// No server has answered for so long that the session may have expired.
    Lapsed,
    /// The guard's session or its client has ended.
    SessionEnded,
    /// The node no longer exists, or a restore has brought back a contender that is ahead of it.
    NodeRemoved,
}

/// Returns the status of a guard after `observation`.
pub(super) fn next_status(status: LockStatus, observation: Observation, policy: AfterPresumedLoss) -> LockStatus {
    if is_final(status, policy) {
        return status;
    }
    match observation {
        Observation::Confirmed => LockStatus::Held,
        Observation::Unconfirmed { valid_until } => LockStatus::InDoubt { valid_until },
        Observation::Lapsed => LockStatus::Lost(Loss::Presumed),
        Observation::SessionEnded => LockStatus::Lost(Loss::SessionOver),
        Observation::NodeRemoved => LockStatus::Lost(Loss::Removed),
    }
}

/// Returns whether no observation can change `status` any more.
pub(super) fn is_final(status: LockStatus, policy: AfterPresumedLoss) -> bool {
    match status {
        LockStatus::Held | LockStatus::InDoubt { .. } => false,
        LockStatus::Lost(Loss::Presumed) => policy == AfterPresumedLoss::StayLost,
        LockStatus::Lost(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    #[test]
    fn every_loss_is_final_except_the_presumed_loss_of_a_leader() {
        struct Case {
            status: LockStatus,
            policy: AfterPresumedLoss,
            expected: [LockStatus; 5],
        }
        use AfterPresumedLoss::{Recover, StayLost};
        use Observation::{Confirmed, Lapsed, NodeRemoved, SessionEnded, Unconfirmed};
        let later = Instant::ORIGIN + Duration::from_secs(5);
        let held = LockStatus::Held;
        // The two deadlines differ, to show that `Unconfirmed` replaces the previous one.
        let old_doubt = LockStatus::InDoubt { valid_until: Instant::ORIGIN };
        let new_doubt = LockStatus::InDoubt { valid_until: later };
        let presumed = LockStatus::Lost(Loss::Presumed);
        let over = LockStatus::Lost(Loss::SessionOver);
        let removed = LockStatus::Lost(Loss::Removed);

        // Each observation is applied separately to a row's `status`. `expected` has the results in
        // the same order.
        let observations = [Confirmed, Unconfirmed { valid_until: later }, Lapsed, SessionEnded, NodeRemoved];
        let cases = [
            // Until the guard is lost, the observation alone decides.
            Case { status: held, policy: StayLost, expected: [held, new_doubt, presumed, over, removed] },
            Case { status: held, policy: Recover, expected: [held, new_doubt, presumed, over, removed] },
            Case { status: old_doubt, policy: StayLost, expected: [held, new_doubt, presumed, over, removed] },
            Case { status: old_doubt, policy: Recover, expected: [held, new_doubt, presumed, over, removed] },
            // The policies differ only after a presumed loss.
            Case { status: presumed, policy: StayLost, expected: [presumed; 5] },
            // A leader can recover, so it reacts to each observation as if it were not lost.
            Case { status: presumed, policy: Recover, expected: [held, new_doubt, presumed, over, removed] },
            // The node is certainly gone, so even a leader cannot recover.
            Case { status: over, policy: StayLost, expected: [over; 5] },
            Case { status: over, policy: Recover, expected: [over; 5] },
            Case { status: removed, policy: StayLost, expected: [removed; 5] },
            Case { status: removed, policy: Recover, expected: [removed; 5] },
        ];
        for Case { status, policy, expected } in cases {
            let actual = observations.map(|observation| next_status(status, observation, policy));
            assert_eq!(actual, expected, "from {status:?} with {policy:?}");
        }
    }
}
