//! A snapshot of the client's inner state, for tests. They take it through [`States`], which unlike
//! a `Client` does not keep the session open.

use super::{state::ClientState, states::States};
use crate::{Instant, SessionId, Zxid, session::State};

/// The inner state of a client.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    pub session: Option<SessionId>,
    pub state: State,
    pub valid_until: Option<Instant>,
    pub has_guards: bool,
    pub last_zxid: Zxid,
    /// The connection's state transitions so far: one bit for each entry of `internal::TRANSITIONS`.
    pub steps: u32,
    /// Requests that were not sent yet.
    pub backlog: usize,
    /// Requests that were sent and not answered yet.
    pub in_flight: usize,
    /// The session's watches.
    pub watches: usize,
    /// How many requests, watchers, timers and `States` streams the client stores.
    pub slots: [usize; 4],
}

impl Inspection {
    fn new(state: &ClientState) -> Self {
        let ClientState { session, requests, watchers, timers, states, .. } = state;
        Self {
            session: session.id(),
            state: session.state().clone(),
            valid_until: session.valid_until(),
            has_guards: session.relies_on_proofs(),
            last_zxid: session.last_zxid(),
            steps: session.steps(),
            backlog: session.backlog_len(),
            in_flight: session.in_flight_len(),
            watches: session.watch_count(),
            slots: [requests.len(), watchers.len(), timers.len(), states.readers()],
        }
    }
}

impl States {
    /// Returns a snapshot of the client's inner state.
    #[doc(hidden)]
    pub fn inspect(&self) -> Inspection {
        self.with_state(Inspection::new)
    }
}
