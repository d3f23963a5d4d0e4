//! Returns to the *home* server, which served the session last and may be the only one to know it.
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
pub(in crate::session) struct Home {
    server: Server,
    /// Whether another server has refused the session, and the session is now dialling this one as
    /// its last chance.
    is_asked: bool,
}

impl Home {
    /// Returns whether `attempt` goes to this server. A name can resolve to several servers, so
    /// this compares the index of the chosen address as well as the name and port.
    fn is_dialled_by(&self, attempt: &ConnectAttempt) -> bool {
        let address = |server: &Server| server.first_address(attempt.addresses);
        self.server.same_place(&attempt.server) && address(&self.server) == address(&attempt.server)
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Updates the home server when a link ends. Returns true if the return to it has failed, so
    /// that the session must end.
    pub(super) fn note_home(&mut self, cause: &DisconnectReason) -> bool {
        if let Phase::Ready(ready) = &self.phase {
            // A silent server does not become the home: waiting for it would delay the detection of
            // an expiry.
            self.home = match cause {
                DisconnectReason::Silence => None,
                _ => Some(Box::new(Home { server: ready.server.clone(), is_asked: false })),
            };
            return false;
        }
        let (Some(home), Some(attempt)) = (&self.home, self.phase.attempt()) else { return false };
        if home.is_asked {
            // Two links can end here. First `session_refused` drops the link to the other server,
            // with `UNKNOWN_SESSION`. Any other cause comes from the attempt at the home server.
            return *cause != UNKNOWN_SESSION;
        }
        // An ordinary attempt at the home server has failed, so do not return to it later.
        if home.is_dialled_by(attempt) {
            self.home = None;
        }
        false
    }

    /// Handles a server that does not know the session. Dials the home server next if it may still
    /// have the session, and otherwise ends the session as expired.
    pub(super) fn session_refused(&mut self) {
        let Some(attempt) = self.phase.attempt() else { return };
        let is_before_expiry = self.liveness.earliest_expiry().is_some_and(|expiry| self.now < expiry);
        let is_worth_saving = is_before_expiry && self.closing.is_none();
        if let Some(home) = &mut self.home {
            let was_home_tried = home.is_asked || home.is_dialled_by(attempt);
            // `override_next` chooses the next server to dial. It fails if that is no longer
            // listed.
            if is_worth_saving && !was_home_tried && self.rotation.override_next(&home.server) {
                home.is_asked = true;
                return self.drop_link(UNKNOWN_SESSION);
            }
        }
        self.note_loss(&UNKNOWN_SESSION);
        self.end(End::Expired);
    }

    /// Returns whether another server has refused the session, and its home is being dialled.
    pub(super) fn is_asking_home(&self) -> bool {
        self.home.as_ref().is_some_and(|home| home.is_asked)
    }

    /// Notes that a server has resumed the session. Returns whether the session is local to it.
    pub(super) fn resumed_by(&mut self, attempt: &ConnectAttempt) -> bool {
        let was_local = self.identity.as_ref().is_some_and(|identity| identity.is_local);
        let Some(home) = self.home.take() else { return false };
        let is_unknown_elsewhere = home.is_asked || was_local;
        home.is_dialled_by(attempt) && is_unknown_elsewhere
    }
}
