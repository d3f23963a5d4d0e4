//! Creates the ephemeral node of an [`OwnNode`], a guard that deletes its node when dropped.
//!
//! The guard exists before the create is sent, because the caller may cancel at any time. It starts
//! with two duties, and the create's outcome can end either one:
//!
//! * `to_delete`: delete the node. This ends if the create has certainly failed.
//! * `late_create`: delete a node that appears later. Suppose that the create is stuck in a stalled
//!   server, and the client resends it to another. The first server may still deliver its copy.
//!   This duty ends once no such copy can arrive.

use super::OwnNode;
use crate::{
    client::Error,
    recipes::support::{
        lost_write::{AttemptError, DisconnectCount, WriteError, write_or_find},
        node_to_delete::NodeToDelete,
        session::ErrorClass,
    },
};

impl OwnNode {
    /// Creates the node with `write`. If the reply is lost, searches for the node with `find`, and
    /// calls `write` again if it is missing. `write` can also ask for a search by returning `None`.
    pub(crate) async fn create<T, W, F>(
        &mut self,
        mut write: impl FnMut() -> W,
        find: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        W: Future<Output = Result<Option<T>, Error>>,
        F: Future<Output = Result<Option<T>, Error>>,
    {
        let mut attempts = 0_usize;
        let write = || {
            attempts += 1;
            write()
        };
        let result = write_or_find(&self.client, write, find).await;
        match &result {
            Ok(_) if self.was_created_by_only_attempt(attempts) => self.late_create = None,
            Ok(_) => self.forget_late_create_unless_stalled(),
            Err(WriteError::Failed(error)) => {
                let has_ended_with_session = ErrorClass::of(error) == ErrorClass::SessionOver;
                // There is nothing to delete if the node was never created, or ends with its
                // session.
                if error.is_certainly_not_applied() || has_ended_with_session {
                    self.to_delete = None;
                }
            }
            // The search has failed. The node may exist, so `to_delete` stays.
            Err(WriteError::InDoubt(_)) => {}
        }
        result.map_err(Error::from)
    }

    /// Returns whether a single create was sent, and made this node. No copy can arrive late then.
    fn was_created_by_only_attempt(&self, attempts: usize) -> bool {
        // If callers share a name prefix such as `lock-`, `find` may have returned a node that
        // another caller created. This caller's create may then still arrive.
        let has_common_prefix = matches!(self.to_delete, Some(NodeToDelete::ByCommonPrefix { .. }));
        attempts == 1 && !has_common_prefix
    }

    /// Clears `late_create`, unless a server may have stalled since the first attempt.
    fn forget_late_create_unless_stalled(&mut self) {
        if let Some(tracker) = self.late_create_tracker() {
            tracker.clear_unless_may_be_late(&self.client, &mut self.late_create);
        }
    }

    /// Like [`create`](Self::create), but gives up if the write keeps causing disconnects, as
    /// oversized data does.
    ///
    /// `send` gets the number of attempts lost in this way. It must pass that to its request's
    /// `with_lost_attempts`, or further losses are not counted.
    ///
    /// # Errors
    ///
    /// As [`write_or_find`], and [`Error::LostRepeatedly`] when it gives up.
    pub(crate) async fn create_with_loss_limit<T, S, F>(
        &mut self,
        send: impl Fn(u8) -> S,
        find: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        S: Future<Output = Result<T, Error>>,
        F: Future<Output = Result<Option<T>, Error>>,
    {
        let lost_attempts = DisconnectCount::default();
        let write = || async {
            let error = match send(lost_attempts.get()).await {
                Ok(created) => return Ok(Some(created)),
                Err(error) => error,
            };
            match lost_attempts.count_error(&error) {
                // Still below the limit, so return `Lost`, which makes `create` search and resend.
                AttemptError::Lost | AttemptError::LostMaybeByThisWrite => Err(Error::Lost),
                AttemptError::LostTooOften | AttemptError::Other => Err(error),
            }
        };
        self.create(write, find).await
    }
}
