//! Starts each attempt to connect (a *dial*), and chooses the back-off after a failed one.
//!
//! The client dials in *rounds*: each server once, in the order of the server list (`rotation`). It
//! shortens the configured back-off if the session could expire meanwhile.
//!
//! `dials_since_stable` counts the dials since a connection last worked for a while. Both the
//! position in the round and the back-off follow from it.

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

/// A closing client still dials, to send `closeSession`. Its back-offs leave time for about this
/// many attempts within the close timeout.
const ATTEMPTS_TO_CLOSE: u32 = 8;

impl<T, W: Clone> Session<T, W> {
    pub(in crate::session) fn dial(&mut self) {
        if self.is_round_over(self.rotation.len()) {
            self.begin_round();
        }
        self.cancel_status_probe();
        self.record_dial();
        let mut server = self.rotation.next(&mut self.rng);
        // A cached address may now belong to another ensemble, which would grant a new session. So
        // with no session to resume, this flag makes the driver look the name up again.
        server.starts_session = Identity::resumable(self.identity.as_ref()).is_none();
        let deadline = self.now + self.attempt_timeout();
        let id = self.new_link_id();
        let attempt =
            ConnectAttempt { id, server, since: self.now, deadline, stage: None, addresses: 0, address_deadline: None };
        self.enter(Phase::Dialing(Box::new(attempt)));
    }

    fn begin_round(&mut self) {
        // The attempts so far may have been too short for slow servers.
        self.lengthen_attempt_if_session_timeout_passed();
        self.round_began = self.now;
    }

    /// Cancels a diagnostic `srvr` command (a *probe*) that was started during the back-off. It has
    /// its own connection, so it would block the dial in an IO loop that supports only one.
    ///
    /// Probes for a server's read-only mode or last zxid continue: the session needs their answers.
    fn cancel_status_probe(&mut self) {
        self.probe.take_if(|probe| probe.question == Question::IsServing);
    }

    fn record_dial(&mut self) {
        self.dials_since_stable = self.dials_since_stable.saturating_add(1);
        self.stats.dials += 1;
        self.stats.note_outage_start(self.now);
        // A session taken over from another client starts without a connection, so its outage
        // begins here. After a disconnect, the outage is already recorded and this does nothing.
        if self.has_session_id() {
            self.liveness.handle_disconnected(self.now, Lapse::Disconnected);
        }
    }

    fn has_session_id(&self) -> bool {
        self.identity.is_some()
    }

    pub(super) fn is_round_over(&self, dials_per_round: usize) -> bool {
        self.dials_since_stable as usize % dials_per_round.max(1) == 0
    }

    /// Returns the time left to reconnect. `None` if there is no session, or its timeout has
    /// passed.
    fn time_left(&self) -> Option<TimeLeft> {
        if self.has_session_id() { self.liveness.time_left(self.now) } else { None }
    }

    pub(in crate::session) fn backoff(&mut self) -> Duration {
        self.backoff_in_round_of(self.rotation.len())
    }

    /// Returns the delay before the next dial. `targets` is the number of dials in a round. It may
    /// exceed the number of listed servers if a host name has several addresses.
    pub(super) fn backoff_in_round_of(&mut self, targets: usize) -> Duration {
        let mut delay = self.config.backoff.delay(self.dials_since_stable, targets, &mut self.rng);
        if self.closing.is_some() {
            delay = time_left::cap_with_jitter(delay, self.config.close_wait() / ATTEMPTS_TO_CLOSE, &mut self.rng);
        }
        let round = if self.is_round_over(targets) {
            Round::Finished { took: self.now.saturating_since(self.round_began) }
        } else {
            Round::InProgress { targets }
        };
        // Without a session, nothing can expire.
        let Some(identity) = &self.identity else { return delay };
        match self.time_left() {
            Some(time_left) => time_left.backoff(delay, round, &mut self.rng),
            // The session timeout has passed. Keep the delay short anyway, because a restarted
            // ensemble keeps its sessions for one more timeout.
            None => after_expiry::backoff(identity.timeout, delay, round, &mut self.rng),
        }
    }
}
