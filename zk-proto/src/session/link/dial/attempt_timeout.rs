//! Chooses the time limit of an attempt to connect (a dial).
//!
//! A server that did not answer its last attempt is *silent*. It may be dead or only slow. Waiting
//! long for a dead one lets the session expire, but short attempts never reach a slow one.
//!
//! So the limit varies by *round*, which is one attempt at each server. With three silent servers
//! and a session timeout of 10 s, a new client allows 2.5 s per attempt in the first round. The
//! next rounds allow 5, 2.5 and 10 s, and then this cycle repeats.
//!
//! `ordinary_attempt_timeout` computes these limits. A client with a session to resume usually
//! allows less, so that it can try every server in the session's [`TimeLeft`].

use core::time::Duration;

use crate::session::{
    Session,
    link::{
        time_left::{Candidate, TimeLeft, after_expiry},
        timing,
    },
};

const ROUNDS_PER_CYCLE: usize = 4;

/// The first round of a cycle, which gives slow servers no extra time.
const BASE_ROUND: usize = 0;

impl<T, W: Clone> Session<T, W> {
    pub(super) fn attempt_timeout(&self) -> Duration {
        let rounds = self.completed_rounds();
        if self.config.link_timeout.is_some() {
            // The program has fixed the ordinary limit. The session's state must not alter it.
            return self.ordinary_attempt_timeout(rounds);
        }
        let Some(identity) = &self.identity else {
            // There is no session to resume. But an earlier handshake, such as one that reported an
            // expiry, shows how long connecting takes. Allow 50 % more than that.
            let last_connect_duration = self.liveness.connect_time();
            let minimum = (last_connect_duration * 3 / 2).min(self.timeout());
            return self.ordinary_attempt_timeout(rounds).max(minimum);
        };
        match self.time_left() {
            Some(time_left) => self.attempt_timeout_before_expiry(time_left),
            None => self.attempt_timeout_after_expiry(identity.timeout),
        }
    }

    /// Returns the time limit after this many rounds, regardless of when the session expires.
    fn ordinary_attempt_timeout(&self, rounds: usize) -> Duration {
        // Only a silent server gets more time. One that refused the last attempt may be restarting.
        // When all its clients reconnect at once, it may leave an attempt unanswered. A new attempt
        // then helps more than a longer wait.
        let rounds = if self.rotation.is_current_silent() { rounds } else { BASE_ROUND };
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
        let rounds = if servers == 1 { self.completed_rounds() } else { BASE_ROUND };
        share_of_time_left.min(self.ordinary_attempt_timeout(rounds))
    }

    /// The session may have survived if the whole ensemble was down: restarted servers keep it for
    /// one more session timeout. Perhaps only one of them is reachable, so a whole round must fit
    /// into that time. That leaves room for a long attempt at only one server, the *favoured* one.
    fn attempt_timeout_after_expiry(&self, negotiated_timeout: Duration) -> Duration {
        let servers = self.rotation.len();
        let rounds = self.completed_rounds();
        let is_favoured = self.is_server_favoured();
        if is_favoured && self.rotation.is_current_silent() && timing::is_longest_round(rounds) {
            // Once per cycle, ignore the old session and allow as much time as a new client gets.
            // This reaches a very slow server, at the risk of being too late to resume the session.
            return timing::link_timeout(&self.config, self.config.session_timeout, servers, rounds);
        }
        let limit = after_expiry::attempt_timeout(negotiated_timeout, servers, is_favoured);
        limit.min(self.ordinary_attempt_timeout(rounds))
    }

    /// The servers take turns. Each is favoured for a whole cycle, so that its turn includes the
    /// long rounds. If only one server is silent, it is always favoured.
    fn is_server_favoured(&self) -> bool {
        let servers = self.rotation.len().max(1);
        let position_in_round = self.earlier_dials() % servers;
        let cycle = self.completed_rounds() / ROUNDS_PER_CYCLE;
        let is_only_silent_server = self.rotation.is_current_silent() && self.rotation.silent_count() == 1;
        position_in_round == cycle % servers || is_only_silent_server
    }

    /// Called between two rounds. Skips to a long round if all servers are silent and the session
    /// has just run out of time. The servers may just be too slow for the short attempts so far.
    pub(super) fn allow_for_slow_servers(&mut self) {
        let has_time_at = |at| self.liveness.time_left(at).is_some();
        let ran_out_in_this_round = self.has_session_id() && has_time_at(self.round_began) && !has_time_at(self.now);
        if ran_out_in_this_round && self.rotation.silent_count() == self.rotation.len() {
            self.skip_to_long_round();
        }
    }

    /// Makes the next attempt a long one. That requires a long round in which the first server is
    /// favoured. The round and the favoured server are computed from `dials`, so this advances that
    /// counter.
    ///
    /// With three servers, the first is favoured in rounds 0 to 3, 12 to 15, and so on. So round 5
    /// skips to 13, which allows twice the time of round 12.
    fn skip_to_long_round(&mut self) {
        let servers = self.rotation.len();
        // No dial is under way, so all `dials` belong to completed rounds.
        let next_round = self.dials as usize / servers;
        let favouring_cycle_start = next_round.next_multiple_of(ROUNDS_PER_CYCLE * servers);
        let target_round = favouring_cycle_start + timing::long_round(servers);
        self.dials = u32::try_from(target_round.saturating_mul(servers)).unwrap_or(self.dials);
    }

    /// Returns the number of dials before the current one, since the last stable connection.
    /// Includes skipped dials.
    fn earlier_dials(&self) -> usize {
        self.dials.saturating_sub(1) as usize
    }

    fn completed_rounds(&self) -> usize {
        self.earlier_dials() / self.rotation.len().max(1)
    }
}
