//! Deletes the node of a [`KeptNode`](super::KeptNode).
//!
//! One `delete` is not always enough. A late `create` brings the node back, and a late `delete`
//! removes the next node at the path. So the removal waits until no lost write can land:
//!
//! * For a persistent node, the call waits, and deletes the node again if necessary.
//! * For an ephemeral node, a background task does that; see `NodeToRemove`.

use bytes::Bytes;

use super::{
    KeptMode, TOUCH,
    steps::{Naming, StepContext, expected_version},
};
use crate::{
    SessionId, Zxid,
    client::{Client, Error, for_recipes::Place},
    code::ErrorCode,
    recipes::{
        Found,
        data::update::Witness,
        lost_write::LateWriteTracker,
        nodes::{
            cleanup::{self, Removable, child},
            orphans::{record_created_nodes, record_released_node},
        },
        requests::session::{exists_after_sync_once, retry_in_any_session, wait_for_session},
    },
    record::Stat,
    request::Version,
};

/// Decides whether a removal may delete the node that it has found.
type NodeFilter<'a> = &'a (dyn Fn(&Stat) -> ShouldDelete + Sync);

/// Whether a removal should delete the node that it has found.
pub(super) enum ShouldDelete {
    Yes,
    No,
    /// The node has been written since it was last seen, perhaps by the remover itself.
    IfDataIs(Bytes),
}

/// How much of the node's path the client knows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KnownPath {
    Full,
    /// The node is sequential, and its create got no reply.
    Prefix,
}

impl StepContext {
    /// Deletes the kept node at `self.path`. An ephemeral node must belong to this session.
    /// Persistent nodes have no owner, so `should_delete` decides whether to delete the one at the path.
    ///
    /// # Errors
    ///
    /// Returns the server's errors; the end of the session is not an error. After an error, the
    /// client keeps trying to delete an ephemeral node in the background. A persistent node stays,
    /// because another client may be using it by the time a retry succeeds.
    pub(super) async fn remove(self, known_path: KnownPath, should_delete: NodeFilter<'_>) -> Result<(), Error> {
        if !self.spec.mode.is_ephemeral() {
            return self.remove_persistent(should_delete).await;
        }
        let client = self.client.clone();
        let session = self.session;
        cleanup::remove(&client, session, NodeToRemove::new(self, known_path)).await
    }

    async fn remove_persistent(&self, should_delete: NodeFilter<'_>) -> Result<(), Error> {
        let Some(tracker) = self.spec.lost_creates.oldest_tracker() else {
            // No create was lost, so none can bring the node back.
            return self.delete_with_retries(LateWriteTracker::begin(&self.client), should_delete).await;
        };
        self.delete_with_retries(tracker, should_delete).await?;
        self.undo_late_create(tracker).await
    }

    async fn delete_with_retries(&self, tracker: LateWriteTracker, should_delete: NodeFilter<'_>) -> Result<(), Error> {
        let attempt = || async {
            let context = Self { session: wait_for_session(&self.client).await?, ..self.clone() };
            context.delete_if_owned(tracker, should_delete, |_| {}).await
        };
        retry_in_any_session(&self.client, attempt).await
    }

    /// If a lost create may still land, waits for it, and deletes its node.
    async fn undo_late_create(&self, tracker: LateWriteTracker) -> Result<(), Error> {
        let client = &self.client;
        let was_stall_ongoing = tracker.wait_out_stall(client).await;
        // After a typical stall, a lost create is no longer expected to land.
        if !was_stall_ongoing {
            return Ok(());
        }
        // The path was free during the wait, so a node there may now be another client's. Delete it
        // only if it has the data of a lost create.
        let found = retry_in_any_session(client, || Found::read_after_sync(client, &self.path)).await?;
        if found.is_some_and(|found| self.spec.lost_creates.has_data(&found.data)) {
            self.delete_with_retries(tracker, &|_| ShouldDelete::Yes).await?;
        }
        Ok(())
    }

