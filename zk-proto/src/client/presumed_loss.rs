//! Lets the background task of a guard wait for a *lapse*, and describe it.
//!
//! A *guard* is the value by which a program holds a lock or leadership. A *confirmation* is a
//! reply that proves that the session was alive. The session lapses when the latest confirmation
//! *runs out*: it is so old that the session may have expired. [`validity`](super::validity)
//! explains the terms, and all steps from a lapse to the holder of a lock. This file is step 4. It
//! uses the time of the driver's last run, and needs no clock.
//!
//! A guard's getter may have recorded the lapse long before the task handles it. The client may
//! even have reconnected since. So the functions that describe the lapse prefer that record, and
//! use the session's present state only if there is none. Their `baseline` is the time of the
//! confirmation with which the guard began.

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
        self.session_ref.shared.lock().lapses.cause
    }

    /// Sets the cause that [`last_lapse`](Self::last_lapse) returns, when a guard's task publishes
    /// a presumed loss.
    pub(crate) fn record_lapse_cause(&self, baseline: Instant) {
        let mut state = self.session_ref.shared.lock();
        // A recorded lapse has its cause already.
        if state.lapses.run_out_since(baseline).is_none() {
            state.lapses.cause = Some(state.session.lapse_cause(state.now()));
        }
    }

    /// Returns when a server could expire the session of a guard that is presumed lost: one session
    /// timeout, without any margin, after the confirmation that has run out.
    pub(crate) fn earliest_expiry(&self, baseline: Instant) -> Instant {
        let state = self.session_ref.shared.lock();
        match state.lapses.run_out_since(baseline).or(state.session.last_confirmed()) {
            Some(confirmed) => confirmed + state.session.timeout(),
            None => state.now(),
        }
    }
}
