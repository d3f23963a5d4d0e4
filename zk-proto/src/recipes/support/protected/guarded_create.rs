//! Sends the create of an [`OwnNode`], and records what that guard must delete when it is dropped.
//!
//! If a reply is lost, a stalled server may still deliver that copy: a *late create*.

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
    /// Creates the node with `write`. After a lost reply, calls `find` before resending.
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
                let has_no_node = error.is_certainly_not_applied() || ErrorClass::of(error) == ErrorClass::SessionOver;
                if has_no_node {
                    self.to_delete = None;
                }
            }
            Err(WriteError::InDoubt(_)) => {}
        }
        result.map_err(Error::from)
    }

    /// Called when the node exists, after this many `attempts` to create it.
    fn forget_late_create_if_impossible(&mut self, attempts: usize) {
        // After a lost reply, `find` may have returned another caller's node with the same prefix.
        let may_be_other_callers_node = matches!(self.to_delete, Some(NodeToDelete::ByCommonPrefix { .. }));
        if attempts == 1 && !may_be_other_callers_node {
            // The only copy of the create has arrived.
            self.late_create = None;
        } else if let Some(tracker) = self.late_create() {
            tracker.clear_unless_may_be_late(&self.client, &mut self.late_create);
        }
    }

    /// Like [`create`](Self::create), but gives up after a few disconnects, because the program's
    /// data may be too large for the server. `send` must pass its [`DisconnectCount`] value to the
    /// session.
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
                // `Lost` is the error after which `write_once` searches and resends.
                AttemptError::Lost | AttemptError::LostMaybeByThisWrite => Err(Error::Lost),
                AttemptError::LostTooOften | AttemptError::Other => Err(error),
            }
        };
        self.create(write, find).await
    }

    pub(super) fn set_unique_path(&mut self, path: String, created: Zxid) {
        self.to_delete = Some(NodeToDelete::AtPath { path: path.clone() });
        self.path = path;
        self.created = created;
    }

    /// Records a created node with a common prefix. From now on its `czxid` identifies it, and
    /// the search for orphans covers its prefix.
    pub(super) fn set_reserved_path(&mut self, path_prefix: &str, path: String, reservation: NodeReservation) {
        self.created = reservation.created();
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

    /// Records that a node with a reusable name was created. The client now recognizes it by
    /// its creation zxid, because other clients can change its data.
    pub(crate) fn identify_by_czxid(&mut self, created: Zxid) {
        self.created = created;
        if let Some(reservation) = NodeReservation::new(&self.client, self.session, created) {
            self.to_delete = Some(NodeToDelete::by_zxid(&self.client, self.path.clone(), reservation));
        }
    }
}
