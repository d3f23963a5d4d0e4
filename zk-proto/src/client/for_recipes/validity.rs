//! Decides whether the guard of a lock or leadership is still valid, even if the driver has not
//! run. Also tells the guard's background task when, and why, to presume the guard lost.
//!
//! A client that is cut off cannot hear that its session has expired. So all guards are presumed
//! lost when the session's latest confirmation lapses (see `session::liveness`). The safety margin
//! is by default a quarter of the session timeout. With a 10 s timeout, a confirmation from 100 s
//! lapses at 107.5 s, and a server could expire the session from 110 s on.
//!
//! The client checks for a lapse whenever a guard asks for a [`Validity`], and whenever the driver
//! runs its timers. A lapse stays recorded when a newer confirmation arrives: the program may
//! already have acted on the loss, and the guard's task may run only after the reconnect.
//!
//! This uses the runtime's [clock](crate::client::Driver::with_clock), which a client has while its
//! driver runs.
//!
//! A guard ignores lapses from before it was acquired. For that, its task passes
//! `confirmed_when_held`: the time of the latest confirmation when the guard became held.

use core::fmt;

use crate::{
    Instant, SessionId,
    client::{
        Client, Sleep,
        priority::Priority,
        state::{ClientState, Clock, deferred_wakes::DeferredWakes, timers::When},
    },
    session::{self, Lapse, State},
};

/// A consistent snapshot of what a guard needs to know about the session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    /// False once the program has asked the client to close.
    pub(crate) is_open: bool,
    pub(crate) session: Option<SessionId>,
    /// The [number](Client::connection_count) of the current connection. `None` if the client is
    /// disconnected, or its server is read-only.
    pub(crate) connection: Option<u64>,
    /// The latest confirmation: when the client sent the last request whose reply proves that the
    /// session was alive.
    pub(crate) session_confirmed_at: Instant,
    /// The deadline that a guard reports to its holder while it is in doubt (107.5 s in the
    /// example). It stays fixed from a disconnect until the reconnect is complete.
    pub(crate) valid_until: Instant,
    last_lapsed_confirmation: Option<Instant>,
}

impl Validity {
    /// Returns whether a confirmation from the time `baseline` or later has lapsed. With
    /// `baseline`, a guard ignores lapses from before it became held.
    pub(crate) fn has_lapsed_since(&self, baseline: Instant) -> bool {
        self.last_lapsed_confirmation.is_some_and(|lapsed| lapsed >= baseline)
    }
}

impl Client {
    pub(crate) fn with_lock_holder_priority(&self) -> Self {
        Self { priority: Priority::LockHolder, ..self.clone() }
    }

    /// Records a lapse if one is due by the runtime's clock, and returns a snapshot of the session.
    pub(crate) fn check_validity(&self) -> Validity {
        let mut state = self.session_ref.shared.lock();
        if let Some(now) = state.recipes.lapses.clock.as_ref().map(|clock| clock()) {
            state.record_lapse_if_due(now);
        }
        let session = &state.session;
        let has_quorum = matches!(session.state(), State::Connected { read_only: false, .. });
        let validity = session.validity();
        Validity {
            is_open: state.is_open(),
            session: session.id(),
            connection: has_quorum.then_some(state.recipes.connection_count),
            session_confirmed_at: validity.map_or(state.now(), |validity| validity.confirmed_at),
            valid_until: validity.map_or(state.now(), |validity| validity.valid_until),
            last_lapsed_confirmation: state.recipes.lapses.last_lapsed_confirmation,
        }
    }

    /// Returns whether the latest confirmation has lapsed by the runtime's clock. Records nothing.
    pub(crate) fn is_lapse_due(&self) -> bool {
        let state = self.session_ref.shared.lock();
        let Some(clock) = &state.recipes.lapses.clock else { return false };
        state.session.validity().is_some_and(|validity| validity.lapses_at <= clock())
    }

    /// Returns whether the latest confirmation had lapsed at the driver's last run.
    pub(crate) fn is_confirmation_too_old(&self) -> bool {
        let state = self.session_ref.shared.lock();
        state.session.validity().is_some_and(|validity| validity.connected_lapses_at <= state.now())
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
        match confirmed_before_lapse.or(state.session.validity().map(|validity| validity.confirmed_at)) {
            Some(confirmed) => confirmed + state.session.timeout(),
            // Without any confirmation, the session could expire at any time.
            None => state.now(),
        }
    }
}

impl ClientState {
    /// Returns the time on the runtime's clock. That of the driver lags behind in an idle client.
    pub(super) fn runtime_time(&self) -> Instant {
        self.recipes.lapses.clock.as_ref().map_or(self.now(), |clock| clock())
    }

    /// Returns the former clock, which the caller must drop after it has released the lock.
    pub(in crate::client) fn replace_guard_clock(&mut self, clock: Option<Clock>) -> Option<Clock> {
        core::mem::replace(&mut self.recipes.lapses.clock, clock)
    }

