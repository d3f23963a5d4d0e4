//! Divides the time until the session expires among the attempts to reconnect.
//!
//! With 6 s to spend and three servers, each attempt gets 1.5 s, which leaves 1.5 s for a retry.
//! Servers that did not answer their last attempt are *silent*, and together count as one server.
//! If two of the three are silent, they get 1 s each, the third gets 2 s, and 2 s remain.
//!
//! *Guards*, such as held locks, expire before the session does, and can shorten attempts further.
//!
//! The `MIN_*` and `MAX_*` bounds are fractions of the session timeout, `self.timeout`.

use core::time::Duration;

use super::{SHORTEST_ATTEMPT, TimeLeft, divisor};
use crate::session::link::timeout_fractions::{
    MAX_EXTENDED_ATTEMPT, MAX_SINGLE_SERVER_ATTEMPT_AFTER_TAKEOVER, MIN_ATTEMPT, MIN_ATTEMPT_BUDGET,
    MIN_SILENT_SERVER_ATTEMPT_WITH_GUARDS, MIN_SINGLE_SERVER_ATTEMPT_WITH_GUARDS, SINGLE_SERVER_GUARD_RESERVE,
};

/// The server to be dialled next, and how it compares with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct Candidate {
    pub(crate) is_silent: bool,
    pub(crate) silent_servers: usize,
    pub(crate) servers: usize,
}

impl TimeLeft {
    /// Returns how long an attempt may take, so that time is left for the other servers.
    /// `last_connect_time` is how long the last link took to become ready.
    pub(crate) fn attempt_timeout(&self, candidate: Candidate, last_connect_time: Duration) -> Duration {
        // On a slow network, a limit below the usual connect time would fail every attempt. So
        // allow twice that time, but cap it: one slow handshake must not use up the session's time.
        let slow_connect = last_connect_time * 2;
        let slow_network_minimum = slow_connect.min(MAX_EXTENDED_ATTEMPT.of(self.timeout));
        let for_session = if candidate.servers == 1 {
            self.share_of_only_server(slow_network_minimum)
        } else {
            self.share_among_servers(candidate).max(slow_network_minimum).max(SHORTEST_ATTEMPT)
        };
        let Some(limit) = self.attempt_limit_for_guards(candidate) else { return for_session };
        // `slow_connect` needs no cap here, because the result never exceeds `for_session`.
        let for_guards = limit.max(slow_connect).max(SHORTEST_ATTEMPT);
        for_session.min(for_guards)
    }

    fn share_among_servers(&self, candidate: Candidate) -> Duration {
        let Candidate { is_silent, silent_servers, servers } = candidate;
        // `budget()` is the session's remaining time, `self.left`, minus a safety reserve. Servers
        // expire a session up to a tick late, so attempts get some time even with no budget left.
        let budget = self.budget().max(MIN_ATTEMPT_BUDGET.of(self.timeout));
        // One part for each server that is not silent, one for all silent ones, and one to retry.
        let parts = servers.saturating_sub(silent_servers) + usize::from(silent_servers > 0) + 1;
        let part = budget / divisor(parts);
        // Silent servers get no `MIN_ATTEMPT`: together they could then exceed their one part.
        if is_silent { part / divisor(silent_servers) } else { part.max(MIN_ATTEMPT.of(self.timeout)) }
    }

    /// The only server gets one long attempt, in case it is slow. That attempt leaves time for
    /// three short retries. This margin also covers a difference between the clocks of client and
    /// server.
    fn share_of_only_server(&self, slow_network_minimum: Duration) -> Duration {
        let short_attempt = MIN_ATTEMPT.of(self.timeout).max(slow_network_minimum);
        // A session taken over from another process may expire much sooner than `self.left` says.
        // For any other session, `longest` is unlimited.
        let longest = self.cap_if_taken_over(MAX_SINGLE_SERVER_ATTEMPT_AFTER_TAKEOVER);
        self.left.saturating_sub(short_attempt * 3).max(short_attempt).min(longest)
    }

    /// Shortens an attempt only if the saved time has a better use: a second dial of the only
    /// server, or a dial of a server that is not silent. Otherwise a slow server is worth the wait.
    fn attempt_limit_for_guards(&self, candidate: Candidate) -> Option<Duration> {
        let guards_left = self.guards_left?;
        if candidate.servers == 1 {
            let limit = guards_left.saturating_sub(SINGLE_SERVER_GUARD_RESERVE.of(self.timeout));
            return Some(limit.max(MIN_SINGLE_SERVER_ATTEMPT_WITH_GUARDS.of(self.timeout)));
        }
        if candidate.is_silent && candidate.silent_servers < candidate.servers {
            // An equal share of the guards' time, so that the other servers get their turn.
            let limit = guards_left / divisor(candidate.servers);
            return Some(limit.max(MIN_SILENT_SERVER_ATTEMPT_WITH_GUARDS.of(self.timeout)));
        }
        None
    }
}
