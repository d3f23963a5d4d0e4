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
/// * Between rounds there is a *pause*. Its upper bound starts at `initial`, and doubles with each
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
mod tests;
