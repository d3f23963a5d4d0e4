//! Chooses the time limit of an attempt to connect (a dial).
//!
//! A server that did not answer its last attempt is *silent*. It may be dead or only slow. Waiting
//! long for a dead one lets the session expire, but short attempts never reach a slow one.
//!
//! So the *ordinary* limit for a silent server varies by *round*, which is one attempt at each
//! server. Four rounds form a *cycle*. With three servers and a session timeout of 10 s:
//!
//! | round in the cycle | 0 (`BASE_ROUND`) | 1 (`DOUBLE_ROUND`) | 2 | 3 (`LONGEST_ROUND`) |
//! |---|---|---|---|---|
//! | ordinary limit | 2.5 s | 5 s | 2.5 s | 10 s |
//!
//! A client with a session to resume usually allows less, so that it can try every server in the
//! session's [`TimeLeft`].

use core::time::Duration;

use crate::session::{
    Session,
    link::{
        time_left::{Candidate, TimeLeft, after_expiry},
        timing::{self, BASE_ROUND, DOUBLE_ROUND, LONGEST_ROUND, ROUNDS_PER_CYCLE},
    },
};

impl<T, W: Clone> Session<T, W> {
    pub(super) fn attempt_timeout(&self) -> Duration {
        let round = self.current_round();
        if self.config.link_timeout.is_some() {
            // The program has fixed the ordinary limit. The session's state must not alter it.
            return self.ordinary_attempt_timeout(round);
        }
        let Some(identity) = &self.identity else {
            // There is no session to resume. But an earlier handshake, such as one that reported an
            // expiry, shows how long connecting takes. Allow 50 % more than that.
            let minimum = (self.liveness.connect_time() * 3 / 2).min(self.timeout());
            return self.ordinary_attempt_timeout(round).max(minimum);
        };
        match self.time_left() {
            Some(time_left) => self.attempt_timeout_before_expiry(time_left),
            None => self.attempt_timeout_after_expiry(identity.timeout),
        }
    }

    fn ordinary_attempt_timeout(&self, round: usize) -> Duration {
        // Only a silent server gets more time. One that refused the last attempt may be restarting.
        // When all its clients reconnect at once, it may leave an attempt unanswered. A new attempt
        // then helps more than a longer wait.
        let round = if self.rotation.is_current_silent() { round } else { BASE_ROUND };
        timing::link_timeout(&self.config, self.timeout(), self.rotation.len(), round)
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
        let round = if servers == 1 { self.current_round() } else { BASE_ROUND };
        share_of_time_left.min(self.ordinary_attempt_timeout(round))
    }

    /// Returns the limit once the session's time has run out.
    ///
    /// A restarted ensemble keeps the session for one more timeout, so a whole round should fit
    /// into that time. That leaves room for a long attempt at only one server, the *favoured* one.
    fn attempt_timeout_after_expiry(&self, negotiated_timeout: Duration) -> Duration {
        let servers = self.rotation.len();
        let round = self.current_round();
        let is_favoured = self.is_server_favoured();
        if is_favoured && self.rotation.is_current_silent() && round % ROUNDS_PER_CYCLE == LONGEST_ROUND {
            // Allow a new client's ordinary limit. This reaches a very slow server, at the risk of
            // being too late to resume the session.
            return timing::link_timeout(&self.config, self.config.session_timeout, servers, round);
        }
        let share_of_round = after_expiry::attempt_timeout(negotiated_timeout, servers, is_favoured);
        share_of_round.min(self.ordinary_attempt_timeout(round))
    }

    /// The servers take turns. A turn is a whole cycle, so that it includes the longer limits. If
    /// only one server is silent, it is always favoured.
    fn is_server_favoured(&self) -> bool {
        let servers = self.rotation.len().max(1);
        let position_in_round = self.earlier_dials() % servers;
        let cycle = self.current_round() / ROUNDS_PER_CYCLE;
        let is_only_silent_server = self.rotation.is_current_silent() && self.rotation.silent_count() == 1;
        position_in_round == cycle % servers || is_only_silent_server
    }

    /// Makes the next attempt a long one if the session's time ran out in the round that has just
    /// ended, and all servers are silent. They may only be too slow for the short attempts so far.
    pub(super) fn lengthen_attempt_if_time_ran_out(&mut self) {
        let has_time_at = |at| self.liveness.time_left(at).is_some();
        let ran_out_in_this_round = self.has_session_id() && has_time_at(self.round_began) && !has_time_at(self.now);
        if ran_out_in_this_round && self.rotation.silent_count() == self.rotation.len() {
            self.skip_to_long_attempt();
        }
    }

    /// Skips ahead to a round that begins with a long attempt, by counting dials that were not
    /// made. The back-off grows with that count too.
    fn skip_to_long_attempt(&mut self) {
        let servers = self.rotation.len();
        let next_round = self.dials_since_stable as usize / servers;
        // The next dial is the first of its round, and can be long only if its server is favoured.
        // With three servers, that server's turns begin in rounds 0, 12, 24, and so on.
        let start_of_turn = next_round.next_multiple_of(ROUNDS_PER_CYCLE * servers);
        // The longest limit would hold up the other servers, if there are any.
        let round_in_cycle = if servers == 1 { LONGEST_ROUND } else { DOUBLE_ROUND };
        let dials = (start_of_turn + round_in_cycle).saturating_mul(servers);
        self.dials_since_stable = u32::try_from(dials).unwrap_or(self.dials_since_stable);
    }

    /// Returns the round of the current dial, counted from 0.
    fn current_round(&self) -> usize {
        self.earlier_dials() / self.rotation.len().max(1)
    }

    /// Returns `dials_since_stable` without the current dial.
    fn earlier_dials(&self) -> usize {
        self.dials_since_stable.saturating_sub(1) as usize
    }
}
