//! Tells the background task of a lock guard when, and why, to presume the lock lost.
//!
//! A client that is cut off cannot hear that its session has expired. It only knows when a reply
//! last confirmed the session. By default, three quarters of a timeout after that, the session
//! *lapses*: its locks and leaderships are presumed lost. With a 10 s timeout, a session that was
//! confirmed at 100 s lapses at 107.5 s, and a server could expire it from 110 s on.
//!
//! The task may run only after the client has reconnected, when the session looks healthy again.
//! So [`validity`](super::validity) records the last confirmation before the lapse (100 s).
//!
//! A guard ignores lapses from before it was acquired. For that, its task passes
//! `confirmed_when_held`: the time of the latest confirmation when the guard became held.

use super::{Client, Sleep, state::timers::When};
use crate::{Instant, session::Lapse};

impl Client {
    /// Returns whether the latest confirmation had lapsed at the driver's last run.
    pub(crate) fn is_confirmation_too_old(&self) -> bool {
        let state = self.session_ref.shared.lock();
        state.session.is_confirmation_too_old(state.now())
    }

    /// Returns a timer that ends when the session lapses, or at once if there is no session.
    /// Each reply that confirms the session postpones it.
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

    /// Sets [`last_lapse`](Self::last_lapse) when a guard is presumed lost. Keeps a cause that was
    /// already recorded for this lapse, because the session may have recovered since.
    pub(crate) fn record_lapse_cause(&self, confirmed_when_held: Instant) {
        let mut state = self.session_ref.shared.lock();
        let is_lapse_recorded = state.recipes.lapses.lapsed_confirmation_since(confirmed_when_held).is_some();
        if !is_lapse_recorded {
            state.recipes.lapses.cause = Some(state.session.lapse_cause(state.now()));
        }
    }

    /// Returns when a server could expire the session of a guard that is presumed lost.
    pub(crate) fn earliest_expiry(&self, confirmed_when_held: Instant) -> Instant {
        let state = self.session_ref.shared.lock();
        // Count from before the lapse, even if a newer confirmation has arrived since.
        let confirmed_before_lapse = state.recipes.lapses.lapsed_confirmation_since(confirmed_when_held);
        match confirmed_before_lapse.or(state.session.last_confirmed()) {
            Some(confirmed) => confirmed + state.session.timeout(),
            // Without any confirmation, the session could expire at any time.
            None => state.now(),
        }
    }
}
