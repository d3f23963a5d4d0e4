//! Creates the ephemeral node of an [`OwnNode`], a guard that deletes its node when dropped.
//!
//! The guard exists before the create is sent, because the caller may cancel at any time. At first
//! it may know only a prefix such as `/lock/_c_<GUID>-lock-`, and would have to search for its
//! node. Its `to_delete` field says how to find the node, and is `None` if there is nothing to
//! delete. These methods update it once the outcome of the create is known.
//!
//! If a reply is lost, a stalled server may deliver that create after the client has resent it. The
//! guard must clean up after such a *late create* too, until `late_create` is cleared.

use super::OwnNode;
use crate::{
    Zxid,
    client::{Error, NodeReservation, Place},
    recipes::support::{
        lost_write::{AttemptError, DisconnectCount, WriteError, write_once},
        node_to_delete::NodeToDelete,
        orphans,
        session::ErrorClass,
    },
};

impl OwnNode {
    /// Creates the node with `write`. Calls `find` to search for the node before a resend, and if
    /// `write` returns `None` because the reply does not identify the node.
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
        let result = write_once(&self.client, write, find).await;
        match &result {
            Ok(_) => self.forget_late_create_if_impossible(attempts),
            Err(WriteError::Failed(error)) => {
                let has_ended_with_session = ErrorClass::of(error) == ErrorClass::SessionOver;
                // Either the ephemeral node was never created, or the server deletes it.
                if error.is_certainly_not_applied() || has_ended_with_session {
                    self.to_delete = None;
                }
            }
            // The search has failed. The node may exist, so `to_delete` stays.
            Err(WriteError::InDoubt(_)) => {}
        }
        result.map_err(Error::from)
    }

    /// Clears `late_create` if no copy of the create can arrive any more. Called when the node
    /// exists, after this many `attempts` to create it.
    fn forget_late_create_if_impossible(&mut self, attempts: usize) {
        // A single attempt has arrived if its node exists. But with a common prefix such as
        // `lock-`, `find` may have returned another caller's node.
        let has_common_prefix = matches!(self.to_delete, Some(NodeToDelete::ByCommonPrefix { .. }));
        if attempts == 1 && !has_common_prefix {
            self.late_create = None;
            return;
        }
        // A copy may be missing. It can still arrive only if a server has stalled, which the
        // tracker knows.
        if let Some(tracker) = self.late_create_tracker() {
            tracker.clear_unless_may_be_late(&self.client, &mut self.late_create);
        }
    }

    /// Like [`create`](Self::create), but gives up if the write keeps causing disconnects, as
    /// oversized data does.
    ///
    /// `send` gets the number of such disconnects so far, and must attach it to its request. The
    /// session needs it to recognize a resend, and to report whether that has caused a disconnect.
    ///
    /// # Errors
    ///
    /// As [`write_once`], and [`Error::LostRepeatedly`].
    pub(crate) async fn create_with_loss_limit<T, S, F>(
        &mut self,
        send: impl Fn(u8) -> S,
        find: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        S: Future<Output = Result<T, Error>>,
        F: Future<Output = Result<Option<T>, Error>>,
    {
        let disconnects = DisconnectCount::default();
        let write = || async {
            let error = match send(disconnects.get()).await {
                Ok(created) => return Ok(Some(created)),
                Err(error) => error,
            };
            match disconnects.count_error(&error) {
                // After `Lost`, `create` searches for the node and resends.
                AttemptError::Lost | AttemptError::LostMaybeByThisWrite => Err(Error::Lost),
                // The count has reached its limit, so give up.
                AttemptError::LostTooOften => Err(error),
                AttemptError::Other => Err(error),
            }
        };
        self.create(write, find).await
    }

    /// Records a created node whose name is unique, so that its path identifies it.
    pub(super) fn set_unique_path(&mut self, path: String, created: Zxid) {
        self.to_delete = Some(NodeToDelete::AtPath { path: path.clone() });
        self.path = path;
        self.created = created;
    }

    /// Records a created node whose name prefix other callers use too. Its `czxid` identifies it,
    /// because sequence numbers restart if the parent is recreated.
    /// `reservation` marks the node as in use, so that the client's other tasks leave it alone.
    pub(super) fn set_reserved_path(&mut self, path_prefix: &str, path: String, reservation: NodeReservation) {
        self.created = reservation.created();
        // Lets the client delete the node again if a restored backup brings it back.
        orphans::record_created_nodes(
            &self.client,
            self.session,
            Place::SequentialPrefix,
            path_prefix,
            self.created..=self.created,
        );
        self.to_delete = Some(NodeToDelete::by_zxid(&self.client, path.clone(), reservation));
        self.path = path;
    }

    /// Records a created node whose name can be reused, such as a work queue's claim. Until now, a
    /// token in its data identified it. The `czxid` is safer, because no client can change it.
    pub(crate) fn identify_by_czxid(&mut self, created: Zxid) {
        self.created = created;
        // Reserving fails if another task has found and reserved the node. Then keep the token.
        if let Some(reservation) = NodeReservation::new(&self.client, self.session, created) {
            self.to_delete = Some(NodeToDelete::by_zxid(&self.client, self.path.clone(), reservation));
        }
    }
}
