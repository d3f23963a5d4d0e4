//! Decides how long a leader keeps leading after a disconnect.
//!
//! The leader holds a ZooKeeper lock. On a disconnect, the lock's status changes from `Held` to
//! `InDoubt`. It becomes `Lost(Presumed)` when the session may have expired, and
//! `Lost(SessionOver)` when it has. `OnSuspend` selects at which of these the leader stops.

use super::leadership::LeadershipLoss;
use crate::recipes::lock::{LockStatus, Loss};

/// When a leader that has lost its connection stops leading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OnSuspend {
    /// As soon as the connection is lost, as in Curator. The server keeps the leader's node, so the
    /// same term continues if the client reconnects in time.
    #[default]
    GiveUpNow,
    /// When the session may have expired, at
    /// [`Client::valid_until`](crate::client::Client::valid_until). No other candidate can lead
    /// before that time, unless another client deletes the leader's node. Use this if a change of
    /// leader is expensive.
    UntilPresumedLost,
    /// Only when a server reports that the session has expired. Another candidate can take over
    /// during the outage, so there can be **two leaders at once**. Only
    /// [transactions](super::Candidate::transaction) and
    /// [fencing tokens](super::Term::fencing_token) tell them apart.
    UntilExpired,
}

/// Whether the candidate whose node is first in the queue leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TermState {
    Leading,
    /// The candidate does not lead now, but may lead again with the same node.
    Interrupted(LeadershipLoss),
    /// The candidate will never lead again with this node.
    Ended(LeadershipLoss),
}

/// Returns what the lock's status means for the term. The candidate's background task and getters
/// such as `Candidate::is_leading` both use this, so they always agree.
pub(super) fn term_state(on_suspend: OnSuspend, lock_status: LockStatus) -> TermState {
    match (lock_status, on_suspend) {
        (LockStatus::Held, _)
        | (LockStatus::InDoubt { .. }, OnSuspend::UntilPresumedLost | OnSuspend::UntilExpired)
        | (LockStatus::Lost(Loss::Presumed), OnSuspend::UntilExpired) => TermState::Leading,
        (LockStatus::InDoubt { .. }, OnSuspend::GiveUpNow) => TermState::Interrupted(LeadershipLoss::Suspended),
        (LockStatus::Lost(Loss::Presumed), OnSuspend::GiveUpNow | OnSuspend::UntilPresumedLost) => {
            TermState::Interrupted(LeadershipLoss::Presumed)
        }
        (LockStatus::Lost(Loss::SessionOver), _) => TermState::Ended(LeadershipLoss::SessionOver),
        (LockStatus::Lost(Loss::Removed), _) => TermState::Ended(LeadershipLoss::Removed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Instant;

    #[test]
    fn each_policy_decides_how_long_a_leader_without_a_connection_leads() {
        use LeadershipLoss::{Presumed, Removed, SessionOver, Suspended};
        use OnSuspend::{GiveUpNow, UntilExpired, UntilPresumedLost};
        use TermState::{Ended, Interrupted, Leading};
        let in_doubt = LockStatus::InDoubt { valid_until: Instant::ORIGIN };
        let lost = LockStatus::Lost;
        let policies = [GiveUpNow, UntilPresumedLost, UntilExpired];
        for (lock_status, expected) in [
            (LockStatus::Held, [Leading, Leading, Leading]),
            (in_doubt, [Interrupted(Suspended), Leading, Leading]),
            (lost(Loss::Presumed), [Interrupted(Presumed), Interrupted(Presumed), Leading]),
            (lost(Loss::SessionOver), [Ended(SessionOver); 3]),
            (lost(Loss::Removed), [Ended(Removed); 3]),
        ] {
            let states = policies.map(|policy| term_state(policy, lock_status));
            assert_eq!(states, expected, "{lock_status:?}");
        }
    }
}
