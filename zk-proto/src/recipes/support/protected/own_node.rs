//! The guard of an ephemeral node: it deletes the node when it is dropped.
//!
//! 1. The guard is made before the create is sent, so that a cancelled call leaves no node.
//! 2. [`OwnNode::create`] sends the create. The caller then records the node's path or `czxid`.
//! 3. Deleting or dropping the guard turns it into a [`ReleasedNode`], which is deleted.
//!
//! A *late create* is one whose reply was lost, and that a stalled server delivers later. It can
//! bring the node back after step 3. While that is possible, the client keeps looking for the node.

use crate::{
    SessionId, Zxid,
    client::{Client, Error, NodeReservation, Ownership, Place},
    path,
    recipes::support::{
        cleanup::{self, Removable},
        lost_write::{AttemptError, DisconnectCount, LateWriteTracker, WriteError, write_once},
        node_to_delete::NodeToDelete,
        orphans,
        session::ErrorClass,
    },
};

/// Tracks whether a create can arrive late, and how to find the node that it would make.
type LateCreate = Box<(LateWriteTracker, NodeToDelete)>;

#[derive(Debug)]
pub(crate) struct OwnNode {
    client: Client,
    session: SessionId,
    /// How to find the node in order to delete it: by its path, name prefix, `czxid` or data.
    /// `None` when there is nothing to delete.
    to_delete: Option<NodeToDelete>,
    /// `None` once a late create is ruled out.
    late_create: Option<LateCreate>,
    /// Marks the node as in use. After a reconnect, the client deletes the nodes of its recipes
    /// that have no such mark, the [orphans].
    ownership: Option<Box<Ownership>>,
    path: String,
    created: Zxid,
    /// The client's [connection count](Client::connection_count) before the node was created.
    connections: u64,
}

impl OwnNode {
    /// Returns the guard of a node that a request of the caller is about to create. `to_delete` is
    /// what to delete if it is dropped.
    pub(crate) fn before_create(client: &Client, session: SessionId, path: String, to_delete: NodeToDelete) -> Self {
        // A node that is recognized by its data is a work queue's claim. Tell the search for
        // orphans to read the data of the nodes below this parent.
        if let (NodeToDelete::ByToken { .. }, Some(parent)) = (&to_delete, path::parent(&path)) {
            orphans::record_created_nodes(client, session, Place::ClaimsBelow, parent, Zxid(0)..=client.last_zxid());
        }
        let ownership = orphans::register_owner(client, &to_delete.path(), to_delete.name());
        let connections = client.connection_count();
        let tracker = LateWriteTracker::begin(client);
        let late_create = Some(Box::new((tracker, to_delete.clone())));
        Self {
            client: client.clone(),
            session,
            to_delete: Some(to_delete),
            late_create,
            ownership,
            path,
            created: Zxid(0),
            connections,
        }
    }

    /// Returns the guard of a node at `path` that is about to replace this one. It inherits this
    /// node's creation zxid.
    pub(crate) fn replacement_at(&self, path: String) -> Self {
        let mut successor =
            Self::before_create(&self.client, self.session, path.clone(), NodeToDelete::AtPath { path });
        successor.created = self.created;
        successor.connections = self.connections;
        successor
    }

    /// Returns whether another node can have the same path after this one is gone.
    pub(crate) fn has_reusable_name(&self) -> bool {
        matches!(self.to_delete, Some(NodeToDelete::ByToken { .. } | NodeToDelete::ByZxid { .. }))
    }

    /// Creates the node with `write`. After a lost reply, looks for it with `find` before resending.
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
    /// data may be too large for the server. `send` gets the number of disconnects so far.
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

    /// Records that a node with a reusable name was created. The client now recognizes it by
    /// its creation zxid, because other clients can change its data.
    pub(crate) fn identify_by_czxid(&mut self, created: Zxid) {
        self.created = created;
        if let Some(reservation) = NodeReservation::new(&self.client, self.session, created) {
            self.to_delete = Some(NodeToDelete::by_zxid(&self.client, self.path.clone(), reservation));
        }
    }

