//! Deletes the node of a [`KeptNode`](crate::recipes::KeptNode) when the caller removes it.
//!
//! The [`Reconciler`] is the task that has kept the node so far. It may be in the middle of a
//! *step*, such as a create. For example, it has sent a sequential create for `/workers/w-`, and
//! needs the reply to learn that the node to delete is `/workers/w-0000000007`.
//!
//! | `path` | `may_exist_at_unknown_path` | the node to delete |
//! |---|---|---|
//! | `Some` | either | is at `path`, if it exists |
//! | `None` | true | is sequential, and its create got no reply: search by name prefix |
//! | `None` | false | is sequential, and has not been created |
//!
//! Even if there is no node now, a stalled server may still apply a create whose reply was lost.
//! The client then deletes that node in the background.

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
        if self.is_refused_without_node() {
            // Skip the needless delete, which the server might refuse too.
            if let Some(session) = self.session {
                self.delete_if_created_late(session);
            }
            return Ok(());
        }
        // Drop the running step, which cancels its unsent requests. `NoSession` serves only as an
        // idle phase here. `self.session` keeps the latest session, even one that has ended.
        self.phase = Phase::NoSession;
        let session = match self.session {
            Some(session) => session,
            // The task has never had a session, so it has created nothing.
            None if self.spec.mode.is_ephemeral() => return Ok(()),
            // A persistent node may exist from an earlier run of the program.
            None => session::wait_for_session(&self.client).await?,
        };
        self.remove_in(session).await
    }

    /// Returns whether the server refused the last step, and this session has neither seen nor
    /// written the node. Then no ephemeral node exists. A persistent one may be older.
    fn is_refused_without_node(&self) -> bool {
        self.spec.mode.is_ephemeral() && matches!(self.phase, Phase::Refused(_)) && !self.is_seen_or_maybe_written
    }

    /// Waits for the running step, if any: the create, or a search for its node after a lost reply.
    /// Without the number, the removal must search by name prefix, which may match another node.
    async fn wait_for_sequence_number(&mut self) {
        let Phase::Stepping(step) = &mut self.phase else { return };
        match step.await.effect {
            // `may_exist_at_unknown_path` stays true, but `path` takes precedence.
            Effect::SequentialCreated { path, .. } => self.path = Some(path.into()),
            Effect::Failed { step: failed, .. } => {
                // A failed create leaves no node, but a failed search proves nothing.
                self.may_exist_at_unknown_path = failed == StepKind::FindSequential;
            }
            // Only steps that know the path have these results.
            Effect::Nothing | Effect::Wrote { .. } | Effect::Read { .. } | Effect::Touched => {}
        }
    }

    async fn remove_in(&mut self, session: SessionId) -> Result<(), Error> {
        let known_path = if self.path.is_some() {
            KnownPath::Full
        } else if self.may_exist_at_unknown_path {
            KnownPath::Prefix
        } else {
            self.delete_if_created_late(session);
            return Ok(());
        };
        // The context sends requests in `session`, for the node's path or else its prefix.
        self.context(session).remove(known_path).await
    }

    fn delete_if_created_late(&self, session: SessionId) {
        // Without a known path, a late create can have any sequence number.
        let naming = if self.path.is_some() { Naming::Fixed } else { Naming::Sequential { except: None } };
        self.context(session).sweep_late_creates(naming);
    }
}
