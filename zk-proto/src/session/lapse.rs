//! Computes when guards, such as held locks, *lapse*: the session may have expired, so they count
//! as lost.
//!
//! A reply *confirms* the session if it proves that the session was alive when the request was
//! sent. Suppose that the last such request was sent at 0 s, with a session timeout of 30 s and a
//! safety margin of 5 s. Guards then lapse at 25 s (`valid_until`).
//!
//! A very large margin would make guards lapse between two heartbeats of a healthy connection. So
//! while the session is connected, they last at least half the timeout (`lapses_at`). After a
//! disconnect, the session is really at risk, so the whole margin applies.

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

    /// Returns the `valid_until` that `State::Suspended` has announced, or else the current one.
    ///
    /// During a reconnect, the handshake extends `valid_until` while the state is still
    /// `Suspended`. A background task still ends each guard at the announced time, so a guard must
    /// report that time to its holder.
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
