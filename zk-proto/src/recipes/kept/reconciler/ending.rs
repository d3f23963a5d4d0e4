//! Deletes the node of a [`KeptNode`](crate::recipes::KeptNode) when the caller removes it.
//!
//! The [`Reconciler`] is the task that has kept the node so far. What it does depends on how far
//! its create has got:
//!
//! * If the node may exist, it deletes the node.
//! * If a sequential create has no reply yet, it first has to learn the node's number.
//! * If there is no node, it only guards against a lost create that a stalled server applies late.

use super::{Effect, Phase, Reconciler, StepKind};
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
        // A protected node can be found without its number, by the UUID in its name.
        if self.may_exist_at_unknown_path && !self.spec.is_protected {
            self.wait_for_sequence_number().await;
        }
        if self.was_ephemeral_create_refused() {
            // There is no node. Skip the delete, which a read-only server would refuse too.
            if let Some(session) = self.session {
                self.delete_if_created_late(session);
            }
            return Ok(());
        }
        // The phase owns the task's pending requests. Replacing it cancels the unsent ones.
        self.phase = Phase::NoSession;
        let session = match self.session {
            Some(session) => session,
            // An ephemeral node is deleted with its session.
            None if self.spec.mode.is_ephemeral() => return Ok(()),
            // A persistent node may exist from an earlier run of the program.
            None => session::wait_for_session(&self.client).await?,
        };
        self.remove_in(session).await
    }

    /// Returns whether the server has refused the create, and no earlier request of this session
    /// has seen the node or may have written it.
    fn was_ephemeral_create_refused(&self) -> bool {
        self.spec.mode.is_ephemeral() && matches!(self.phase, Phase::Refused(_)) && !self.may_own_node
    }

    /// Waits for the running create of a sequential node, to learn the node's full path. Searching
    /// by name prefix instead could find another node that this client keeps.
    async fn wait_for_sequence_number(&mut self) {
        if let Phase::Stepping(create) = &mut self.phase {
            match create.await.effect {
                Effect::SequentialCreated { path, .. } => self.path = Some(path.into()),
                // If the search after a lost reply has failed, it stays unknown whether the node
                // was created.
                Effect::Failed { step, .. } => {
                    let has_search_failed = step == StepKind::FindSequential;
                    self.may_exist_at_unknown_path = has_search_failed;
                }
                Effect::Nothing | Effect::Wrote { .. } | Effect::Read { .. } | Effect::Touched => {}
            }
        }
    }

    async fn remove_in(&mut self, session: SessionId) -> Result<(), Error> {
        let known_path = if self.path.is_some() {
            KnownPath::Full
        } else if self.may_exist_at_unknown_path {
            KnownPath::Prefix
        } else {
            // The node is sequential, and has not been created.
            self.delete_if_created_late(session);
            return Ok(());
        };
        self.context(session).remove(known_path).await
    }

    fn delete_if_created_late(&self, session: SessionId) {
        let naming = if self.path.is_some() { Naming::Fixed } else { Naming::Sequential { except: None } };
        self.context(session).sweep_late_creates(naming);
    }
}
