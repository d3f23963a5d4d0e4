//! When guards stop trusting the session.
//!
//! A reply *confirms* the session if it proves that the session was alive when the request was
//! sent. Guards, such as held locks, *lapse* (are presumed lost) if no confirmation follows in
//! time:
//!
//! | state | guards lapse at | which is the last confirmation plus |
//! |---|---|---|
//! | disconnected | `valid_until` | the session timeout minus a safety margin |
//! | connected | `lapses_at` | the same, but at least half the timeout |
//!
//! Without that minimum, a very large margin would make guards lapse between two heartbeats of a
//! healthy connection. After a disconnect the session is really at risk, so all the margin applies.

use super::Session;
#[cfg(feature = "recipes")]
use super::State;
use crate::Instant;

impl<T, W: Clone> Session<T, W> {
    /// Returns when guards lapse while the session is connected. Only a confirmation postpones
    /// this: other incoming bytes do not show that the server hears the client.
    pub(crate) fn lapses_at(&self) -> Option<Instant> {
        self.liveness.lapses_at()
    }

    #[cfg(feature = "recipes")]
    pub(crate) fn is_confirmation_too_old(&self, now: Instant) -> bool {
        self.lapses_at().is_some_and(|deadline| deadline <= now)
    }

    /// Returns when guards lapse in the current state.
    #[cfg(feature = "recipes")]
    pub(crate) fn lapse_deadline(&self) -> Option<Instant> {
        match self.state() {
            State::Suspended { .. } | State::PresumedLost => self.valid_until(),
            State::Connecting | State::Connected { .. } | State::Ended(_) => self.lapses_at(),
        }
    }

    /// Returns `valid_until` as last published in `State::Suspended`, or else its current value.
    /// The two can differ during a reconnect, whose handshake confirms the session before the state
    /// changes. A background task ends each guard according to the published state, and the guard's
    /// getters must agree with that task.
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
        // If the driver's own delays explain most of the silence, blame the program (`Late`).
        let past_delays = self.history.late_since(confirmed);
        let current_delay = self.driver_lateness(now);
        let total_delay = past_delays + current_delay;
        let silence = now.saturating_since(confirmed);
        let is_stalled = super::loss::is_program_stalled(total_delay, silence, self.timeout());
        if is_stalled { super::Lapse::Late } else { self.liveness.why_unconfirmed() }
    }
}
