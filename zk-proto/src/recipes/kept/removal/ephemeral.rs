//! Deletes an ephemeral `KeptNode`. A background task retries if an attempt fails.
//!
//! Suppose a create of `/workers/a` lost its reply. A stalled server may apply it after the delete,
//! and so bring the node back. The removal therefore ends with `sweep_late_creates`, which deletes
//! such a node in the background.

use super::{KnownPath, LateWriteTracker, StepContext};
use crate::{
    SessionId, Zxid,
    client::{Client, Error, Place},
    recipes::{
        kept::lost_creates::Naming,
        support::{cleanup::Removable, orphans::record_created_nodes},
    },
    request::Version,
};

pub(super) struct NodeToRemove {
    /// The node's client, session and path.
    context: StepContext,
    /// Whether `context.path` is the full path, or only a prefix because the reply to a sequential
    /// create was lost.
    known_path: KnownPath,
    /// The client's last zxid when the removal began.
    last_zxid: Zxid,
    /// Tracks deletes whose replies were lost during this removal. A stalled server could apply one
    /// late, to the next node at this path. So a retry first waits for such deletes.
    tracker: LateWriteTracker,
}

impl NodeToRemove {
    pub(super) fn new(context: StepContext, known_path: KnownPath) -> Self {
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
                // Another session may have reused the path, so check the owner.
                self.context.delete_if_owned(self.tracker).await?;
                self.context.sweep_late_creates(Naming::Fixed);
            }
            KnownPath::Prefix => {
                // The sequence number makes the path unique, so a plain delete is safe.
                if let Some((path, _)) = self.context.find_sequential().await? {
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
            // A node that was created after the removal began is a different one.
            let possible_czxids = Zxid(0)..=self.last_zxid;
            record_created_nodes(client, *session, Place::ReleasedNode, path, possible_czxids);
        }
    }
}
