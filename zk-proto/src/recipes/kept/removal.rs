//! Deletes a [`KeptNode`](super::KeptNode): a node that the client recreates if it is missing.
//!
//! One `delete` is not always enough. If an earlier `create` got no reply, a stalled server can
//! still apply it, and the node reappears. A [`LateWriteTracker`] knows how long that is possible.
//!
//! * For a persistent node, the call waits that long, and deletes the node again if necessary.
//! * For an ephemeral node, `sweep_late_creates` leaves that to a background task.

use super::{
    KeptMode, TOUCH,
    lost_creates::Naming,
    steps::{StepContext, expected_version},
};
use crate::{
    SessionId, Zxid,
    client::{Client, Error, Place},
    code::ErrorCode,
    recipes::{
        Found,
        support::{
            cleanup::{self, Removable, child},
            lost_write::LateWriteTracker,
            orphans::record_created_nodes,
            session::{exists_after_sync_once, retry_in_any_session, wait_for_session},
        },
    },
    request::Version,
};

/// The `ephemeral_owner` of a persistent node.
const NO_OWNER: SessionId = SessionId(0);

impl StepContext {
    /// Deletes the node if it is this client's: an ephemeral node only if this session owns it.
    /// `is_path_known` is false for a sequential node whose number the client has not learned.
    ///
    /// # Errors
    ///
    /// Returns the server's errors; the end of the session is not an error. After an error, the
    /// client keeps trying to delete an ephemeral node in the background. A persistent node stays,
    /// because any client may rely on it later.
    pub(super) async fn remove(self, is_path_known: bool) -> Result<(), Error> {
        if !self.spec.mode.is_ephemeral() {
            return self.remove_persistent().await;
        }
        let client = self.client.clone();
        let session = self.session;
        let last_zxid = client.last_zxid();
        let tracker = LateWriteTracker::begin(&client);
        let node = NodeToRemove { context: self, is_path_known, last_zxid, tracker };
        cleanup::remove(&client, session, node).await
    }

    async fn remove_persistent(&self) -> Result<(), Error> {
        let client = &self.client;
        let lost_creates = &self.spec.lost_creates;
        let tracker = lost_creates.oldest_tracker().unwrap_or_else(|| LateWriteTracker::begin(client));
        let remove = || async {
            let context = Self { session: wait_for_session(client).await?, ..self.clone() };
            context.delete_if_owned(tracker).await
        };
        retry_in_any_session(client, remove).await?;

        // If the node was already missing, nothing has waited for a lost create yet.
        if lost_creates.oldest_tracker().is_none() {
            return Ok(());
        }
        let has_waited = tracker.wait_out_stall(client).await;
        if !has_waited {
            return Ok(());
        }
        // A lost create may have been applied during the wait. Its data identifies the node.
        let found = retry_in_any_session(client, || Found::read_after_sync(client, &self.path)).await?;
        if found.is_some_and(|found| lost_creates.has_data(&found.data)) {
            retry_in_any_session(client, remove).await?;
        }
        Ok(())
    }

    /// Deletes the node, but first waits while a write can land late. A late create would bring the
    /// node back, and a late delete would remove the next node at this path.
    async fn delete_if_owned(&self, tracker: LateWriteTracker) -> Result<(), Error> {
        let owner = if self.spec.mode.is_ephemeral() { self.session } else { NO_OWNER };
        // This sees the effect of earlier requests: they are either ahead of the `sync`, or went
        // over a connection that the session has left.
        let find = || async {
            let stat = exists_after_sync_once(&self.client, self.session, &self.path).await?;
            Ok(stat.filter(|stat| stat.ephemeral_owner == owner))
        };
        loop {
            let Some(stat) = tracker.wait_to_delete(&self.client, find).await? else { return Ok(()) };
            if let KeptMode::Ttl(_) = self.spec.mode {
                // Delete the child that the client writes to in order to renew the TTL.
                self.delete(&child(&self.path, TOUCH), Version::Any).await?;
            }
            match self.delete(&self.path, expected_version(&stat)).await {
                // Another client has written to the node or replaced it: check it again.
                Err(Error::Server(ErrorCode::BadVersion)) => {}
                deleted => return deleted,
            }
        }
    }

    async fn delete(&self, path: &str, version: Version) -> Result<(), Error> {
        match self.client.delete(path).version(version).in_session(self.session).await {
            Err(Error::Server(ErrorCode::NoNode)) => Ok(()),
            result => result,
        }
    }
}

/// An ephemeral node that is no longer kept.
struct NodeToRemove {
    context: StepContext,
    is_path_known: bool,
    /// The client's last zxid when the removal began.
    last_zxid: Zxid,
    tracker: LateWriteTracker,
}

/// Records the path, so that the client deletes the node again if the servers are restored from a
/// backup that contains it.
impl Drop for NodeToRemove {
    fn drop(&mut self) {
        let StepContext { client, session, path, .. } = &self.context;
        if self.is_path_known {
            record_created_nodes(client, *session, Place::Node, path, Zxid(0)..=self.last_zxid);
        }
    }
}

impl Removable for NodeToRemove {
    fn path(&self) -> String {
        self.context.path.to_string()
    }

    async fn try_remove(&mut self, _: &Client, _: SessionId) -> Result<(), Error> {
        if self.is_path_known {
            self.context.delete_if_owned(self.tracker).await?;
            self.context.sweep_late_creates(Naming::Fixed);
            return Ok(());
        }
        // The node's sequence number is unknown, so search the parent's children for it.
        if let Some((path, _)) = self.context.find_sequential().await? {
            self.context.delete(&path, Version::Any).await?;
        }
        self.context.sweep_late_creates(Naming::Sequential { except: None });
        Ok(())
    }
}
