//! Computes when guards lapse.
//!
//! Only a reply can confirm the session (see `liveness`). Other incoming bytes do not show that the
//! server hears the client. Suppose that the session timeout is 10 s, the safety margin is 1 s, and
//! the last confirming request was sent at 0 s. The session may expire at 10 s, so guards lapse at
//! 9 s. That time is called `valid_until`.
//!
//! With a margin of 9 s, `valid_until` would be at 1 s, before the next heartbeat of a healthy
//! connection. So while the client is connected, it caps the margin at half the timeout. Guards
//! then lapse at 5 s, the `connected_lapse_deadline`.

use crate::{
    Instant,
    session::{Lapse, Session, State, loss::is_program_stalled},
};

impl<T, W: Clone> Session<T, W> {
    /// Returns when guards lapse in the current state, or `None` before the first confirmation.
    pub(crate) fn lapse_deadline(&self) -> Option<Instant> {
        match self.state() {
            State::Suspended { .. } | State::PresumedLost => self.valid_until(),
            State::Connecting | State::Connected { .. } | State::Ended(_) => self.connected_lapse_deadline(),
        }
    }

    /// Returns when guards lapse if the client stays connected and gets no further confirmation.
    pub(crate) fn connected_lapse_deadline(&self) -> Option<Instant> {
        self.liveness.connected_lapse_deadline()
    }

    pub(crate) fn is_confirmation_too_old(&self, now: Instant) -> bool {
        self.connected_lapse_deadline().is_some_and(|deadline| deadline <= now)
    }

    /// Returns the `valid_until` that guards report to their holders, frozen during a disconnect.
    ///
    /// Suppose that the session is suspended with a `valid_until` of 9 s. A handshake at 8 s
    /// confirms it, but authentication takes until 10 s. Guards still end at 9 s, so they must not
    /// report the later time.
    pub(crate) fn announced_valid_until(&self) -> Option<Instant> {
        match self.state() {
            // A guard that began during the disconnect may have an older proof.
            State::Suspended { valid_until, .. } => Some(self.valid_until()?.min(*valid_until)),
            _ => self.valid_until(),
        }
    }

    /// Returns the send time of the latest request whose reply confirmed the session, or an earlier
    /// time if the guards' proof is older.
    pub(crate) fn last_confirmed(&self) -> Option<Instant> {
        self.liveness.proven()
    }

    /// Returns why the session is not confirmed at `now`, which may be later than the last time
    /// that the driver passed in.
    pub(crate) fn lapse_cause(&self, now: Instant) -> Lapse {
        let confirmed = self.last_confirmed().unwrap_or(now);
        // A driver that runs late sends its heartbeats late. If that explains most of the silence,
        // blame the program.
        let past_lateness = self.history.lateness_since(confirmed);
        let current_lateness = self.driver_lateness(now);
        let total_lateness = past_lateness + current_lateness;
        let silence = now.saturating_since(confirmed);
        let is_stalled = is_program_stalled(total_lateness, silence, self.timeout());
        if is_stalled { Lapse::Late } else { self.liveness.why_unconfirmed() }
    }

    /// Sets whether a lock or leadership is held.
    pub(crate) fn set_has_guards(&mut self, has_guards: bool) {
        self.liveness.has_guards = has_guards;
    }

    /// Notes that all guards have lapsed, so that the session no longer has any.
    pub(crate) fn handle_lapse(&mut self) {
        let had_guards = core::mem::take(&mut self.liveness.has_guards);
        if let Some(contact) = self.liveness.contact_mut() {
            contact.has_lost_guards |= had_guards;
        }
    }
}