    /// Deletes the node if it has the expected owner. Does not retry after a connection error.
    ///
    /// An earlier, lost delete could hit the next node at the path. So this waits for late writes
    /// before it frees the path. If the node is replaced during that wait, it deletes nothing.
    ///
    /// Passes the node's `czxid` to `before_delete`.
    async fn delete_if_owned(
        &self,
        tracker: LateWriteTracker,
        should_delete: NodeFilter<'_>,
        mut before_delete: impl FnMut(Zxid),
    ) -> Result<(), Error> {
        let owner = if self.spec.mode.is_ephemeral() { self.session } else { SessionId::NONE };
        // The `sync` makes this read show this session's earlier writes, except late ones.
        let find = || async {
            let stat = exists_after_sync_once(&self.client, self.session, &self.path).await?;
            let Some(stat) = stat.filter(|stat| stat.ephemeral_owner == owner) else { return Ok(None) };
            Ok(match should_delete(&stat) {
                ShouldDelete::Yes => Some(stat),
                ShouldDelete::No => None,
                ShouldDelete::IfDataIs(data) => self.may_have_data(&data).await?.then_some(stat),
            })
        };
        loop {
            let Some(stat) = tracker.find_after_late_writes(&self.client, find).await? else { return Ok(()) };
            before_delete(stat.czxid);
            if let KeptMode::Ttl(_) = self.spec.mode {
                // The client renews the TTL through the child `TOUCH`, which must be deleted first.
                self.delete(&child(&self.path, TOUCH), Version::Any).await?;
            }
            match self.delete(&self.path, expected_version(&stat)).await {
                // Another client has written to the node or replaced it: check it again.
                Err(error) if error.is_server_code(ErrorCode::BadVersion) => {}
                Err(error) if Witness::remove_all(&self.client, &self.path, &error).await? => {}
                deleted => return deleted,
            }
        }
    }

    async fn may_have_data(&self, expected: &[u8]) -> Result<bool, Error> {
        match self.client.get_data(&self.path).in_session(self.session).await {
            Ok((data, _)) => Ok(data == expected),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(false),
            // The ACL may allow writes but no reads.
            Err(error) if error.is_server_code(ErrorCode::NoAuth) => Ok(true),
            Err(error) => Err(error),
        }
    }

    async fn delete(&self, path: &str, version: Version) -> Result<(), Error> {
        match self.client.delete(path).expecting(version).in_session(self.session).await {
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(()),
            result => result,
        }
    }
}

/// The removal of an ephemeral node. A background task retries if an attempt fails.
///
/// Suppose a create of `/workers/a` lost its reply. A stalled server may apply it after the delete,
/// and so bring the node back. The removal therefore ends with `sweep_late_creates`, which deletes
/// such a node in the background.
struct NodeToRemove {
    context: StepContext,
    /// Whether `context.path` is the full path, or only a prefix because the reply to a sequential
    /// create was lost.
    known_path: KnownPath,
    /// The client's last zxid when the removal began, or the `czxid` of the deleted node if that is
    /// higher. It can be higher if the create had no reply by then.
    last_zxid: Zxid,
    /// Tracks deletes whose replies were lost during this removal. A stalled server could apply one
    /// late, to the next node at this path. So a retry first waits for such deletes.
    tracker: LateWriteTracker,
}

impl NodeToRemove {
    fn new(context: StepContext, known_path: KnownPath) -> Self {
        let last_zxid = context.client.last_zxid();
        // Keep one tracker for all attempts, because a background task may continue the removal.
        let tracker = LateWriteTracker::begin(&context.client);
        Self { context, known_path, last_zxid, tracker }
    }
}

impl Removable for NodeToRemove {
    fn path(&self) -> String {
        self.context.path.to_string()
    }

    /// Ignores the arguments, because `context` has its own client and session.
    async fn try_remove(&mut self, _: &Client, _: SessionId) -> Result<(), Error> {
        match self.known_path {
            KnownPath::Full => {
                let last_zxid = &mut self.last_zxid;
                let note_czxid = move |czxid: Zxid| *last_zxid = czxid.max(*last_zxid);
                // Another session may have reused the path, so check the owner.
                self.context.delete_if_owned(self.tracker, &|_| ShouldDelete::Yes, note_czxid).await?;
                self.context.sweep_late_creates(Naming::Fixed);
            }
            KnownPath::Prefix => {
                // The sequence number makes the path unique, so a plain delete is safe.
                if let Some((path, stat)) = self.context.find_sequential().await? {
                    record_released_node(&self.context.client, self.context.session, &path, stat.czxid);
                    self.context.delete(&path, Version::Any).await?;
                }
                self.context.sweep_late_creates(Naming::Sequential { kept_path: None });
            }
        }
        Ok(())
    }
}

/// If the ensemble is restored from a backup, the deleted node may return with no `KeptNode` left
/// to remove it. So the client records the full path, if known, to delete the node again.
impl Drop for NodeToRemove {
    fn drop(&mut self) {
        let StepContext { client, session, path, .. } = &self.context;
        if self.known_path == KnownPath::Full {
            // A node that was created later is a different one.
            let possible_czxids = Zxid(0)..=self.last_zxid;
            record_created_nodes(client, *session, Place::ReleasedNode, path, possible_czxids);
        }
    }
}