    /// Tells the session whether guards exist. If so, it disconnects from a silent server sooner,
    /// to reconnect before they lapse.
    pub(in crate::client) fn update_session_has_guards(&mut self) {
        self.session.set_has_guards(self.timers.has_lapse_timers());
    }

    /// Returns when the guards lapse unless another reply confirms the session, or `None` without
    /// guards. If the session was never confirmed, they lapse at once.
    #[inline]
    pub(in crate::client) fn guard_deadline(&self) -> Option<Instant> {
        let deadline = || self.session.validity().map_or(self.now(), |validity| validity.connected_lapses_at);
        self.timers.has_lapse_timers().then(deadline)
    }

    /// Makes the lapse timers due if the guards lapse now. Call it before any other timer fires.
    #[inline]
    pub(in crate::client) fn handle_guard_timeout(&mut self) {
        // If the guards lapse now, record the cause, such as a throttling server. This must come
        // first: the session may disconnect next, which would hide that cause.
        self.record_lapse_before_timers();
        if self.guard_deadline().is_some_and(|at| at <= self.now()) {
            self.timers.make_lapse_timers_due(self.now());
            self.session.handle_lapse();
        }
    }

    /// Records a lapse that is due at the time of the driver's current turn.
    ///
    /// Must run after the driver has read its sockets, so that a waiting reply still prevents the
    /// lapse. Must run before the session's timers, whose reconnect would hide the lapse's cause.
    fn record_lapse_before_timers(&mut self) {
        // Each guard's background task holds a lapse timer.
        let has_guards = self.timers.has_lapse_timers();
        let has_clock = self.recipes.lapses.clock.is_some();
        if has_guards && has_clock {
            self.record_lapse_if_due(self.now());
        }
    }

    /// Handles a loop that passes in a time before the client's.
    #[cold]
    pub(in crate::client) fn handle_clock_setback(&mut self, loop_time: Instant, wakes: &mut DeferredWakes) {
        // The loop's time may only be old, so the clock decides if there is one.
        let now = self.recipes.lapses.clock.as_ref().map_or(loop_time, |clock| clock());
        if self.has_clock_gone_back(now) {
            self.record_lapse_if_due(now);
            // By the loop's clock, the guards' timers would be due only once it has caught up.
            let driver_time = self.now();
            self.timers.handle_timeout(driver_time, wakes);
        }
    }

    /// A clock that has gone back would extend guards by as much. Half of the default margin is
    /// tolerated, because loops with several threads or a cached time take small steps back.
    fn has_clock_gone_back(&self, clock_time: Instant) -> bool {
        clock_time < self.now() && self.now().saturating_since(clock_time) >= self.session.timeout() / 8
    }

    fn record_lapse_if_due(&mut self, clock_time: Instant) {
        // A session that was never confirmed cannot lapse.
        let Some(session::Validity { confirmed_at: confirmed, lapses_at, .. }) = self.session.validity() else {
            return;
        };
        let has_clock_gone_back = self.has_clock_gone_back(clock_time);
        let is_due = has_clock_gone_back || lapses_at <= clock_time;
        let is_recorded = self.recipes.lapses.lapsed_confirmation_since(confirmed).is_some();
        if !is_due || is_recorded || !self.is_open() {
            return;
        }
        self.recipes.lapses.last_lapsed_confirmation = Some(confirmed);
        let cause = if has_clock_gone_back { Lapse::ClockWentBack } else { self.session.lapse_cause(clock_time) };
        self.recipes.lapses.cause = Some(cause);
        // Fire the guards' timers in the driver's next turn. Timers use the driver's time, which
        // may be before `clock_time`. The driver needs no wake-up: its own timer fires by the lapse
        // deadline.
        let driver_time = self.now();
        self.timers.make_lapse_timers_due(driver_time);
        // No guard is held any more, so the session can stop the periodic `sync` that guards need.
        self.session.handle_lapse();
    }
}

/// A client's latest lapse, and the clock that detects the next one.
#[derive(Default)]
pub(super) struct Lapses {
    /// Returns the current time. Without it, the client only knows the time of the driver's last
    /// run.
    pub(super) clock: Option<Clock>,
    /// The time of the confirmation (100 s in the example), not of its lapse.
    last_lapsed_confirmation: Option<Instant>,
    /// Why no newer confirmation arrived in time.
    pub(super) cause: Option<Lapse>,
}

impl Lapses {
    /// Returns the confirmation that has lapsed, if it is `baseline` or a later one.
    fn lapsed_confirmation_since(&self, baseline: Instant) -> Option<Instant> {
        self.last_lapsed_confirmation.filter(|lapsed| *lapsed >= baseline)
    }
}

impl fmt::Debug for Lapses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lapses")
            .field("lapsed", &self.last_lapsed_confirmation)
            .field("cause", &self.cause)
            .finish_non_exhaustive()
    }
}
