//! Dialling: which server is next, how long the attempt may take, and how long to wait after it.
//!
//! An *attempt* is one try to connect, and a *round* is one attempt at each server. A server is
//! *silent* if its last attempt got no answer at all.
//!
//! [`timing`] computes the *ordinary* time limits. They grow over a *cycle* of four rounds, and
//! then start again. [`time_left`] shortens them while a reconnect can still save the session from
//! expiring. After that, one *favoured* server in each round gets more time than the others.
//! [`timeout_fractions`](super::timeout_fractions) has an example.

use alloc::boxed::Box;
use core::time::Duration;

use super::{
    handshake::Identity,
    phase::{ConnectAttempt, Phase},
    probe::Question,
    time_left::{self, Candidate, Round, TimeLeft},
    timing,
};
use crate::session::{Lapse, Session};

/// The number of rounds after which the time limits of `timing::link_timeout` repeat.
const ROUNDS_PER_CYCLE: usize = 4;

impl<T, W: Clone> Session<T, W> {
    /// Starts an attempt at the next server.
    pub(in crate::session) fn dial(&mut self) {
        if self.is_round_over(self.rotation.len()) {
            self.skip_short_rounds();
            self.round_began = self.now;
        }
        // Cancel a probe that has asked a server for its status during the back-off. It has its own
        // connection, and simple IO loops support only one at a time.
        self.probe.take_if(|probe| probe.question == Question::IsServing);
        self.dials = self.dials.saturating_add(1);
        self.stats.dials += 1;
        self.stats.note_outage_start(self.now);
        // A session to resume counts as disconnected until a server accepts it.
        if self.identity.is_some() {
            self.liveness.handle_disconnected(self.now, Lapse::Disconnected);
        }
        let mut server = self.rotation.next(&mut self.rng);
        server.starts_session = Identity::resumable(self.identity.as_ref()).is_none();
        let deadline = self.now + self.attempt_timeout();
        let id = self.new_link_id();
        let attempt =
            ConnectAttempt { id, server, since: self.now, deadline, stage: None, addresses: 0, address_deadline: None };
        self.enter(Phase::Dialing(Box::new(attempt)));
    }

    /// Advances the dial count to a round with long time limits, if the session's time has run out
    /// during the last round and all servers are silent.
    ///
    /// The attempts so far were short, to save the session. But the servers may only be slow, and a
    /// new client would be giving them more time by now.
    fn skip_short_rounds(&mut self) {
        let could_save = |at| self.liveness.time_left(at).is_some();
        let has_run_out = self.identity.is_some() && could_save(self.round_began) && !could_save(self.now);
        let servers = self.rotation.len();
        let silent = self.rotation.silent_count();
        if has_run_out && silent == servers {
            // Servers take turns at being favoured, one cycle each. Go to the first server's next
            // cycle, and there to the first long round.
            let rounds_so_far = self.dials as usize / servers;
            let cycle_start = rounds_so_far.next_multiple_of(ROUNDS_PER_CYCLE * servers);
            let rounds = cycle_start + timing::long_round(servers);
            self.dials = u32::try_from(rounds.saturating_mul(servers)).unwrap_or(self.dials);
        }
    }

    /// Returns whether all `targets` (servers or addresses) were dialled equally often since the
    /// last stable connection.
    pub(super) fn is_round_over(&self, targets: usize) -> bool {
        self.dials as usize % targets.max(1) == 0
    }

    fn attempt_timeout(&self) -> Duration {
        let rounds = self.completed_rounds();
        if self.config.link_timeout.is_some() {
            return self.ordinary_attempt_timeout(rounds);
        }
        let Some(identity) = &self.identity else {
            // A server that was slow to report an expiry will be as slow to begin the next session.
            let minimum = (self.liveness.connect_time() * 3 / 2).min(self.timeout());
            return self.ordinary_attempt_timeout(rounds).max(minimum);
        };
        match self.time_left() {
            Some(time_left) => self.attempt_timeout_before_expiry(time_left),
            None => self.attempt_timeout_after_expiry(identity.timeout),
        }
    }

    /// Returns the number of dials before the current one, since the last stable connection.
    fn earlier_dials(&self) -> usize {
        self.dials.saturating_sub(1) as usize
    }

    fn completed_rounds(&self) -> usize {
        self.earlier_dials() / self.rotation.len().max(1)
    }

    /// Returns the time limit after this many rounds, regardless of when the session expires.
    fn ordinary_attempt_timeout(&self, rounds: usize) -> Duration {
        // Only a server that was silent gets more time. One that has just been restarted may miss
        // some of the connections that all of its clients open at once, and it is better to open
        // another one soon.
        let rounds = if self.rotation.is_current_silent() { rounds } else { 0 };
        timing::link_timeout(&self.config, self.timeout(), self.rotation.len(), rounds)
    }

    /// Returns the time limit while a reconnect can still save the session.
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

    /// Returns the time limit once the session timeout has passed. The session has then normally
    /// expired, but a restarted ensemble may still have it.
    fn attempt_timeout_after_expiry(&self, session_timeout: Duration) -> Duration {
        let servers = self.rotation.len();
        let rounds = self.completed_rounds();
        let position = self.earlier_dials() % servers.max(1);
        let cycle = rounds / ROUNDS_PER_CYCLE;
        let favoured_position = cycle % servers.max(1);
        let is_silent = self.rotation.is_current_silent();
        let is_only_silent_server = is_silent && self.rotation.silent_count() == 1;
        let is_favoured = position == favoured_position || is_only_silent_server;
        if is_favoured && is_silent && timing::is_longest_round(rounds) {
            // Allow as much time as a new client gets, at the risk of reaching a restarted
            // ensemble too late to resume the session.
            return timing::link_timeout(&self.config, self.config.session_timeout, servers, rounds);
        }
        let limit = time_left::attempt_after_expiry(session_timeout, servers, is_favoured);
        limit.min(self.ordinary_attempt_timeout(rounds))
    }

    /// Returns the time that a session without a link has left, if a server may still have the
    /// session.
    fn time_left(&self) -> Option<TimeLeft> {
        let has_session = self.identity.is_some();
        if has_session { self.liveness.time_left(self.now) } else { None }
    }

    pub(in crate::session) fn backoff(&mut self) -> Duration {
        self.backoff_among(self.rotation.len())
    }

    /// Returns how long to wait before the next dial, if a round consists of this many dials.
    pub(super) fn backoff_among(&mut self, targets: usize) -> Duration {
        let mut ordinary = self.config.backoff.delay(self.dials, targets, &mut self.rng);
        // Keep back-offs short, so that several attempts are possible within the close timeout.
        if self.closing.is_some() {
            ordinary = time_left::cap_with_jitter(ordinary, self.config.close_wait() / 8, &mut self.rng);
        }
        let round = if self.is_round_over(targets) {
            Round::Over { took: self.now.saturating_since(self.round_began) }
        } else {
            Round::Open { targets }
        };
        match (self.time_left(), &self.identity) {
            (Some(time_left), _) => time_left.backoff(ordinary, round, &mut self.rng),
            (None, Some(identity)) => time_left::backoff_after_expiry(identity.timeout, ordinary, round, &mut self.rng),
            (None, None) => ordinary,
        }
    }
}
