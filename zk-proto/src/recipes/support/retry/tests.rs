//! Tests of `RetryPolicy`, which decides whether a failed write is retried, and after what pause.

use super::*;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Random numbers that select (almost) the full maximum pause, half of it, and a quarter.
const FULL: u64 = u64::MAX;
const HALF: u64 = 1 << 63;
const QUARTER: u64 = 1 << 62;

#[test]
fn each_policy_pauses_and_gives_up_as_documented() {
    struct Case {
        policy: RetryPolicy,
        failures: u32,
        elapsed: Duration,
        random: u64,
        expected: Option<Duration>,
    }
    let fixed = RetryPolicy::fixed(ms(7));
    let exponential = RetryPolicy::exponential(ms(10), ms(1_000));
    let cases = [
        Case { policy: RetryPolicy::never(), failures: 1, elapsed: ms(0), random: FULL, expected: None },
        Case { policy: fixed, failures: 1, elapsed: ms(0), random: 0, expected: Some(ms(7)) },
        Case { policy: fixed, failures: u32::MAX, elapsed: Duration::MAX, random: 0, expected: Some(ms(7)) },
        Case { policy: fixed.attempts(3), failures: 2, elapsed: ms(0), random: 0, expected: Some(ms(7)) },
        Case { policy: fixed.attempts(3), failures: 3, elapsed: ms(0), random: 0, expected: None },
        Case { policy: fixed.deadline(ms(100)), failures: 1, elapsed: ms(92), random: 0, expected: Some(ms(7)) },
        // 93 ms + 7 ms reaches the deadline.
        Case { policy: fixed.deadline(ms(100)), failures: 1, elapsed: ms(93), random: 0, expected: None },
        // The first retry is immediate. Then the maximum pause doubles from 10 ms, up to 1 s.
        Case { policy: exponential, failures: 1, elapsed: ms(0), random: FULL, expected: Some(ms(0)) },
        Case { policy: exponential, failures: 2, elapsed: ms(0), random: HALF, expected: Some(ms(5)) },
        Case { policy: exponential, failures: 3, elapsed: ms(0), random: HALF, expected: Some(ms(10)) },
        Case { policy: exponential, failures: 4, elapsed: ms(0), random: QUARTER, expected: Some(ms(10)) },
        Case { policy: exponential, failures: 20, elapsed: ms(0), random: HALF, expected: Some(ms(500)) },
        Case { policy: exponential, failures: u32::MAX, elapsed: ms(0), random: HALF, expected: Some(ms(500)) },
        Case { policy: exponential, failures: 20, elapsed: ms(0), random: 0, expected: Some(ms(0)) },
        Case { policy: exponential.deadline(ms(400)), failures: 20, elapsed: ms(0), random: HALF, expected: None },
        Case { policy: exponential.attempts(0), failures: 1, elapsed: ms(0), random: 0, expected: None },
    ];
    for Case { policy, failures, elapsed, random, expected } in cases {
        assert_eq!(policy.pause(failures, elapsed, random), expected, "{policy:?} after {failures} failures");
    }
}

#[test]
fn no_pause_is_longer_than_the_cap_and_none_overflows() {
    for (base, cap) in [(ms(3), ms(40)), (Duration::MAX, Duration::MAX)] {
        let policy = RetryPolicy::exponential(base, cap);
        for failures in 1..200 {
            for random in [0, 1, FULL / 3, FULL] {
                let pause = policy.pause(failures, ms(0), random).expect("the policy never gives up");
                assert!(pause <= cap, "{pause:?}");
            }
        }
    }
}
