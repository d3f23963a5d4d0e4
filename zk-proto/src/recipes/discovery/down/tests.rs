//! Tests the error counts with which service discovery skips failing instances.
//!
//! By default, an instance is *down* while it has two errors within a window of 30 s.

use super::*;

fn at(seconds: u64) -> Instant {
    Instant::ORIGIN + Duration::from_secs(seconds)
}

/// Identifies an instance by its node's name and creation zxid. A service that registers again
/// under the same name gets another zxid, and so counts as a new instance.
fn instance(created: i64) -> Identity {
    ("id".to_string(), Zxid(created))
}

#[test]
fn errors_count_together_within_the_window_and_for_the_same_instance() {
    let policy = DownPolicy::default();
    let mut errors = RecentErrors::default();

    errors.add(instance(1), at(0), &policy);
    assert!(!errors.is_down(&instance(1), at(0), &policy));
    errors.add(instance(1), at(29), &policy);
    assert!(errors.is_down(&instance(1), at(29), &policy));
    assert!(!errors.is_down(&instance(2), at(29), &policy), "instance 2 has no errors");
    assert!(!errors.is_down(&instance(1), at(30), &policy), "the error at 0 s must expire at 30 s");
    errors.add(instance(1), at(31), &policy);
    // The error at 29 s leaves the window at 59 s.
    assert!(errors.is_down(&instance(1), at(58), &policy));
    assert!(!errors.is_down(&instance(1), at(59), &policy));
}

#[test]
fn the_number_of_kept_errors_is_bounded() {
    let policy = DownPolicy::default();
    let mut errors = RecentErrors::default();
    // Each second, instance 1 fails again, and a new instance (2, 3, ...) fails once.
    for second in 0..1_000 {
        errors.add(instance(1), at(second), &policy);
        errors.add(instance(i64::try_from(second).unwrap() + 2), at(second), &policy);
    }
    // What remains is instance 1 and the 30 instances of the 30 s window. Two errors suffice to
    // mark an instance as down, so no more are kept for each.
    assert!(errors.0.len() <= 31 && errors.0.values().all(|errors| errors.len() <= 2), "{}", errors.0.len());
}
