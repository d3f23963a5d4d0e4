//! Tells when guards, such as held locks, *lapse*: the session may have expired, so they count as
//! lost.
//!
//! A reply *confirms* the session if it proves that the session was alive when the request was
//! sent. `Liveness` computes two deadlines from the last such request:
//!
//! | deadline | time after the request | applies |
//! |---|---|---|
//! | `valid_until` | the session timeout minus a safety margin | after a disconnect |
//! | `connected_lapse_deadline` | the same, but at least half the timeout | otherwise |
//!
//! The second keeps a very large margin from ending guards between two heartbeats of a healthy
//! connection.

use super::Session;
#[cfg(feature = "recipes")]
use super::State;
use crate::Instant;

impl<T, W: Clone> Session<T, W> {
    /// Only a confirmation postpones this: other incoming bytes do not show that the server hears
    /// the client.
    pub(crate) fn connected_lapse_deadline(&self) -> Option<Instant> {
        self.liveness.lapses_at()
    }

    #[cfg(feature = "recipes")]
    pub(crate) fn is_confirmation_too_old(&self, now: Instant) -> bool {
        self.connected_lapse_deadline().is_some_and(|deadline| deadline <= now)
    }

    /// Returns the deadline that applies now. The client records a lapse once it has passed.
    #[cfg(feature = "recipes")]
    pub(crate) fn lapse_deadline(&self) -> Option<Instant> {
        match self.state() {
            State::Suspended { .. } | State::PresumedLost => self.valid_until(),
            State::Connecting | State::Connected { .. } | State::Ended(_) => self.connected_lapse_deadline(),
        }
    }

    /// Returns the `valid_until` that a guard reports to its holder.
    ///
    /// While suspended, that is the time in `State::Suspended`, at which the guard's background
    /// task ends it. It can be earlier than `lapse_deadline`, because the handshake of a reconnect
    /// confirms the session before the state changes.
    #[cfg(feature = "recipes")]
    pub(crate) fn announced_valid_until(&self) -> Option<Instant> {
        match self.state() {
            State::Suspended { valid_until, .. } => Some(*valid_until),
            _ => self.valid_until(),
        }
    }

    /// Returns the send time of the latest request whose reply confirmed the session.
    #[cfg(feature = "recipes")]
    pub(crate) fn last_confirmed(&self) -> Option<Instant> {
        self.liveness.confirmed()
    }

    /// Returns why the session is not confirmed at `now`, which may be later than the last time
    /// that the driver passed in.
    #[cfg(feature = "recipes")]
    pub(crate) fn lapse_cause(&self, now: Instant) -> super::Lapse {
        let confirmed = self.last_confirmed().unwrap_or(now);
        // A driver that runs late sends its heartbeats late. If that explains most of the silence,
        // blame the program.
        let past_lateness = self.history.lateness_since(confirmed);
        let current_lateness = self.driver_lateness(now);
        let total_lateness = past_lateness + current_lateness;
        let silence = now.saturating_since(confirmed);
        let is_stalled = super::loss::is_program_stalled(total_lateness, silence, self.timeout());
        if is_stalled { super::Lapse::Late } else { self.liveness.why_unconfirmed() }
    }
}
