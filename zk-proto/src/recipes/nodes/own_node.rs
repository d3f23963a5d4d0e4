//! The guard of a node that a recipe has created for itself, such as a lock's node or a claim.
//!
//! [`protected`](crate::recipes::lost_write::protected) creates most such nodes. Recipes that
//! create theirs in a transaction make the guard with [`OwnNode::before_create`].

use std::sync::{Arc, Weak};

use super::{
    cleanup::{self, Removable},
    new_containers::NewContainers,
    node_to_delete::NodeToDelete,
    orphans,
};
use crate::{
    SessionId, Zxid,
    client::{
        Client, Error, ErrorKind, Sleep,
        for_recipes::{NodeReservation, Ownership, Place},
    },
    code::ErrorCode,
    path,
    recipes::{
        lost_write::{AttemptError, DisconnectCount, LateWriteTracker, WriteError, write_or_find},
        requests::{
            backoff::Backoff,
            session::{ErrorClass, wait_for_close, wait_if_retryable_in_session},
        },
        tasks::{
            futures::{first, join},
            turns::Turn,
        },
    },
    record::Stat,
};

/// A guard that deletes an ephemeral node, such as a lock's, when it is dropped.
///
/// The guard is made before the create is sent, so that a cancelled call leaves no node.
///
/// One delete may not be enough. Suppose that a create is stuck in a stalled server. The client
/// resends it to another server, uses the node and deletes it. The first server then recovers and
/// delivers its copy, which brings the node back. While such a late write is possible, the
/// client keeps looking for the node, to delete it again.
///
/// The guard has two duties, which `Drop` starts in the background: to delete the node
/// (`to_delete`), and then to clean up after a late create (`late_create`). A method gives up a
/// duty, or passes it on, by leaving `None` in its field.
#[derive(Debug)]
pub(crate) struct OwnNode {
    client: Client,
    session: SessionId,
    /// How to find the node in order to delete it: by its path, name prefix, `czxid` or data.
    to_delete: Option<NodeToDelete>,
    /// Also `None` once a late create is ruled out.
    late_create: Option<Box<LateCreate>>,
    /// Marks the node as in use. A restored backup can bring released nodes back. So after a
    /// reconnect, the client deletes its recipe nodes that lack this mark, the [orphans].
    ownership: Option<Box<Ownership>>,
    /// `None` until the create is answered, if the server may append a number to the name.
    path: Option<String>,
    /// `None` until the create is answered. Stays so for a marker, whose `czxid` no recipe needs.
    created: Option<Zxid>,
    /// The client's [connection count](Client::connection_count) before the node was created. A
    /// lock compares it with the current count to detect a reconnect.
    connections: u64,
    /// Makes the client's next call for the same lock wait until this node's delete is queued.
    turn: Option<Arc<Turn>>,
    pub(crate) containers: NewContainers,
}

impl OwnNode {
    pub(crate) fn before_create(client: &Client, session: SessionId, path: String, to_delete: NodeToDelete) -> Self {
        // `ByToken` is a work queue's claim, identified by a unique token in its data. Tell the
        // search for orphans where to look for such nodes.
        if matches!(to_delete, NodeToDelete::ByToken { .. }) {
            orphans::record_claim_parent(client, session, &path);
        }
        Self::new(client, session, Some(path), to_delete)
    }

    /// As [`before_create`](Self::before_create), if the server may append a number to the name.
    pub(crate) fn with_unknown_path(client: &Client, session: SessionId, to_delete: NodeToDelete) -> Self {
        debug_assert!(
            matches!(to_delete, NodeToDelete::ByUniquePrefix { .. } | NodeToDelete::ByCommonPrefix { .. }),
            "only a search can find a node whose path is unknown"
        );
        Self::new(client, session, None, to_delete)
    }

