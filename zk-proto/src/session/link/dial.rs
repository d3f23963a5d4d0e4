//! Starts each attempt to connect, and chooses its time limit and the back-off after it.
//!
//! The client dials its servers in rounds, one attempt at each. A silent server, whose last attempt
//! got no answer, may be dead or only slow. Waiting long for a dead one lets the session expire,
//! but short attempts never reach a slow one. So the limit depends on the session:
//!
//! | session | time limit of an attempt |
//! |---|---|
//! | none yet | the ordinary one of [`timing`], which varies in a cycle of four rounds |
//! | may be alive | at most a share of its [`time_left`] |
//! | has probably expired | long for one server in each round, and short for the others |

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
            if self.has_session_just_timed_out() && self.rotation.silent_count() == self.rotation.len() {
                // The attempts were kept short to save the session, but the servers may be slow.
                self.skip_to_long_round();
            }
            self.round_began = self.now;
        }
        // Cancel a status probe, because simple IO loops support only one connection at a time.
        self.probe.take_if(|probe| probe.question == Question::IsServing);
        self.dials = self.dials.saturating_add(1);
        self.stats.dials += 1;
        self.stats.note_outage_start(self.now);
        // A session to resume counts as disconnected until a server accepts it.
        if self.has_session_id() {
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

    fn has_session_id(&self) -> bool {
        self.identity.is_some()
    }

    /// Returns whether the session's time has run out during the last round.
    fn has_session_just_timed_out(&self) -> bool {
        let has_time_at = |at| self.liveness.time_left(at).is_some();
        self.has_session_id() && has_time_at(self.round_began) && !has_time_at(self.now)
    }

    /// Advances `dials`, from which the time limits follow, to a round in which the first server
    /// gets a long attempt. With three servers, those are rounds 1, 13, 25 and so on.
    fn skip_to_long_round(&mut self) {
        let servers = self.rotation.len();
        let current_round = self.dials as usize / servers;
        let first_servers_turn = current_round.next_multiple_of(ROUNDS_PER_CYCLE * servers);
        let long_round = first_servers_turn + timing::long_round(servers);
        self.dials = u32::try_from(long_round.saturating_mul(servers)).unwrap_or(self.dials);
    }

    /// Returns whether all `targets` (servers or addresses) were dialled equally often since the
    /// last stable connection.
    pub(super) fn is_round_over(&self, targets: usize) -> bool {
        self.dials as usize % targets.max(1) == 0
    }

    fn attempt_timeout(&self) -> Duration {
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

    /// Returns the number of dials before the current one, since the last stable connection.
    fn earlier_dials(&self) -> usize {
        self.dials.saturating_sub(1) as usize
    }

    fn completed_rounds(&self) -> usize {
        self.earlier_dials() / self.rotation.len().max(1)
    }

    /// Returns the time limit after this many rounds, regardless of when the session expires.
    fn ordinary_attempt_timeout(&self, rounds: usize) -> Duration {
        // Only a silent server gets more time. A restarted one may miss a connection when all its
        // clients dial at once, so it is better to dial again soon.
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
        let is_long_attempt = self.is_turn_for_long_attempt();
        if is_long_attempt && self.rotation.is_current_silent() && timing::is_longest_round(rounds) {
            // Allow as much time as a new client gets, at the risk of reaching a restarted
            // ensemble too late to resume the session.
            return timing::link_timeout(&self.config, self.config.session_timeout, servers, rounds);
        }
        let limit = time_left::attempt_after_expiry(session_timeout, servers, is_long_attempt);
        limit.min(self.ordinary_attempt_timeout(rounds))
    }

    /// The servers take turns, one cycle each. If only one is silent, it need not wait its turn.
    fn is_turn_for_long_attempt(&self) -> bool {
        let servers = self.rotation.len().max(1);
        let position_in_round = self.earlier_dials() % servers;
        let cycle = self.completed_rounds() / ROUNDS_PER_CYCLE;
        let is_only_silent_server = self.rotation.is_current_silent() && self.rotation.silent_count() == 1;
        position_in_round == cycle % servers || is_only_silent_server
    }

    /// Returns `None` if there is no session, or its time has run out.
    fn time_left(&self) -> Option<TimeLeft> {
        if self.has_session_id() { self.liveness.time_left(self.now) } else { None }
    }

    pub(in crate::session) fn backoff(&mut self) -> Duration {
        self.backoff_among(self.rotation.len())
    }

    /// Returns how long to wait before the next dial, if a round consists of this many dials.
    pub(super) fn backoff_among(&mut self, targets: usize) -> Duration {
        let mut ordinary = self.config.backoff.delay(self.dials, targets, &mut self.rng);
        // Leave time for about eight attempts within the close timeout.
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
