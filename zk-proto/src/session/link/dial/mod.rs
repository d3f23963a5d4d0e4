//! Starts each attempt to connect, and chooses the back-off after a failed one.
//!
//! The client dials its servers in *rounds*: one attempt at each. It shortens the configured
//! back-off if the session could expire meanwhile.

mod attempt_timeout;

use alloc::boxed::Box;
use core::time::Duration;

use super::{
    handshake::Identity,
    phase::{ConnectAttempt, Phase},
    probe::Question,
    time_left::{self, Round, TimeLeft, after_expiry},
};
use crate::session::{Lapse, Session};

/// Back-offs leave time for about this many attempts within the close timeout.
const ATTEMPTS_TO_CLOSE: u32 = 8;

impl<T, W: Clone> Session<T, W> {
    pub(in crate::session) fn dial(&mut self) {
        if self.is_round_over(self.rotation.len()) {
            // If the session's time ran out and no server answered, try a longer attempt next.
            self.allow_for_slow_servers();
            self.round_began = self.now;
        }
        // A probe asks a server `srvr` or `isro` on an extra connection, but simple IO loops
        // support only one connection. Cancel `IsServing`, whose answer is merely reported.
        self.probe.take_if(|probe| probe.question == Question::IsServing);
        // Unlike the metric, this count restarts after a stable connection.
        self.dials = self.dials.saturating_add(1);
        self.stats.dials += 1;
        self.stats.note_outage_start(self.now);
        // A session taken over from another client has had no disconnect, so its outage starts
        // here. During an outage, the call changes nothing.
        if self.has_session_id() {
            self.liveness.handle_disconnected(self.now, Lapse::Disconnected);
        }
        let mut server = self.rotation.next(&mut self.rng);
        // A dial for a new session must not use cached addresses. A session that only a read-only
        // server knows has an id, but cannot be resumed.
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

    /// Returns whether all `targets` (servers or addresses) were dialled equally often since the
    /// last stable connection.
    pub(super) fn is_round_over(&self, targets: usize) -> bool {
        self.dials as usize % targets.max(1) == 0
    }

    /// Returns `None` if there is no session, or its time has run out.
    fn time_left(&self) -> Option<TimeLeft> {
        if self.has_session_id() { self.liveness.time_left(self.now) } else { None }
    }

    pub(in crate::session) fn backoff(&mut self) -> Duration {
        self.backoff_among(self.rotation.len())
    }

    /// Returns how long to wait before the next dial, in a round of `targets` dials. A host name
    /// with several addresses can make a round longer than the server list.
    pub(super) fn backoff_among(&mut self, targets: usize) -> Duration {
        let mut ordinary = self.config.backoff.delay(self.dials, targets, &mut self.rng);
        if self.closing.is_some() {
            ordinary =
                time_left::cap_with_jitter(ordinary, self.config.close_wait() / ATTEMPTS_TO_CLOSE, &mut self.rng);
        }
        let round = if self.is_round_over(targets) {
            Round::Over { took: self.now.saturating_since(self.round_began) }
        } else {
            Round::Open { targets }
        };
        let Some(identity) = &self.identity else { return ordinary };
        match self.time_left() {
            Some(time_left) => time_left.backoff(ordinary, round, &mut self.rng),
            // Still hurry: a restarted ensemble keeps its sessions for one more timeout.
            None => after_expiry::backoff(identity.timeout, ordinary, round, &mut self.rng),
        }
    }
}
