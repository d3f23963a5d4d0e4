//! The delays between dials.
//!
//! When a server dies, all of its clients look for another one at once; when the whole ensemble
//! dies, all clients keep dialling until it is back. So there are three rules. After the loss of a
//! connection that was working, the client dials at once. Within a round over all servers, dials
//! follow each other after short random delays. Between rounds there is a pause, which doubles each
//! time and differs for each client.

use core::time::Duration;

use crate::rng::Rng;

/// How quickly servers are dialled again.
///
/// A *round* is one dial to each server.
///
/// * The first dial after a disconnect is immediate, if the connection had answered a request and
///   lasted for a second, and the server has not violated the protocol.
/// * Within a round, the delay between dials is random, up to `initial`.
/// * Between rounds, the client pauses. The upper bound starts at `initial`, and doubles with each
///   round up to `max`. The actual pause is between half of that bound and all of it.
///
/// If `initial` is zero, there are no pauses.
///
/// Once there is a session, the client shortens pauses so that they do not let it expire:
///
/// * A server may keep the session for one and a half session timeouts after a disconnect. In that
///   period, the pause before a server is redialled is at most half of the remaining time. Near the
///   period's end, the limit is a twentieth of the session timeout.
/// * Later pauses are at most half of the session timeout, because a restarted ensemble keeps old
///   sessions for one timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The pause after the first round, and the longest delay within a round. Default 100 ms.
    pub initial: Duration,
    /// The longest pause. Default 2 s, as in Java's client. It can delay a reconnect by that much.
    pub max: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { initial: Duration::from_millis(100), max: Duration::from_secs(2) }
    }
}

impl Backoff {
    /// Returns how long to wait before the next dial. `failures` counts the dials since a
    /// connection last worked.
    pub(crate) fn delay(&self, failures: u32, servers: usize, rng: &mut Rng) -> Duration {
        let servers = u32::try_from(servers).unwrap_or(u32::MAX).max(1);
        let failed_rounds = failures / servers;
        let failures_in_round = failures % servers;
        match (failed_rounds, failures_in_round) {
            (0, 0) => Duration::ZERO,
            // A round has just ended.
            (rounds, 0) => {
                let longest = self.max_pause(rounds);
                between(longest / 2, longest, rng)
            }
            (_, _) => between(Duration::ZERO, self.initial.min(self.max), rng),
        }
    }

    /// Returns the longest pause after `rounds` failed rounds. `rounds` must be at least 1.
    fn max_pause(&self, rounds: u32) -> Duration {
        let factor = 1_u32.checked_shl(rounds - 1).unwrap_or(u32::MAX);
        self.initial.saturating_mul(factor).min(self.max)
    }
}

/// Returns a random duration from `least` up to `limit`.
pub(crate) fn between(least: Duration, limit: Duration, rng: &mut Rng) -> Duration {
    let span = u64::try_from((limit - least).as_nanos()).unwrap_or(u64::MAX);
    least + Duration::from_nanos(rng.below(span))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_short_within_a_round_and_double_between_rounds() {
        struct Case {
            failures: u32,
            servers: usize,
            min_ms: u64,
            max_ms: u64,
        }
        let backoff = Backoff::default();
        let table = [
            // The first dial is immediate.
            Case { failures: 0, servers: 1, min_ms: 0, max_ms: 0 },
            // With one server, each failure ends a round.
            Case { failures: 1, servers: 1, min_ms: 50, max_ms: 100 },
            Case { failures: 2, servers: 1, min_ms: 100, max_ms: 200 },
            Case { failures: 3, servers: 1, min_ms: 200, max_ms: 400 },
            Case { failures: 5, servers: 1, min_ms: 800, max_ms: 1_600 },
            Case { failures: 6, servers: 1, min_ms: 1_000, max_ms: 2_000 },
            Case { failures: 8, servers: 1, min_ms: 1_000, max_ms: 2_000 },
            // 32 or more doublings would overflow a `u32`.
            Case { failures: 33, servers: 1, min_ms: 1_000, max_ms: 2_000 },
            Case { failures: 34, servers: 1, min_ms: 1_000, max_ms: 2_000 },
            Case { failures: u32::MAX, servers: 1, min_ms: 1_000, max_ms: 2_000 },
            // With three servers, only every third failure ends a round.
            Case { failures: 0, servers: 3, min_ms: 0, max_ms: 0 },
            Case { failures: 1, servers: 3, min_ms: 0, max_ms: 100 },
            Case { failures: 2, servers: 3, min_ms: 0, max_ms: 100 },
            Case { failures: 3, servers: 3, min_ms: 50, max_ms: 100 },
            Case { failures: 4, servers: 3, min_ms: 0, max_ms: 100 },
            Case { failures: 5, servers: 3, min_ms: 0, max_ms: 100 },
            Case { failures: 6, servers: 3, min_ms: 100, max_ms: 200 },
            Case { failures: 9, servers: 3, min_ms: 200, max_ms: 400 },
            Case { failures: 30, servers: 3, min_ms: 1_000, max_ms: 2_000 },
            // The delay within a round stays short, however many rounds have failed.
            Case { failures: 31, servers: 3, min_ms: 0, max_ms: 100 },
            // Extreme counts: a round that never ends, and an empty list, which counts as one
            // server.
            Case { failures: 1, servers: usize::MAX, min_ms: 0, max_ms: 100 },
            Case { failures: 1, servers: 0, min_ms: 50, max_ms: 100 },
        ];

        for Case { failures, servers, min_ms, max_ms } in table {
            let min = Duration::from_millis(min_ms);
            let max = Duration::from_millis(max_ms);
            let case = alloc::format!("{failures} failures, {servers} servers");
            let mut shortest_seen = Duration::MAX;
            let mut longest_seen = Duration::ZERO;
            for seed in 0..=255 {
                let delay = backoff.delay(failures, servers, &mut Rng::new([seed; 32]));
                assert!((min..=max).contains(&delay), "{case}, seed {seed}: {delay:?} is out of range");
                shortest_seen = shortest_seen.min(delay);
                longest_seen = longest_seen.max(delay);
            }
            // The samples come within 5 % of both ends of the range, so clients drift apart.
            let margin = (max - min) / 20;
            assert!(shortest_seen <= min + margin, "{case}: no delay was below {shortest_seen:?}");
            assert!(longest_seen >= max - margin, "{case}: no delay was above {longest_seen:?}");
        }
    }

    #[test]
    fn a_zero_initial_delay_disables_the_back_off() {
        let backoff = Backoff { initial: Duration::ZERO, ..Backoff::default() };

        for failures in 0..100 {
            assert_eq!(backoff.delay(failures, 3, &mut Rng::new([1; 32])), Duration::ZERO);
        }
    }

    #[test]
    fn the_limit_holds_even_below_the_initial_delay() {
        let max = Duration::from_millis(10);
        let backoff = Backoff { initial: Duration::from_secs(1), max };

        for failures in 0..100 {
            assert!(backoff.delay(failures, 3, &mut Rng::new([1; 32])) <= max);
        }
    }

    #[test]
    fn extreme_settings_do_not_overflow() {
        let backoff = Backoff { initial: Duration::MAX, max: Duration::MAX };

        for failures in [0, 1, 2, 3, 64, u32::MAX] {
            for servers in [0, 1, 2, usize::MAX] {
                backoff.delay(failures, servers, &mut Rng::new([1; 32]));
            }
        }
    }
}
