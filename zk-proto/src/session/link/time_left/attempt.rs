//! Divides the time until the session expires among the attempts to reconnect.
//!
//! The *budget* is the time `left` until then, minus a safety reserve. The bounds (`MIN_…`,
//! `MAX_…`) are fractions of the session `timeout`.
//!
//! With a 6 s budget and three servers, each attempt gets 1.5 s, which leaves 1.5 s for a retry.
//! Servers that did not answer their last attempt are *silent*, and together count as one server.
//! If two of the three are silent, they get 1 s each, the third gets 2 s, and 2 s remain.
//!
//! *Guards*, such as held locks, expire before the session does, and can shorten attempts further.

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
        // Allow twice the last connect time, or every attempt could fail on a slow network.
        let needed_to_connect = last_connect_time * 2;
        let for_session = self.timeout_for_session(candidate, needed_to_connect);
        let Some(for_guards) = self.timeout_for_guards(candidate, needed_to_connect) else { return for_session };
        for_session.min(for_guards)
    }

    fn timeout_for_session(&self, candidate: Candidate, needed_to_connect: Duration) -> Duration {
        // One slow handshake must not make later attempts use up the session's time.
        let needed_to_connect = needed_to_connect.min(MAX_EXTENDED_ATTEMPT.of(self.timeout));
        if candidate.servers == 1 {
            return self.share_of_only_server(needed_to_connect);
        }
        self.share_among_servers(candidate).max(needed_to_connect).max(SHORTEST_ATTEMPT)
    }

    fn share_among_servers(&self, candidate: Candidate) -> Duration {
        let Candidate { is_silent, silent_servers, servers } = candidate;
        // The session may outlive its budget, so even late attempts need enough time to succeed.
        let budget = self.budget().max(MIN_ATTEMPT_BUDGET.of(self.timeout));
        // One part for each server that is not silent, one for all silent ones, and one to retry.
        let parts = servers.saturating_sub(silent_servers) + usize::from(silent_servers > 0) + 1;
        let part = budget / divisor(parts);
        // Silent servers get no `MIN_ATTEMPT`: together they could then exceed their one part.
        if is_silent { part / divisor(silent_servers) } else { part.max(MIN_ATTEMPT.of(self.timeout)) }
    }

    /// Gives a single server one long attempt, in case it is slow, and keeps time for three short
    /// retries. That time doubles as the safety reserve, so this starts from `left`.
    fn share_of_only_server(&self, needed_to_connect: Duration) -> Duration {
        let retry = MIN_ATTEMPT.of(self.timeout).max(needed_to_connect);
        let share = self.left.saturating_sub(retry * 3).max(retry);
        // A session taken over from another process may expire sooner than `left` says.
        self.cap_if_taken_over(share, MAX_SINGLE_SERVER_ATTEMPT_AFTER_TAKEOVER)
    }

    /// Returns a limit that leaves time for another attempt before the guards expire: a retry of
    /// the only server, or a switch from a silent server to one that answers. In other cases it
    /// returns `None`, because the server may just be slow, and is worth the wait.
    fn timeout_for_guards(&self, candidate: Candidate, needed_to_connect: Duration) -> Option<Duration> {
        let left = self.guard_time_left?;
        let has_answering_server = candidate.silent_servers < candidate.servers;
        let share = if candidate.servers == 1 {
            let retry = SINGLE_SERVER_GUARD_RESERVE.of(self.timeout);
            left.saturating_sub(retry).max(MIN_SINGLE_SERVER_ATTEMPT_WITH_GUARDS.of(self.timeout))
        } else if candidate.is_silent && has_answering_server {
            (left / divisor(candidate.servers)).max(MIN_SILENT_SERVER_ATTEMPT_WITH_GUARDS.of(self.timeout))
        } else {
            return None;
        };
        Some(share.max(needed_to_connect).max(SHORTEST_ATTEMPT))
    }
}
