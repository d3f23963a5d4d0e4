//! Distinguishes an expired session from a local one.
//!
//! With `localSessionsEnabled`, only one server knows a session until it creates an ephemeral node
//! (ZOOKEEPER-1147). The other servers answer as if it had expired. So the client checks:
//!
//! 1. It loses its connection to server A, the *last server*.
//! 2. It dials B, which does not know the session, although the timeout has not passed.
//! 3. It *returns* to A, once. If A accepts the session, it is local. Otherwise it has expired.

use alloc::boxed::Box;

use super::phase::{ConnectAttempt, Phase};
use crate::{
    Server,
    session::{
        Session,
        error::{DisconnectReason, End, TurnedAway},
    },
};

const UNKNOWN_SESSION: DisconnectReason = DisconnectReason::TurnedAway(TurnedAway::UnknownSession);

/// The server that served the session last.
#[derive(Debug)]
pub(in crate::session) struct LastServer {
    server: Server,
    /// Whether the session is dialling this server because another one has refused it.
    is_returning: bool,
}

impl LastServer {
    /// Returns whether `attempt` goes to this server. A name can resolve to several servers, so
    /// this compares the index of the chosen address as well as the name and port.
    fn is_dialled_by(&self, attempt: &ConnectAttempt) -> bool {
        let address_index = |server: &Server| server.first_address(attempt.addresses);
        self.server.same_place(&attempt.server) && address_index(&self.server) == address_index(&attempt.server)
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Handles a server that does not know the session (step 2).
    pub(super) fn handle_unknown_session(&mut self) {
        let Some(attempt) = self.phase.attempt() else { return };
        if self.should_ask_last_server(attempt) && self.try_return_to_last_server() {
            self.drop_link(UNKNOWN_SESSION);
        } else {
            self.record_link_end(&UNKNOWN_SESSION);
            self.end(End::Expired);
        }
    }

    fn should_ask_last_server(&self, refused: &ConnectAttempt) -> bool {
        let Some(last) = &self.last_server else { return false };
        let was_asked = last.is_returning || last.is_dialled_by(refused);
        let is_before_expiry = self.liveness.earliest_expiry().is_some_and(|expiry| self.now < expiry);
        is_before_expiry && !was_asked && self.closing.is_none()
    }

    /// Makes the last server the next one to dial. Fails if it is no longer in the server list.
    fn try_return_to_last_server(&mut self) -> bool {
        let Some(last) = &mut self.last_server else { return false };
        last.is_returning = self.rotation.override_next(&last.server);
        last.is_returning
    }

    pub(super) fn is_returning_to_last_server(&self) -> bool {
        self.last_server.as_ref().is_some_and(|last| last.is_returning)
    }

    /// Returns whether this disconnect means that step 3 has failed, so that B's answer stands.
    pub(super) fn has_expiry_check_failed(&self, cause: &DisconnectReason) -> bool {
        // Step 2 sets `is_returning`, and then disconnects from B with `UNKNOWN_SESSION`. That is
        // not a failure of A. A never causes this disconnect: its refusal ends the session at once.
        let is_leaving_other_server = *cause == UNKNOWN_SESSION;
        self.is_returning_to_last_server() && self.phase.attempt().is_some() && !is_leaving_other_server
    }

    /// Remembers the server when an established connection ends. Forgets it if an ordinary
    /// reconnect to it fails, because step 3 would only repeat that dial.
    pub(super) fn update_last_server(&mut self, cause: &DisconnectReason) {
        if let Phase::Ready(ready) = &self.phase {
            self.last_server = match cause {
                // Skip step 3: dialling a silent server would delay the detection of an expiry.
                DisconnectReason::Silence => None,
                _ => Some(Box::new(LastServer { server: ready.server.clone(), is_returning: false })),
            };
        } else if let Some(attempt) = self.phase.attempt() {
            self.last_server.take_if(|last| !last.is_returning && last.is_dialled_by(attempt));
        }
    }

    /// Returns whether only the server that has accepted `attempt` knows the session.
    pub(super) fn is_session_local_to(&self, attempt: &ConnectAttempt) -> bool {
        let Some(last) = &self.last_server else { return false };
        let was_already_local = self.identity.as_ref().is_some_and(|identity| identity.is_local);
        let is_unknown_elsewhere = last.is_returning || was_already_local;
        last.is_dialled_by(attempt) && is_unknown_elsewhere
    }
}