    pub(crate) fn session(&self) -> SessionId {
        self.session
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn name(&self) -> &str {
        path::name(&self.path)
    }

    /// Returns the zxid that created the node, or the first of the nodes that it has
    /// replaced. It is greater than that of every node created earlier, at any path.
    pub(crate) fn created(&self) -> Zxid {
        self.created
    }

    pub(crate) fn connection_count(&self) -> u64 {
        self.connections
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Does not delete the node, because another task of the client does.
    pub(crate) fn leave_delete_to_other_task(&mut self) {
        self.to_delete = None;
    }

    /// Does not delete the node: it is gone, or vanishes with its session.
    pub(crate) fn forget(mut self) {
        self.to_delete = None;
    }

    /// Leaves the node to the program. The client no longer looks for a late create either, because
    /// that search would find this node.
    pub(crate) fn hand_over(mut self) {
        self.to_delete = None;
        self.late_create = None;
    }

    /// Deletes the node.
    ///
    /// # Errors
    ///
    /// As [`cleanup::remove`]: the client then retries in the background.
    pub(crate) async fn delete(mut self) -> Result<(), Error> {
        match self.release() {
            Some(to_delete) => cleanup::remove(&self.client, self.session, to_delete).await,
            None => Ok(()),
        }
    }

    /// Returns the tracker of the node's create, unless it is known that no attempt can land late.
    pub(crate) fn late_create(&self) -> Option<LateWriteTracker> {
        self.late_create.as_deref().map(|(tracker, _)| *tracker)
    }

    pub(crate) fn late_create_and_node(&self) -> Option<LateCreate> {
        self.late_create.clone()
    }

    /// Deletes the node in the background once a typical server stall is over (12 s by default).
    /// Until then, the node makes a late create fail with `NodeExists`.
    pub(crate) fn delete_after_stall(mut self) {
        // Without a late create, dropping `self` starts the delete at once.
        let Some(tracker) = self.late_create() else { return };
        let session = self.session;
        let Some(to_delete) = self.release() else { return };
        self.client.spawn(move |client| async move {
            tracker.wait_out_stall(&client).await;
            cleanup::remove_in_background(&client, session, to_delete);
        });
    }

    /// As `delete_after_stall`, but waits for the longest possible stall (40 s by default).
    pub(crate) fn delete_after_longest_stall(mut self, tracker: LateWriteTracker) {
        if let Some(to_delete) = self.release() {
            tracker.remove_after_longest_stall(&self.client, self.session, to_delete);
        }
    }

    /// Moves the duty to delete the node out of this guard.
    fn release(&mut self) -> Option<ReleasedNode> {
        Some(ReleasedNode {
            to_delete: self.to_delete.take()?,
            late_create: self.late_create.take(),
            _ownership: self.ownership.take(),
        })
    }

    pub(super) fn remove_late_nodes(&mut self) {
        if let Some((tracker, to_delete)) = self.late_create.take().as_deref() {
            tracker.remove_if_created_late(&self.client, self.session, to_delete);
        }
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
}

impl Drop for OwnNode {
    fn drop(&mut self) {
        if let Some(to_delete) = self.release() {
            cleanup::remove_in_background(&self.client, self.session, to_delete);
        } else {
            // There is no node now, but a late create may still make one.
            self.remove_late_nodes();
        }
    }
}

/// A node that is being deleted. It keeps its `Ownership` meanwhile, so that it is not taken for an
/// [orphan](orphans) and deleted twice.
struct ReleasedNode {
    to_delete: NodeToDelete,
    late_create: Option<LateCreate>,
    _ownership: Option<Box<Ownership>>,
}

impl Removable for ReleasedNode {
    fn path(&self) -> String {
        self.to_delete.path()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        self.to_delete.try_remove(client, session).await?;
        // Check this last: the create may still have been in flight when the removal began.
        if let Some((tracker, to_delete)) = self.late_create.as_deref() {
            tracker.remove_if_created_late(client, session, to_delete);
        }
        Ok(())
    }
}
