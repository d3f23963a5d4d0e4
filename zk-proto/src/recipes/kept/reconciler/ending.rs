//! Deletes the node of a [`KeptNode`](crate::recipes::KeptNode) when the caller removes it, even if
//! a create or write is still in flight.
//!
//! The `Reconciler` is the background task that creates and restores the node, one *step* at a
//! time. `is_creation_in_doubt` means that a sequential node may exist whose number is unknown. A
//! *protected* node has a unique id in its name, by which it can be found anyway.

use super::{Effect, FailedAction, Phase, Reconciler};
use crate::{
    SessionId,
    client::Error,
    recipes::{kept::lost_creates::Naming, support::session},
};

impl Reconciler {
    /// Deletes the node. If the client is creating a sequential node without a unique id, first
    /// waits for that create to reveal the node's number.
    pub(super) async fn remove(&mut self) -> Result<(), Error> {
        if self.is_creation_in_doubt && !self.spec.is_protected {
            self.wait_for_number().await;
        }
        // The server has refused the create, so there is no node to delete. Do not ask it to
        // confirm that: a read-only server would refuse that too.
        if self.spec.mode.is_ephemeral() && matches!(self.phase, Phase::Refused(_)) && !self.may_own_node {
            // An earlier create, whose reply was lost, may still produce a node. Delete that in the
            // background if it appears: at the known path, or else with any sequence number.
            if let Some(session) = self.session {
                let naming = if self.path.is_some() { Naming::Fixed } else { Naming::Numbered { kept: None } };
                self.context(session).remove_late_nodes(naming);
            }
            return Ok(());
        }
        // Replacing the phase drops the running step, which cancels its unsent requests.
        self.phase = Phase::NoSession;
        let Some(session) = self.session else {
            // The client has had no session yet. So it has no ephemeral node, but a persistent node
            // may exist from an earlier run.
            return match self.spec.mode.is_ephemeral() {
                true => Ok(()),
                false => self.remove_in(session::session(&self.client).await?).await,
            };
        };
        self.remove_in(session).await
    }

    /// Waits for the running create of a sequential node, to learn the node's full path. Searching
    /// by name prefix instead could find another node that this client keeps.
    async fn wait_for_number(&mut self) {
        if let Phase::Stepping(step) = &mut self.phase {
            match step.await.effect {
                Effect::Numbered { path, .. } => self.path = Some(path.into()),
                // If the search after a lost reply has failed, it stays unknown whether the node
                // was created.
                Effect::Failed { action, .. } => self.is_creation_in_doubt = action == FailedAction::Find,
                Effect::Nothing | Effect::Wrote { .. } | Effect::Read { .. } | Effect::Touched => {}
            }
        }
    }

    /// Deletes the node in `session`. A sequential node has no known path until it is created.
    async fn remove_in(&mut self, session: SessionId) -> Result<(), Error> {
        let is_path_known = self.path.is_some();
        if !is_path_known && !self.is_creation_in_doubt {
            // No node was created so far, but a create whose reply was lost may still produce one.
            self.context(session).remove_late_nodes(Naming::Numbered { kept: None });
            return Ok(());
        }
        self.context(session).remove(is_path_known).await
    }
}
