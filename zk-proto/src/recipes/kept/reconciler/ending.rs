//! Deletes the node of a [`KeptNode`](crate::recipes::KeptNode) when the caller removes it.
//!
//! The [`Reconciler`] is the task that has kept the node so far. It may be in the middle of a
//! *step*, such as a create. Its [`Location`] says what to delete:
//!
//! * `Known`: the node at the full path. A non-sequential node is always `Known`.
//! * `InDoubt`: a sequential create is unanswered, so only the name prefix is known.
//! * `NotCreated`: nothing.
//!
//! Even if there is no node now, a stalled server may still apply a create whose reply was lost.
//! The client then deletes that node in the background.

use super::{Effect, Location, Phase, Reconciler};
use crate::{
    SessionId,
    client::Error,
    recipes::{
        kept::{lost_creates::Naming, removal::KnownPath},
        support::session,
    },
};

impl Reconciler {
    pub(super) async fn remove(&mut self) -> Result<(), Error> {
        // A search by name prefix may match another node, unless the prefix has a UUID. So without
        // one, try to learn the full path first.
        if self.location == Location::InDoubt && !self.spec.has_uuid_in_name {
            self.wait_for_sequence_number().await;
        }
        if self.is_refused_without_node() {
            // Skip the needless delete, which the server might refuse too.
            if let Some(session) = self.session {
                self.delete_if_created_late(session);
            }
            return Ok(());
        }
        // Drop the running step, which cancels its unsent requests.
        self.phase = Phase::Idle;
        let session = match self.session {
            Some(session) => session,
            // The task has never had a session, so it has created nothing.
            None if self.spec.mode.is_ephemeral() => return Ok(()),
            // A persistent node may exist from an earlier run of the program.
            None => session::wait_for_session(&self.client).await?,
        };
        self.remove_in(session).await
    }

    /// Returns whether the server refused the last step, and there is no node to delete. That is
    /// certain only for an ephemeral node, because a persistent one may predate this session.
    fn is_refused_without_node(&self) -> bool {
        let may_exist_in_session = self.node.is_seen_or_maybe_written;
        self.spec.mode.is_ephemeral() && matches!(self.phase, Phase::Refused(_)) && !may_exist_in_session
    }

    /// Waits for the running step, if any: the create, or a search for its node after a lost reply.
    async fn wait_for_sequence_number(&mut self) {
        let Phase::Stepping(running) = &mut self.phase else { return };
        match running.await.effect {
            Effect::SequentialCreated { path, .. } => self.location = Location::Known(path.into()),
            Effect::Failed { step, .. } => self.location.record_whether_in_doubt(step),
            // These cannot occur while the path is unknown.
            Effect::Nothing | Effect::Wrote { .. } | Effect::Read { .. } | Effect::Touched => {}
        }
    }

    async fn remove_in(&mut self, session: SessionId) -> Result<(), Error> {
        let known_path = match self.location {
            Location::Known(_) => KnownPath::Full,
            Location::InDoubt => KnownPath::Prefix,
            Location::NotCreated => {
                self.delete_if_created_late(session);
                return Ok(());
            }
        };
        self.context(session).remove(known_path).await
    }

    fn delete_if_created_late(&self, session: SessionId) {
        // A late sequential create can get any number. No node is kept any more, so spare none.
        let naming = if self.location.is_known() { Naming::Fixed } else { Naming::Sequential { kept_path: None } };
        self.context(session).sweep_late_creates(naming);
    }
}