    fn new(client: &Client, session: SessionId, path: Option<String>, to_delete: NodeToDelete) -> Self {
        let ownership = orphans::register_owner(client, &to_delete.path(), to_delete.name_or_data());
        let connections = client.connection_count();
        // The guard owns the tracker, so that `Drop` cleans up even after a cancelled call.
        let tracker = LateWriteTracker::begin(client);
        let late_create = Some(Box::new(LateCreate { tracker, node: to_delete.clone() }));
        Self {
            client: client.clone(),
            session,
            to_delete: Some(to_delete),
            late_create,
            ownership,
            path,
            created: None,
            connections,
            turn: None,
            containers: NewContainers::default(),
        }
    }

    /// Creates the node with `write`. If the reply is lost, searches for the node with `find`, and
    /// calls `write` again if it is missing. `write` can also ask for a search by returning `None`.
    ///
    /// The outcome can end either duty: `to_delete` if the create has certainly failed, and
    /// `late_create` once no copy of it can arrive.
    pub(crate) async fn create<T, W, F>(
        &mut self,
        mut write: impl FnMut() -> W,
        find: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        W: Future<Output = Result<Option<T>, Error>>,
        F: Future<Output = Result<Option<T>, Error>>,
    {
        debug_assert!(self.created.is_none(), "a guard owns only one node");
        debug_assert!(self.to_delete.is_some(), "a cancelled create would leave its node");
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

    /// Waits until the session has a [proof](crate::Config::quorum_proofs) for a guard of this node.
    /// Returns at once after a recent write. Returns false if it finds the node deleted.
    ///
    /// # Errors
    ///
    /// When the session ends.
    pub(crate) async fn wait_for_proof(&self) -> Result<bool, Error> {
        // Boxing the rare case keeps the callers' futures small.
        if self.client.has_proof() { Ok(true) } else { Box::pin(self.renew_proof()).await }
    }

    async fn renew_proof(&self) -> Result<bool, Error> {
        let mut backoff = Backoff::THROTTLED;
        loop {
            self.client.renew_proof();
            // This read is answered after the proof, which may take as long as an outage.
            match self.client.exists(self.path()).in_session(self.session).await {
                Ok(stat) => {
                    let is_own = |stat: Stat| !self.has_reusable_name() || stat.czxid == self.created();
                    if !stat.is_some_and(is_own) {
                        return Ok(false);
                    }
                }
                // The guard's task handles an ACL that hides the node.
                Err(error) if error.is_server_code(ErrorCode::NoAuth) => {}
                Err(error) => wait_if_retryable_in_session(&self.client, error).await?,
            }
            if self.client.has_proof() {
                return Ok(true);
            }
            // The proof was throttled or lost, or the server is read-only.
            backoff.wait(&self.client).await?;
        }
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
    /// As [`write_or_find`], and [`ErrorKind::LostRepeatedly`] when it gives up.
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
                AttemptError::Lost | AttemptError::LostMaybeByThisWrite => Err(ErrorKind::Lost.into()),
                AttemptError::LostTooOften | AttemptError::Other => Err(error),
            }
        };
        self.create(write, find).await
    }

    /// Records a created node whose name is unique, so that its path identifies it.
    pub(in crate::recipes) fn set_unique_path(&mut self, path: String, created: Zxid) {
        self.to_delete = Some(NodeToDelete::AtPath { path: path.clone() });
        self.path = Some(path);
        self.set_created(created);
    }

    /// Records a created node with a common prefix. Its `czxid` identifies it, because sequence
    /// numbers restart if the parent is recreated.
    pub(in crate::recipes) fn set_reserved_path(
        &mut self,
        path_prefix: &str,
        path: String,
        reservation: NodeReservation,
    ) {
        let created = reservation.created();
        self.set_created(created);
        // Lets the client delete the node again if a restored backup brings it back.
        let zxids = created..=created;
        orphans::record_created_nodes(&self.client, self.session, Place::SequentialPrefix, path_prefix, zxids);
        self.to_delete = Some(NodeToDelete::by_zxid(&self.client, path.clone(), reservation));
        self.path = Some(path);
    }

