//! Unit tests of `recipes::lock::status`.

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
    let old_doubt = LockStatus::InDoubt { valid_until: Instant::ORIGIN };
    let new_doubt = LockStatus::InDoubt { valid_until: later };
    let presumed = LockStatus::Lost(Loss::Presumed);
    let over = LockStatus::Lost(Loss::SessionOver);
    let removed = LockStatus::Lost(Loss::Removed);

    // Each row has the status after each of these observations.
    let observations = [Confirmed, Unconfirmed { valid_until: later }, Lapsed, SessionEnded, NodeRemoved];
    let cases = [
        Case { status: held, policy: StayLost, expected: [held, new_doubt, presumed, over, removed] },
        Case { status: held, policy: Recover, expected: [held, new_doubt, presumed, over, removed] },
        Case { status: old_doubt, policy: StayLost, expected: [held, new_doubt, presumed, over, removed] },
        Case { status: old_doubt, policy: Recover, expected: [held, new_doubt, presumed, over, removed] },
        Case { status: presumed, policy: StayLost, expected: [presumed; 5] },
        Case { status: presumed, policy: Recover, expected: [held, new_doubt, presumed, over, removed] },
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
