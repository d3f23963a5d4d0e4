//! Tests [`next_status`], which updates the status of a lock's guard after an [`Observation`]:
//! something that the client has learned about the guard's node or session.
//!
//! A loss is *presumed* if no server has answered for so long that the session may have expired.
//! The session and the node may still exist, so a policy decides whether that loss is final. Locks
//! use `StayLost`. An election's leader uses `Recover`, so that it can continue its term.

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

    // Each observation is applied separately to a row's `status`. `expected` has the results in the
    // same order.
    let observations = [
        // A server has confirmed that the node still belongs to the session.
        Confirmed,
        // The connection is lost, for example, but the session cannot expire before `later`.
        Unconfirmed { valid_until: later },
        // That deadline has passed without a reply.
        Lapsed,
        SessionEnded,
        NodeRemoved,
    ];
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
