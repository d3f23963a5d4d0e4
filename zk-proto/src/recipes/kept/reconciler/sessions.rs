//! How the background task of a `KeptNode` follows the session: it checks the node after a
//! reconnect, and starts over in a new session.

use std::sync::Arc;

use super::{KeptState, Phase, Reconciler};
use crate::{SessionId, Zxid, session::State};

/// How many earlier sessions the task remembers, to recognize a node that one of them still owns.
const MAX_FORMER_SESSIONS: usize = 16;

const IMPOSSIBLE_MZXID: Zxid = Zxid(-1);

impl Reconciler {
    pub(super) fn handle_state(&mut self, state: &State) {
        match state {
            State::Connected { session, .. } if self.session == Some(*session) => {
                // Requests under way continue on the new connection, or report their lost reply.
                if !matches!(self.phase, Phase::Stepping(_)) {
                    self.start_check();
                }
            }
            State::Connected { session, .. } => self.handle_new_session(*session),
            State::PresumedLost => self.publish(KeptState::Pending),
            State::Connecting | State::Ended(_) => {
                self.publish(KeptState::Pending);
                self.phase = Phase::NoSession;
            }
            State::Suspended { .. } => {}
        }
    }

    fn handle_new_session(&mut self, session: SessionId) {
        self.finalize_name(session);
        self.switch_session(session);
        self.forget_node_state();
        self.backoff.reset();
        self.has_backed_off = false;
        self.publish(KeptState::Pending);
        if self.spec.mode.is_ephemeral() || self.known_data.is_none() {
            self.start_create()
        } else {
            self.start_check()
        }
    }

    /// If the node's name contains a unique id, that id is provisional until there is a session.
    /// This puts the final name into the path. Does nothing after the first session.
    fn finalize_name(&mut self, session: SessionId) {
        let Some(name) = Arc::make_mut(&mut self.spec).pending_name.take() else { return };
        Arc::make_mut(&mut self.spec).rename(name.finalize(&self.client, Some(session)));
        if self.path.is_some() {
            self.path = Some(self.spec.path.as_str().into());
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
            // Force a new read of the data, because servers that were emptied reuse their zxids.
            known.mzxid = IMPOSSIBLE_MZXID;
        }
        self.may_exist_at_unknown_path = false;
        self.may_own_node = false;
        self.last_stat = None;
        self.watcher = None;
        self.next_touch = None;
    }
}