    /// Records that a claim was created. From now on its `czxid` identifies it. That is safer than
    /// the token, because no client can change it.
    pub(crate) fn identify_by_czxid(&mut self, created: Zxid) {
        self.set_created(created);
        // Only one task at a time can reserve a `czxid`. If another has it, such as a search for
        // orphans, keep using the token.
        if let Some(reservation) = NodeReservation::new(&self.client, self.session, created) {
            self.to_delete = Some(NodeToDelete::by_zxid(&self.client, self.path().to_owned(), reservation));
        }
    }

    fn set_created(&mut self, created: Zxid) {
        debug_assert!(self.created.is_none(), "a guard owns only one node");
        self.created = Some(created);
    }

    /// Returns the guard of a node at `path` that is about to replace this one, when a write lock
    /// is downgraded. The lock is held throughout, so the guard inherits this node's creation zxid.
    pub(crate) fn replacement_at(&self, path: String) -> Self {
        let mut replacement =
            Self::before_create(&self.client, self.session, path.clone(), NodeToDelete::AtPath { path });
        replacement.set_created(self.created());
        replacement.connections = self.connections;
        replacement.containers = self.containers.clone();
        replacement
    }

    /// Gives the node to a call that may not have created it. `client` must have the same chroot.
    pub(crate) fn set_client(&mut self, client: &Client) {
        self.client = client.clone();
    }

    pub(crate) fn keep_turn(&mut self, turn: Arc<Turn>) {
        self.turn = Some(turn);
    }

    pub(crate) fn turn(&self) -> Weak<Turn> {
        self.turn.as_ref().map_or_default(Arc::downgrade)
    }

    /// Deletes the node.
    ///
    /// # Errors
    ///
    /// As [`cleanup::remove`]: the client then retries in the background.
    pub(crate) async fn delete(mut self) -> Result<(), Error> {
        match self.take_for_removal() {
            Some(node) => cleanup::remove(&self.client, self.session, node).await,
            None => Ok(()),
        }
    }

    /// Deletes the node in the background when `timer` fires, and keeps `kept` until then. The wait
    /// neither keeps the session open nor delays `close`.
    pub(crate) fn delete_after(mut self, timer: Sleep, kept: impl Send + 'static) {
        let session = self.session;
        let Some(node) = self.take_for_removal() else { return };
        self.client.spawn(move |client| async move {
            let _kept = kept;
            first! {
                // Closing the session deletes the node.
                () = wait_for_close(&client) => {},
                _ = timer => cleanup::remove_in_background(&client, session, node),
            }
        });
    }

    /// Deletes the node in the background once a typical server stall is over (12 s by default).
    /// Until then, the node makes its own late create fail with `NodeExists`.
    pub(crate) fn delete_after_stall(mut self) {
        // If no late create is possible, dropping `self` starts the delete at once.
        let Some(tracker) = self.late_create_tracker() else { return };
        let session = self.session;
        let Some(node) = self.take_for_removal() else { return };
        self.client.spawn(move |client| async move {
            tracker.wait_out_stall(&client).await;
            cleanup::remove_in_background(&client, session, node);
        });
    }

    /// Deletes the node once the lost transaction that `tracker` follows can no longer arrive (40 s
    /// by default). Until then, the node must stay, so that the transaction fails to create it.
    pub(crate) fn delete_after_longest_stall(mut self, tracker: LateWriteTracker) {
        if let Some(node) = self.take_for_removal() {
            tracker.remove_after_longest_stall(&self.client, self.session, node);
        }
    }

    /// Does not delete the node: it is gone, or vanishes with its session. The client still cleans
    /// up after a late create.
    pub(crate) fn forget(mut self) {
        self.to_delete = None;
    }

    /// As `forget`, but keeps the guard. Use it if another task of the client deletes the node.
    pub(crate) fn leave_delete_to_other_task(&mut self) {
        self.to_delete = None;
    }

    /// Leaves the node to the program. The client no longer looks for a late create either, because
    /// that search would find this node.
    pub(crate) fn hand_over(mut self) {
        self.to_delete = None;
        self.late_create = None;
    }

