//! Tells guards whether they can still rely on their session, even if the driver has not run.
//!
//! Each reply *confirms* the session: the server was still keeping it when the request was sent.
//! The session *lapses* when its latest confirmation is so old that the server may have expired it.
//! A lapse loses the client's guards, even if the session turns out to have survived.
//!
//! A guard's background task publishes that loss, but the task can be late: callers on other
//! threads run before it, and in a blocked runtime it does not run at all. So a guard's getters
//! also call [`Client::check_validity`], which compares the deadline with the adapter's
//! [clock](super::Driver::set_clock).
//!
//! A lapse is recorded by the first check that finds the deadline passed, and no later reply undoes
//! it. The driver reads its sockets before it checks, so a program that has blocked for a few
//! seconds keeps its guards if a confirming reply is already waiting there, and no getter has run
//! first.

use core::fmt;

use super::{
    Client, Sleep,
    state::{ClientState, timers::When},
};
use crate::{
    Instant, SessionId,
    session::{Lapse, State},
};

/// The record of a client's latest lapse.
#[derive(Default)]
pub(super) struct Lapses {
    /// Returns the current time. Without it, the client only knows the time of the driver's last
    /// run.
    pub(super) clock: Option<Box<dyn Fn() -> Instant + Send + Sync>>,
    /// The last confirmation before the latest lapse. It identifies that lapse.
    lapsed_after: Option<Instant>,
    /// Why the session lapsed.
    cause: Option<Lapse>,
}

impl fmt::Debug for Lapses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lapses").field("lapsed", &self.lapsed_after).field("cause", &self.cause).finish_non_exhaustive()
    }
}

/// A consistent snapshot of what a guard needs to know about the session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    /// False once the program has asked the client to close.
    pub(crate) is_open: bool,
    pub(crate) session: Option<SessionId>,
    /// The [number](Client::connections) of the current connection. `None` if the client is
    /// disconnected, or its server is read-only.
    pub(crate) connection: Option<u64>,
    /// The latest confirmation: when the client sent the last request whose reply proves that the
    /// session was alive.
    pub(crate) confirmed: Instant,
    /// The time before which no server can expire the session.
    pub(crate) valid_until: Instant,
    /// The last confirmation before the latest lapse.
    lapsed_after: Option<Instant>,
}

impl Validity {
    /// Returns whether the session has lapsed since `confirmed`, which is taken from an earlier
    /// snapshot.
    pub(crate) fn has_lapsed_since(&self, confirmed: Instant) -> bool {
        self.lapsed_after.is_some_and(|lapsed_after| lapsed_after >= confirmed)
    }
}

impl ClientState {
    /// Records a lapse that is due, if the client has guards. The driver calls this before it
    /// handles the session's timers, because a reconnect would hide the cause of the lapse.
    pub(super) fn check_holders(&mut self) {
        if self.timers.awaits_lapse() && self.lapses.clock.is_some() {
            self.record_lapse_if_due(self.now());
        }
    }

    /// Records a lapse if its deadline has passed at `now`, and wakes the tasks of the guards.
    fn record_lapse_if_due(&mut self, now: Instant) {
        let deadline = match self.session.state() {
            State::Suspended { .. } | State::PresumedLost => self.session.valid_until(),
            // On an open connection, the deadline leaves enough time for a heartbeat's reply.
            State::Connecting | State::Connected { .. } | State::Ended(_) => self.session.lapses_at(),
        };
        let is_due = deadline.is_some_and(|deadline| deadline <= now);
        let confirmed = self.session.last_confirmed();
        let is_recorded = confirmed <= self.lapses.lapsed_after;
        if !is_due || is_recorded || !self.is_open() {
            return;
        }
        self.lapses.lapsed_after = confirmed;
        self.lapses.cause = Some(self.session.lapse_cause(now));
        // There is no need to wake the driver: its own timer ends at this deadline at the latest.
        self.timers.fire_lapse_timers(self.now());
        self.count_holders();
    }
}

impl Client {
    /// Records a lapse if one is due by the adapter's clock, and returns a snapshot of the session.
    pub(crate) fn check_validity(&self) -> Validity {
        let mut state = self.session_ref.shared.lock();
        if let Some(now) = state.lapses.clock.as_ref().map(|clock| clock()) {
            state.record_lapse_if_due(now);
        }
        let session = &state.session;
        let has_quorum = matches!(session.state(), State::Connected { read_only: false, .. });
        Validity {
            is_open: state.is_open(),
            session: session.id(),
            connection: has_quorum.then_some(state.connections),
            confirmed: session.last_confirmed().unwrap_or(state.now()),
            valid_until: match session.state() {
                State::Suspended { valid_until, .. } => *valid_until,
                _ => session.valid_until().unwrap_or(state.now()),
            },
            lapsed_after: state.lapses.lapsed_after,
        }
    }

    /// Returns whether the deadline for a lapse had passed at the driver's last run. Records
    /// nothing.
    pub(crate) fn is_lapse_due(&self) -> bool {
        let state = self.session_ref.shared.lock();
        state.session.lapses_at().is_some_and(|deadline| deadline <= state.now())
    }

    /// Returns a timer that ends when the session [lapses](crate::Session::lapses_at), or at once
    /// if there is no session. Each confirmation postpones it.
    pub(crate) fn sleep_until_lapse(&self) -> Sleep {
        Sleep::new(&self.session_ref.shared, When::Lapse)
    }

    /// Returns why a guard or leadership of this client was last
    /// [presumed lost](crate::recipes::Loss::Presumed), or `None` if that has never happened.
    ///
    /// The session can survive a presumed loss, even on the same connection. In that case
    /// [`last_loss`](Self::last_loss) has no report of it.
    pub fn last_lapse(&self) -> Option<Lapse> {
        self.session_ref.shared.lock().lapses.cause
    }

    /// Records, for [`last_lapse`](Self::last_lapse), why a guard's task has presumed its guard
    /// lost. `held_since` is the session's latest confirmation when that guard became held.
    ///
    /// Returns when a server could expire the session: one session timeout after the last
    /// confirmation before the loss.
    pub(crate) fn record_presumed_loss(&self, held_since: Instant) -> Instant {
        let mut state = self.session_ref.shared.lock();
        // If a check has already recorded this lapse, keep its cause. The client may have
        // reconnected since then, so the present state would give a wrong one.
        let recorded = state.lapses.lapsed_after.filter(|lapsed_after| *lapsed_after >= held_since);
        if recorded.is_none() {
            state.lapses.cause = Some(state.session.lapse_cause(state.now()));
        }
        match recorded.or(state.session.last_confirmed()) {
            Some(confirmed) => confirmed + state.session.timeout(),
            None => state.now(),
        }
    }
}
