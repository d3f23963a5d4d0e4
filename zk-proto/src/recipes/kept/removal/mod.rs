//! Deletes a [`KeptNode`](super::KeptNode): a node that the client recreates if it is missing.
//!
//! One `delete` is not always enough. A stalled server can still apply a *lost* write, one that got
//! no reply. A late `create` brings the node back, and a late `delete` removes the next node at the
//! path. A [`LateWriteTracker`] knows how long to wait for the writes lost since it began.
//!
//! * For a persistent node, the call waits that long, and deletes the node again if necessary.
//! * For an ephemeral node, a background task does that; see [`ephemeral`].
//!
//! A [`StepContext`] holds the client, its session, and the node's path and settings (`spec`).

mod ephemeral;

use super::{
    KeptMode, TOUCH,
    steps::{StepContext, expected_version},
};
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::{
        Found,
        support::{
            cleanup::{self, child},
            lost_write::LateWriteTracker,
            session::{exists_after_sync_once, retry_in_any_session, wait_for_session},
        },
    },
    request::Version,
};

use ephemeral::NodeToRemove;

/// The `ephemeral_owner` of a persistent node.
const NO_OWNER: SessionId = SessionId(0);

/// How much of the node's path the client knows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KnownPath {
    Full,
    /// The node is sequential, and its create got no reply.
    Prefix,
}

impl StepContext {
    /// Deletes the kept node at `self.path`. An ephemeral node must belong to this session.
    /// Persistent nodes have no owner, so any persistent node at the path counts.
    ///
    /// # Errors
    ///
    /// Returns the server's errors; the end of the session is not an error. After an error, the
    /// client keeps trying to delete an ephemeral node in the background. A persistent node stays,
    /// because another client may be using it by the time a retry succeeds.
    pub(super) async fn remove(self, known_path: KnownPath) -> Result<(), Error> {
        if !self.spec.mode.is_ephemeral() {
            return self.remove_persistent().await;
        }
        let client = self.client.clone();
        let session = self.session;
        cleanup::remove(&client, session, NodeToRemove::new(self, known_path)).await
    }

    /// Deletes the node if it has the expected owner. Does not retry after a connection error.
    ///
    /// An earlier, lost delete could hit the next node at the path. So this waits for late writes
    /// before it frees the path. If the node is replaced during that wait, it deletes nothing.
    async fn delete_if_owned(&self, tracker: LateWriteTracker) -> Result<(), Error> {
        let owner = if self.spec.mode.is_ephemeral() { self.session } else { NO_OWNER };
        // The `sync` makes this read show all earlier writes, except late ones.
        let find = || async {
            let stat = exists_after_sync_once(&self.client, self.session, &self.path).await?;
            Ok(stat.filter(|stat| stat.ephemeral_owner == owner))
        };
        loop {
            let Some(stat) = tracker.find_after_late_writes(&self.client, find).await? else { return Ok(()) };
            if let KeptMode::Ttl(_) = self.spec.mode {
                // The client renews the TTL through the child `TOUCH`, which must be deleted first.
                self.delete(&child(&self.path, TOUCH), Version::Any).await?;
            }
            match self.delete(&self.path, expected_version(&stat)).await {
                // Another client has written to the node or replaced it: check it again.
                Err(Error::Server(ErrorCode::BadVersion)) => {}
                deleted => return deleted,
            }
        }
    }

    async fn remove_persistent(&self) -> Result<(), Error> {
        let Some(tracker) = self.spec.lost_creates.oldest_tracker() else {
            // No create was lost, so none can bring the node back.
            return self.delete_with_retries(LateWriteTracker::begin(&self.client)).await;
        };
        self.delete_with_retries(tracker).await?;
        self.undo_late_create(tracker).await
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
            self.delete_with_retries(tracker).await?;
        }
        Ok(())
    }

    async fn delete_with_retries(&self, tracker: LateWriteTracker) -> Result<(), Error> {
        let attempt = || async {
            let context = Self { session: wait_for_session(&self.client).await?, ..self.clone() };
            context.delete_if_owned(tracker).await
        };
        retry_in_any_session(&self.client, attempt).await
    }

    async fn delete(&self, path: &str, version: Version) -> Result<(), Error> {
        match self.client.delete(path).version(version).in_session(self.session).await {
            Err(Error::Server(ErrorCode::NoNode)) => Ok(()),
            result => result,
        }
    }
}
