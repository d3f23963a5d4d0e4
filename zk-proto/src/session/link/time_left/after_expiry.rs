//! Connection timeouts and back-offs for a session that has probably expired.
//!
//! The session may have survived if the ensemble was down: a restarted ensemble keeps it for one
//! more session `timeout`. So a *round*, one attempt at each server, has to fit into that time.
//! With three servers and a timeout of 10 s, one attempt gets 5 s and the others 1.25 s each.

use core::time::Duration;

use super::{Round, SHORTEST_ATTEMPT, SHORTEST_BACKOFF, cap_with_jitter, divisor};
use crate::{
    rng::Rng,
    session::link::timeout_fractions::{
        ALL_BACKOFFS_IN_ROUND, ALL_OTHER_ATTEMPTS, BACKOFF_AFTER_SLOW_ROUND, FAVOURED_ATTEMPT,
        ROUND_INTERVAL_AFTER_EXPIRY,
    },
};

/// One server in each round is *favoured* with a long attempt, in case it is slow.
pub(in crate::session) fn attempt_timeout(timeout: Duration, servers: usize, is_favoured: bool) -> Duration {
    let share = if is_favoured {
        FAVOURED_ATTEMPT.of(timeout)
    } else {
        ALL_OTHER_ATTEMPTS.of(timeout) / divisor(servers.saturating_sub(1))
    };
    share.max(SHORTEST_ATTEMPT)
}

/// Caps the `ordinary` back-off, so that the next attempt or round starts in time.
pub(in crate::session) fn backoff(timeout: Duration, ordinary: Duration, round: Round, rng: &mut Rng) -> Duration {
    let longest = match round {
        // Within a round, the back-offs share a fixed total.
        Round::InProgress { targets } => ALL_BACKOFFS_IN_ROUND.of(timeout) / divisor(targets),
        // Wait for the rest of the interval between rounds. If the round has used it up, still wait
        // briefly, so that clients do not all reconnect at once.
        Round::Finished { took } => {
            ROUND_INTERVAL_AFTER_EXPIRY.of(timeout).saturating_sub(took).max(BACKOFF_AFTER_SLOW_ROUND.of(timeout))
        }
    };
    cap_with_jitter(ordinary, longest.max(SHORTEST_BACKOFF), rng)
}
