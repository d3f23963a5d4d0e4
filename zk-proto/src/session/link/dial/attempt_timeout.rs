//! Chooses the time limit of an attempt to connect.
//!
//! A *silent* server, whose last attempt got no answer, may be dead or only slow. Waiting long for
//! a dead one lets the session expire, but short attempts never reach a slow one. So the *ordinary*
//! limit varies from one round over all servers to the next, in a *cycle* of 1, 2, 1 and 4 times a
//! base time. The state of the session restricts it further:
//!
//! | session | time limit of an attempt |
//! |---|---|
//! | none yet | the ordinary one |
//! | may be alive | at most a share of its [`TimeLeft`] |
//! | has probably expired | long for one *favoured* server in each round, short for the others |

use core::time::Duration;

use crate::session::{
    Session,
    link::{
        time_left::{Candidate, TimeLeft, after_expiry},
        timing,
    },
};

const ROUNDS_PER_CYCLE: usize = 4;

impl<T, W: Clone> Session<T, W> {
    pub(super) fn attempt_timeout(&self) -> Duration {
        let rounds = self.completed_rounds();
        if self.config.link_timeout.is_some() {
            // The program has set a fixed limit.
            return self.ordinary_attempt_timeout(rounds);
        }
        let Some(identity) = &self.identity else {
            // A server that was slow to report an expiry will be as slow to begin the next session.
            // Allow 50 % more than it took.
            let minimum = (self.liveness.connect_time() * 3 / 2).min(self.timeout());
            return self.ordinary_attempt_timeout(rounds).max(minimum);
        };
        match self.time_left() {
            Some(time_left) => self.attempt_timeout_before_expiry(time_left),
            None => self.attempt_timeout_after_expiry(identity.timeout),
        }
    }

    /// Returns the time limit after this many rounds, regardless of when the session expires.
    fn ordinary_attempt_timeout(&self, rounds: usize) -> Duration {
        // Only a silent server gets more time. A restarted one may miss a connection when all its
        // clients dial at once, so it is better to dial again soon.
        let rounds = if self.rotation.is_current_silent() { rounds } else { 0 };
        timing::link_timeout(&self.config, self.timeout(), self.rotation.len(), rounds)
    }

    fn attempt_timeout_before_expiry(&self, time_left: TimeLeft) -> Duration {
        let servers = self.rotation.len();
        let candidate = Candidate {
            is_silent: self.rotation.is_current_silent(),
            silent_servers: self.rotation.silent_count(),
            servers,
        };
        let share_of_time_left = time_left.attempt_timeout(candidate, self.liveness.connect_time());
        // Later rounds give a slow server more time, but only if no other server waits its turn.
        let rounds = if servers == 1 { self.completed_rounds() } else { 0 };
        share_of_time_left.min(self.ordinary_attempt_timeout(rounds))
    }

    /// The session has normally expired, but a restarted ensemble may still have it.
    fn attempt_timeout_after_expiry(&self, session_timeout: Duration) -> Duration {
        let servers = self.rotation.len();
        let rounds = self.completed_rounds();
        let is_favoured = self.is_server_favoured();
        if is_favoured && self.rotation.is_current_silent() && timing::is_longest_round(rounds) {
            // Allow as much time as a new client gets, at the risk of reaching a restarted
            // ensemble too late to resume the session.
            return timing::link_timeout(&self.config, self.config.session_timeout, servers, rounds);
        }
        let limit = after_expiry::attempt_timeout(session_timeout, servers, is_favoured);
        limit.min(self.ordinary_attempt_timeout(rounds))
    }

    /// The servers take turns, one cycle each. If only one is silent, it need not wait its turn.
    fn is_server_favoured(&self) -> bool {
        let servers = self.rotation.len().max(1);
        let position_in_round = self.earlier_dials() % servers;
        let cycle = self.completed_rounds() / ROUNDS_PER_CYCLE;
        let is_only_silent_server = self.rotation.is_current_silent() && self.rotation.silent_count() == 1;
        position_in_round == cycle % servers || is_only_silent_server
    }

    /// Called between rounds. Attempts were kept short to save the session. If that has just
    /// failed, and no server has answered, they may all be slow. So a long attempt comes next.
    pub(super) fn allow_for_slow_servers(&mut self) {
        let has_time_at = |at| self.liveness.time_left(at).is_some();
        let has_just_timed_out = self.has_session_id() && has_time_at(self.round_began) && !has_time_at(self.now);
        if has_just_timed_out && self.rotation.silent_count() == self.rotation.len() {
            self.skip_to_long_round();
        }
    }

    /// Advances the dial counter to a long round of the next cycle that favours the first server.
    /// With three servers, those cycles begin at rounds 0, 12, 24 and so on.
    fn skip_to_long_round(&mut self) {
        let servers = self.rotation.len();
        let current_round = self.dials as usize / servers;
        let cycle_start = current_round.next_multiple_of(ROUNDS_PER_CYCLE * servers);
        let long_round = cycle_start + timing::long_round(servers);
        self.dials = u32::try_from(long_round.saturating_mul(servers)).unwrap_or(self.dials);
    }

    /// Returns the number of dials before the current one, since the last stable connection.
    fn earlier_dials(&self) -> usize {
        self.dials.saturating_sub(1) as usize
    }

    fn completed_rounds(&self) -> usize {
        self.earlier_dials() / self.rotation.len().max(1)
    }
}