    /// Moves both duties out of this guard. Does nothing if there is no node to delete.
    fn take_for_removal(&mut self) -> Option<ReleasedNode> {
        Some(ReleasedNode {
            to_delete: self.to_delete.take()?,
            late_create: self.late_create.take(),
            turn: self.turn.take(),
            containers: core::mem::take(&mut self.containers),
            _ownership: self.ownership.take(),
        })
    }

    pub(in crate::recipes) fn remove_if_created_late(&mut self) {
        if let Some(late_create) = self.late_create.take() {
            late_create.remove_if_created_late(&self.client, self.session);
        }
    }

    /// Returns whether another node can have the same path after this one is gone. Such nodes are
    /// identified by their data or zxid instead.
    pub(crate) fn has_reusable_name(&self) -> bool {
        matches!(self.to_delete, Some(NodeToDelete::ByToken { .. } | NodeToDelete::ByZxid { .. }))
    }

    pub(crate) fn session(&self) -> SessionId {
        self.session
    }

    pub(crate) fn path(&self) -> &str {
        debug_assert!(self.path.is_some(), "the create has not been answered");
        self.path.as_deref().unwrap_or_default()
    }

    pub(crate) fn name(&self) -> &str {
        path::name(self.path())
    }

    /// Returns the node's `czxid`. After a downgrade, returns that of the original node.
    pub(crate) fn created(&self) -> Zxid {
        debug_assert!(self.created.is_some(), "the create has not been answered");
        self.created.unwrap_or(Zxid(0))
    }

    pub(crate) fn connection_count(&self) -> u64 {
        self.connections
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn may_be_created_late(&self) -> bool {
        self.late_create.is_some()
    }

    pub(crate) fn late_create_tracker(&self) -> Option<LateWriteTracker> {
        self.late_create.as_ref().map(|late_create| late_create.tracker)
    }

    pub(crate) fn clone_late_create(&self) -> Option<Box<LateCreate>> {
        self.late_create.clone()
    }
}

impl Drop for OwnNode {
    fn drop(&mut self) {
        if let Some(node) = self.take_for_removal() {
            cleanup::remove_in_background(&self.client, self.session, node);
        } else {
            // There is no node now, but a late create may still make one.
            self.remove_if_created_late();
        }
    }
}

/// A copy of the create that a stalled server may still deliver.
#[derive(Clone, Debug)]
pub(crate) struct LateCreate {
    /// Knows whether, and until when, the copy can arrive.
    tracker: LateWriteTracker,
    /// How to find the node that it would make.
    node: NodeToDelete,
}

impl LateCreate {
    /// Has the client look for that node, and delete it, for as long as the copy can arrive.
    pub(crate) fn remove_if_created_late(&self, client: &Client, session: SessionId) {
        self.tracker.remove_if_created_late(client, session, &self.node);
    }
}

/// A node that is being deleted. It keeps its `Ownership` meanwhile, so that it is not taken for an
/// [orphan](orphans) and deleted twice.
struct ReleasedNode {
    to_delete: NodeToDelete,
    late_create: Option<Box<LateCreate>>,
    turn: Option<Arc<Turn>>,
    containers: NewContainers,
    _ownership: Option<Box<Ownership>>,
}

impl Removable for ReleasedNode {
    fn path(&self) -> String {
        self.to_delete.path()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        // Only the first attempt includes the containers.
        let containers = core::mem::take(&mut self.containers);
        let delete = async {
            if let NodeToDelete::AtPath { path } = &self.to_delete
                && containers.try_delete_with(client, session, path).await?
            {
                return Ok(());
            }
            self.to_delete.try_remove(client, session).await
        };
        // `join` queues the delete first. The next call's create follows it without a round trip.
        join(delete, async { self.turn = None }).await.0?;
        // The create may have been in flight when the removal began, and been lost since. So only
        // now can the tracker tell whether a late create is possible.
        if let Some(late_create) = &self.late_create {
            late_create.remove_if_created_late(client, session);
        }
        Ok(())
    }
}
