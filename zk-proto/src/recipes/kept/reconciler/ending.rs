//! Deletes the node of a [`KeptNode`](crate::recipes::KeptNode) when the caller removes it, even if
//! a create or write is still in flight.

use super::{Effect, FailedAction, Phase, Reconciler};
use crate::{
    SessionId,
    client::Error,
    recipes::{kept::lost_creates::Naming, support::session},
};

impl Reconciler {
    /// Deletes the node.
    pub(super) async fn remove(&mut self) -> Result<(), Error> {
        if self.is_creation_in_doubt && !self.spec.is_protected {
            self.wait_for_number().await;
        }
        // A read-only server would refuse even to look for a node whose create it has refused.
        if self.spec.mode.is_ephemeral() && matches!(self.phase, Phase::Refused(_)) && !self.may_own_node {
            // The server may have refused only the resend of a lost create.
            if let Some(session) = self.session {
                let naming = if self.path.is_some() { Naming::Fixed } else { Naming::Numbered { kept: None } };
                self.context(session).remove_late_nodes(naming);
            }
            return Ok(());
        }
        // Dropping the step cancels requests that were not sent yet.
        self.phase = Phase::NoSession;
        let Some(session) = self.session else {
            return match self.spec.mode.is_ephemeral() {
                true => Ok(()),
                false => self.remove_in(session::session(&self.client).await?).await,
            };
        };
        self.remove_in(session).await
    }

    /// Waits until the client knows the number of a node that it is creating. A search by name
    /// could find another node that this client keeps.
    async fn wait_for_number(&mut self) {
        if let Phase::Stepping(step) = &mut self.phase {
            match step.await.effect {
                Effect::Numbered { path, .. } => self.path = Some(path.into()),
                Effect::Failed { action, .. } => self.is_creation_in_doubt = action == FailedAction::Find,
                Effect::Nothing | Effect::Wrote { .. } | Effect::Read { .. } | Effect::Touched => {}
            }
        }
    }

    async fn remove_in(&mut self, session: SessionId) -> Result<(), Error> {
        let is_path_known = self.path.is_some();
        if !is_path_known && !self.is_creation_in_doubt {
            // The server may have refused only the resend of a lost create.
            self.context(session).remove_late_nodes(Naming::Numbered { kept: None });
            return Ok(());
        }
        self.context(session).remove(is_path_known).await
    }
}
