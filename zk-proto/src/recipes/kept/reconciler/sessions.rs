//! Handles session changes for the [`Reconciler`], the task that recreates a `KeptNode` whenever it
//! is missing. It checks the node after a reconnect, and starts over in a new session.

use std::sync::Arc;

use super::{KeptState, Location, NodeInSession, Phase, Reconciler};
use crate::{SessionId, Zxid, session::State};

/// How many earlier sessions the task remembers, to recognize a node that one of them still owns.
const MAX_FORMER_SESSIONS: usize = 16;

const IMPOSSIBLE_MZXID: Zxid = Zxid(-1);

impl Reconciler {
    pub(super) fn handle_state(&mut self, state: &State) {
        match state {
            State::Connected { session, .. } if self.session == Some(*session) => {
                // `Stepping` means that requests are pending. They continue on the new connection,
                // or report their lost reply, so no extra check is needed.
                if !matches!(self.phase, Phase::Stepping(_)) {
                    self.start_check();
                }
            }
            State::Connected { session, .. } => self.handle_new_session(*session),
            // The session may still be resumed, so the phase stays. `Pending` tells the caller that
            // the node is not known to exist.
            State::PresumedLost => self.publish(KeptState::Pending),
            State::Connecting | State::Ended(_) => {
                self.publish(KeptState::Pending);
                self.phase = Phase::Idle;
            }
            State::Suspended { .. } => {}
        }
    }

    fn handle_new_session(&mut self, session: SessionId) {
        self.finalize_name(session);
        self.switch_session(session);
        self.forget_node_state();
        self.backoff.reset();
        self.may_repair_without_delay = false;
        self.publish(KeptState::Pending);
        // An ephemeral node ends with its session. A persistent one outlives it, so if the task has
        // already seen its data (`known_data`), it probably still exists.
        let expects_node = !self.spec.mode.is_ephemeral() && self.known_data.is_some();
        if expects_node { self.start_check() } else { self.start_create() }
    }

    /// Replaces the node's provisional name, if it has one. A unique id in the name is derived from
    /// the first session's id, so it is not known earlier.
    fn finalize_name(&mut self, session: SessionId) {
        let Some(name) = Arc::make_mut(&mut self.spec).pending_name.take() else { return };
        Arc::make_mut(&mut self.spec).rename(name.finalize(&self.client, Some(session)));
        if let Location::Known(path) = &mut self.location {
            *path = self.spec.path.as_str().into();
        }
    }

    fn switch_session(&mut self, session: SessionId) {
        let Some(previous) = self.session.replace(session) else { return };
        self.former_sessions.push(previous);
        if self.former_sessions.len() > MAX_FORMER_SESSIONS {
            self.former_sessions.remove(0);
        }
    }

    fn forget_node_state(&mut self) {
        if self.spec.mode.is_ephemeral() {
            self.known_data = None;
        } else if let Some(known) = &mut self.known_data {
            // The task rereads the data only if the `mzxid` differs. Force that read: if the
            // servers have lost their data, they reuse zxids, and an equal one proves nothing.
            known.mzxid = IMPOSSIBLE_MZXID;
        }
        // `InDoubt` means that an unanswered create may have made an ephemeral sequential node. Any
        // such node ends with the old session, so the task need not search for it.
        if self.location == Location::InDoubt {
            self.location = Location::NotCreated;
        }
        self.node = NodeInSession::default();
    }
}
