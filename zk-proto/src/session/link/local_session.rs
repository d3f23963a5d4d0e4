//! Returns to the server that served the session last, which may be the only one to know it.
//!
//! With `localSessionsEnabled`, a session is local to its server until it creates an ephemeral node
//! (ZOOKEEPER-1147). Other servers refuse it with the same response as an expired one, and nothing
//! in the handshake says which kind it is. So if another server refuses the session before its time
//! is up, the session asks the server that it has left, once, before it ends.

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

/// The server that served the session last, while it may still do so.
#[derive(Debug)]
pub(in crate::session) struct LastServer {
    server: Server,
    /// Whether the session is dialling this server because another one has refused it.
    is_last_chance: bool,
}

impl LastServer {
    /// Returns whether `attempt` goes to this server. A name can resolve to several servers, so
    /// this compares the index of the chosen address as well as the name and port.
    fn is_dialled_by(&self, attempt: &ConnectAttempt) -> bool {
        let address = |server: &Server| server.first_address(attempt.addresses);
        self.server.same_place(&attempt.server) && address(&self.server) == address(&attempt.server)
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Handles a server that does not know the session. Dials the last server next if it may still
    /// have the session, and otherwise ends the session as expired.
    pub(super) fn handle_unknown_session(&mut self) {
        let Some(attempt) = self.phase.attempt() else { return };
        let is_before_expiry = self.liveness.earliest_expiry().is_some_and(|expiry| self.now < expiry);
        let is_worth_saving = is_before_expiry && self.closing.is_none();
        if let Some(last) = &mut self.last_server {
            let was_tried = last.is_last_chance || last.is_dialled_by(attempt);
            if is_worth_saving && !was_tried {
                let is_still_listed = self.rotation.override_next(&last.server);
                if is_still_listed {
                    last.is_last_chance = true;
                    return self.drop_link(UNKNOWN_SESSION);
                }
            }
        }
        self.record_link_end(&UNKNOWN_SESSION);
        self.end(End::Expired);
    }

    pub(super) fn is_returning_to_last_server(&self) -> bool {
        self.last_server.as_ref().is_some_and(|last| last.is_last_chance)
    }

    /// Returns whether the link that ends with `cause` was the last chance. The link that ends with
    /// `UNKNOWN_SESSION` is the one before it, to the server that refused the session.
    pub(super) fn has_return_to_last_server_failed(&self, cause: &DisconnectReason) -> bool {
        self.is_returning_to_last_server() && self.phase.attempt().is_some() && *cause != UNKNOWN_SESSION
    }

    /// Remembers the server when a ready link ends. Forgets it when an ordinary dial of it fails.
    pub(super) fn update_last_server(&mut self, cause: &DisconnectReason) {
        if let Phase::Ready(ready) = &self.phase {
            self.last_server = match cause {
                // Waiting for a silent server would delay the detection of an expiry.
                DisconnectReason::Silence => None,
                _ => Some(Box::new(LastServer { server: ready.server.clone(), is_last_chance: false })),
            };
        } else if let Some(attempt) = self.phase.attempt() {
            self.last_server.take_if(|last| !last.is_last_chance && last.is_dialled_by(attempt));
        }
    }

    /// Returns whether only the server that has accepted `attempt` knows the session.
    pub(super) fn is_session_local_to(&self, attempt: &ConnectAttempt) -> bool {
        let Some(last) = &self.last_server else { return false };
        let was_local = self.identity.as_ref().is_some_and(|identity| identity.is_local);
        let is_unknown_elsewhere = last.is_last_chance || was_local;
        last.is_dialled_by(attempt) && is_unknown_elsewhere
    }
}
