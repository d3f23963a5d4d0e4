//! [`RetryPolicy`]: the program's choice of how often and when a recipe retries after a conflict.

use core::time::Duration;

use super::backoff::random_fraction;

/// When to retry an operation that failed because another client has written first: how often,
/// after which pauses, and for how long in total.
///
/// A policy has no state: [`pause`](Self::pause) takes the time and a random number as arguments.
/// Create one with [`never`](Self::never), [`fixed`](Self::fixed) or
/// [`exponential`](Self::exponential). The last two retry for ever, unless they get a number of
/// [`attempts`](Self::attempts) or a [`deadline`](Self::deadline). If a policy has no deadline,
/// recipes use the client's [`request_timeout`](crate::client::Builder::request_timeout).
///
/// ```
/// use std::time::Duration;
/// # use zk_proto::recipes::RetryPolicy;
///
/// let first = Duration::from_millis(10);
/// let longest = Duration::from_secs(1);
/// let policy = RetryPolicy::exponential(first, longest).attempts(8);
/// let elapsed = Duration::ZERO;
/// let random = u64::MAX / 2;
/// assert_eq!(policy.pause(1, elapsed, random), Some(Duration::ZERO));
/// assert!(policy.pause(7, elapsed, random).is_some());
/// assert_eq!(policy.pause(8, elapsed, random), None);
/// ```
///
/// Lost connections and throttled requests do not count as attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RetryPolicy {
    pauses: Pauses,
    /// `None` for no limit.
    pub(in crate::recipes) attempts: Option<u32>,
    pub(in crate::recipes) deadline: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Pauses {
    Fixed(Duration),
    Exponential { base: Duration, cap: Duration },
}

/// Retries for ever, with pauses that grow from 10 ms to 1 s.
impl Default for RetryPolicy {
    fn default() -> Self {
        Self::exponential(Duration::from_millis(10), Duration::from_secs(1))
    }
}

impl RetryPolicy {
    /// Makes one attempt and no other.
    pub const fn never() -> Self {
        Self::fixed(Duration::ZERO).attempts(1)
    }

    /// Pauses for the same time before each retry.
    pub const fn fixed(pause: Duration) -> Self {
        Self { pauses: Pauses::Fixed(pause), attempts: None, deadline: None }
    }

    /// Makes the second attempt without a pause. Later pauses are random, so that competing clients
    /// drift apart. Their maximum is `base` before the third attempt, and then doubles each time,
    /// up to `cap`.
    pub const fn exponential(base: Duration, cap: Duration) -> Self {
        Self { pauses: Pauses::Exponential { base, cap }, attempts: None, deadline: None }
    }

    /// Limits the number of attempts, including the first.
    pub const fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = Some(attempts);
        self
    }

    /// Limits the total time, including lost connections. No attempt starts later.
    pub const fn deadline(mut self, limit: Duration) -> Self {
        self.deadline = Some(limit);
        self
    }

    /// Returns how long to pause before the next attempt, or `None` to give up. `failures` is the
    /// number of failed attempts, at least one, and `elapsed` the time since the first one started.
    pub fn pause(&self, failures: u32, elapsed: Duration, random: u64) -> Option<Duration> {
        if self.attempts.is_some_and(|attempts| failures >= attempts) {
            return None;
        }
        let pause = match self.pauses {
            Pauses::Fixed(pause) => pause,
            // The maximum pause is zero after one failure, `base` after two, and then doubles.
            Pauses::Exponential { base, cap } => match failures.checked_sub(2) {
                None => Duration::ZERO,
                Some(doublings) => random_fraction(doubled(base, doublings).min(cap), random),
            },
        };
        match self.deadline {
            Some(limit) if elapsed.saturating_add(pause) >= limit => None,
            Some(_) | None => Some(pause),
        }
    }
}

fn doubled(base: Duration, doublings: u32) -> Duration {
    2_u32.checked_pow(doublings).map_or(Duration::MAX, |factor| base.saturating_mul(factor))
}

#[cfg(test)]
mod tests {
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
}
