//! Decides by the status of its node whether a candidate leads.

use super::status::LeadershipLoss;
use crate::recipes::lock::{LockStatus, Loss};

/// When a leader counts its leadership as lost while it has no connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum OnSuspend {
    /// As soon as the connection is lost, as Curator does. The server keeps the node, so the same
    /// term goes on when the client reconnects in time.
    #[default]
    GiveUpNow,
    /// When the session may have expired: at
    /// [`Client::valid_until`](crate::client::Client::valid_until). No other candidate can lead
    /// before that, unless another client deletes the node. For programs in which a change of
    /// leaders is expensive.
    UntilPresumedLost,
    /// When the server says so. Another candidate may lead while the connection is lost: **two
    /// leaders at once**, which only [transactions](super::Candidate::transaction) and
    /// [fencing tokens](super::Term::fencing_token) tell apart.
    UntilExpired,
}

/// Whether the candidate with the first node leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TermState {
    Leading,
    /// Not now, but perhaps later with the same node.
    Interrupted(LeadershipLoss),
    /// Not again with this node.
    Ended(LeadershipLoss),
}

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
        for (lock_status, expected) in [
            (LockStatus::Held, [Leading, Leading, Leading]),
            (in_doubt, [Interrupted(Suspended), Leading, Leading]),
            (lost(Loss::Presumed), [Interrupted(Presumed), Interrupted(Presumed), Leading]),
            (lost(Loss::SessionOver), [Ended(SessionOver); 3]),
            (lost(Loss::Removed), [Ended(Removed); 3]),
        ] {
            let states = [GiveUpNow, UntilPresumedLost, UntilExpired].map(|policy| term_state(policy, lock_status));
            assert_eq!(states, expected, "{lock_status:?}");
        }
    }
}
