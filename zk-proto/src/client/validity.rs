//! What a guard may say about its session now, whether or not the driver has run.
//!
//! Background tasks publish the status of guards, but they run after the callers of another thread,
//! and not at all in a blocked runtime. So getters also ask here.
//!
//! With a [clock](super::Driver::set_clock), a getter notes a lapse itself, and no later reply takes
//! it back. The driver reads its input before it looks: a program that blocks for seconds at a time
//! often has the saving reply in its socket.

use core::fmt;

use super::{
    Client, Sleep,
    state::{ClientState, timers::When},
};
use crate::{
    Instant, SessionId,
    session::{Lapse, State},
};

/// The lapses of a client's sessions.
#[derive(Default)]
pub(super) struct Lapses {
    pub(super) clock: Option<Box<dyn Fn() -> Instant + Send + Sync>>,
    /// The latest confirmation that has run out before the next one arrived.
    lapsed: Option<Instant>,
    cause: Option<Lapse>,
}

impl fmt::Debug for Lapses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lapses").field("lapsed", &self.lapsed).field("cause", &self.cause).finish_non_exhaustive()
    }
}

/// The state of a client's session at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Validity {
    /// False once the client is asked to close.
    pub(crate) is_open: bool,
    pub(crate) session: Option<SessionId>,
    /// The [number](Client::connections) of the connection, if its server has a quorum.
    pub(crate) connection: Option<u64>,
    /// When the latest message was sent that has confirmed the session.
    pub(crate) confirmed: Instant,
    pub(crate) valid_until: Instant,
    lapsed: Option<Instant>,
}

impl Validity {
    /// Returns whether the session has lapsed at any time since an earlier value of `confirmed`.
    pub(crate) fn has_lapsed_since(&self, confirmed: Instant) -> bool {
        self.lapsed >= Some(confirmed)
    }
}

impl ClientState {
    /// Notes a lapse at the driver's time, before a reconnect can hide its cause.
    pub(super) fn check_holders(&mut self) {
        if self.timers.awaits_lapse() && self.lapses.clock.is_some() {
            self.check_lapse(self.now());
        }
    }

    fn check_lapse(&mut self, now: Instant) {
        let deadline = match self.session.state() {
            State::Suspended { .. } | State::PresumedLost => self.session.valid_until(),
            State::Connecting | State::Connected { .. } | State::Ended(_) => self.session.lapses_at(),
        };
        let confirmed = self.session.last_confirmed();
        if deadline.is_some_and(|deadline| deadline <= now) && confirmed > self.lapses.lapsed && self.is_open() {
            self.lapses.lapsed = confirmed;
            self.lapses.cause = Some(self.session.lapse_cause(now));
            // The driver needs no wake: its timer is set for this deadline at the latest.
            self.timers.fire_lapse_timers(self.now());
            self.count_holders();
        }
    }
}

impl Client {
    pub(crate) fn check_validity(&self) -> Validity {
        let mut state = self.session_ref.shared.lock();
        if let Some(now) = state.lapses.clock.as_ref().map(|clock| clock()) {
            state.check_lapse(now);
        }
        let session = &state.session;
        Validity {
            is_open: state.is_open(),
            session: session.id(),
            connection: matches!(session.state(), State::Connected { read_only: false, .. })
                .then_some(state.connections),
            confirmed: session.last_confirmed().unwrap_or(state.now()),
            valid_until: match session.state() {
                State::Suspended { valid_until, .. } => *valid_until,
                _ => session.valid_until().unwrap_or(state.now()),
            },
            lapsed: state.lapses.lapsed,
        }
    }

    /// Waits until the session [lapses](crate::Session::lapses_at), or there is none.
    pub(crate) fn sleep_until_lapse(&self) -> Sleep {
        Sleep::new(&self.session_ref.shared, When::Lapse)
    }

    /// Returns why a guard or leadership of this client was last
    /// [presumed lost](crate::recipes::Loss::Presumed), or `None` if none was. The session may have
    /// survived that, even on the same connection: [`last_loss`](Self::last_loss) knows nothing of
    /// it then.
    pub fn last_lapse(&self) -> Option<Lapse> {
        self.session_ref.shared.lock().lapses.cause
    }

    /// Notes why a guard is presumed lost, unless a lapse since `confirmed` has told that. Returns
    /// when a server may expire the session.
    pub(crate) fn note_lapse(&self, confirmed: Instant) -> Instant {
        let mut state = self.session_ref.shared.lock();
        let lapsed = state.lapses.lapsed.filter(|lapsed| *lapsed >= confirmed);
        if lapsed.is_none() {
            state.lapses.cause = Some(state.session.lapse_cause(state.now()));
        }
        lapsed.or(state.session.last_confirmed()).map_or(state.now(), |confirmed| confirmed + state.session.timeout())
    }

    pub(crate) fn has_lapsed(&self) -> bool {
        let state = self.session_ref.shared.lock();
        state.session.lapses_at().is_some_and(|at| at <= state.now())
    }
}
