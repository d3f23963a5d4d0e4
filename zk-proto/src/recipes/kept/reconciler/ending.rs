//! Deletes the node of a [`KeptNode`](crate::recipes::KeptNode) when the caller removes it.
//!
//! The [`Reconciler`] is the task that keeps the node in existence. It may be in the middle of a
//! *step*, such as a create, so the node may exist although its path is not known yet. Even if
//! there is no node, a stalled server may still apply a create whose reply was lost.

use super::{Effect, Phase, Reconciler, StepKind};
use crate::{
    SessionId,
    client::Error,
    recipes::{kept::lost_creates::Naming, support::session},
};

impl Reconciler {
    pub(super) async fn remove(&mut self) -> Result<(), Error> {
        // A protected node can be found without its number, by the UUID in its name.
        if self.may_exist_at_unknown_path && !self.spec.is_protected {
            self.wait_for_sequence_number().await;
        }
        let is_ephemeral = self.spec.mode.is_ephemeral();
        let was_create_refused = matches!(self.phase, Phase::Refused(_)) && !self.may_own_node;
        if is_ephemeral && was_create_refused {
            // There is no node. A read-only server would refuse even to confirm that.
            if let Some(session) = self.session {
                self.delete_if_created_late(session);
            }
            return Ok(());
        }
        // Replacing the phase drops the running step, which cancels its unsent requests.
        self.phase = Phase::NoSession;
        let session = match self.session {
            Some(session) => session,
            None if is_ephemeral => return Ok(()),
            // A persistent node may exist from an earlier run of the program.
            None => session::wait_for_session(&self.client).await?,
        };
        self.remove_in(session).await
    }

    /// Waits for the running create of a sequential node, to learn the node's full path. Searching
    /// by name prefix instead could find another node that this client keeps.
    async fn wait_for_sequence_number(&mut self) {
        if let Phase::Stepping(create) = &mut self.phase {
            match create.await.effect {
                Effect::SequentialCreated { path, .. } => self.path = Some(path.into()),
                // If the search after a lost reply has failed, it stays unknown whether the node
                // was created.
                Effect::Failed { step, .. } => self.may_exist_at_unknown_path = step == StepKind::FindSequential,
                Effect::Nothing | Effect::Wrote { .. } | Effect::Read { .. } | Effect::Touched => {}
            }
        }
    }

    async fn remove_in(&mut self, session: SessionId) -> Result<(), Error> {
        let is_path_known = self.path.is_some();
        if is_path_known || self.may_exist_at_unknown_path {
            return self.context(session).remove(is_path_known).await;
        }
        // The node is sequential, and has not been created.
        self.delete_if_created_late(session);
        Ok(())
    }

    fn delete_if_created_late(&self, session: SessionId) {
        let naming = if self.path.is_some() { Naming::Fixed } else { Naming::Sequential { except: None } };
        self.context(session).sweep_late_creates(naming);
    }
}
