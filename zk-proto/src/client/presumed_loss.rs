//! Lets the background task of a lock guard wait for a *lapse*, and describe it.
//!
//! A session lapses when no reply has confirmed it for so long that it may have expired. Its locks
//! and leaderships are then presumed lost.
//!
//! [`validity`](super::validity) may have recorded the lapse long before the task runs, and the
//! client may have reconnected since. So that record takes precedence over the session's present
//! state. A record concerns a guard unless it predates the guard's first confirmation.

use super::{Client, Sleep, state::timers::When};
use crate::{Instant, session::Lapse};

impl Client {
    /// Returns whether the latest confirmation was already too old at the driver's last run. A
    /// guard asks this before it trusts a reply. It needs no clock, and records nothing.
    pub(crate) fn is_confirmation_too_old(&self) -> bool {
        let state = self.session_ref.shared.lock();
        state.session.is_confirmation_too_old(state.now())
    }

    /// Returns a timer that ends when the session lapses, or at once
    /// if there is no session. Each confirmation postpones it.
    pub(crate) fn sleep_until_lapse(&self) -> Sleep {
        Sleep::new(&self.session_ref.shared, When::Lapse)
    }

    /// Returns why a guard or leadership of this client was last
    /// [presumed lost](crate::recipes::Loss::Presumed), or `None` if that has never happened.
    ///
    /// The session can survive a presumed loss, even on the same connection. In that case
    /// [`last_loss`](Self::last_loss), which describes the last lost connection, has no report of
    /// it.
    pub fn last_lapse(&self) -> Option<Lapse> {
        self.session_ref.shared.lock().recipes.lapses.cause
    }

    /// Sets the cause that [`last_lapse`](Self::last_lapse) returns, when a guard's task publishes
    /// a presumed loss.
    pub(crate) fn record_lapse_cause(&self, first_confirmation: Instant) {
        let mut state = self.session_ref.shared.lock();
        // A recorded lapse has its cause already.
        if state.recipes.lapses.lapsed_confirmation_since(first_confirmation).is_none() {
            state.recipes.lapses.cause = Some(state.session.lapse_cause(state.now()));
        }
    }

    /// Returns when a server could expire the session of a guard that is presumed lost: one session
    /// timeout, without any margin, after the confirmation that has lapsed.
    pub(crate) fn earliest_expiry(&self, first_confirmation: Instant) -> Instant {
        let state = self.session_ref.shared.lock();
        let recorded = state.recipes.lapses.lapsed_confirmation_since(first_confirmation);
        match recorded.or(state.session.last_confirmed()) {
            Some(confirmed) => confirmed + state.session.timeout(),
            None => state.now(),
        }
    }
}
