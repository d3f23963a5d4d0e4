//! The cleanup job that deletes an ephemeral `KeptNode`. A stalled server may still apply a create
//! whose reply was lost, so the job ends by starting a background *sweep* for such nodes.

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
    context: StepContext,
    known_path: KnownPath,
    /// The client's last zxid when the removal began.
    last_zxid: Zxid,
    tracker: LateWriteTracker,
}

impl NodeToRemove {
    pub(super) fn new(context: StepContext, known_path: KnownPath) -> Self {
        let last_zxid = context.client.last_zxid();
        // The job owns its tracker, because a background task may continue the removal.
        let tracker = LateWriteTracker::begin(&context.client);
        Self { context, known_path, last_zxid, tracker }
    }
}

impl Removable for NodeToRemove {
    fn path(&self) -> String {
        self.context.path.to_string()
    }

    async fn try_remove(&mut self, _: &Client, _: SessionId) -> Result<(), Error> {
        if self.known_path == KnownPath::Full {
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

/// Records the path, so that the client deletes the node again if the servers are restored from a
/// backup that contains it.
impl Drop for NodeToRemove {
    fn drop(&mut self) {
        let StepContext { client, session, path, .. } = &self.context;
        if self.known_path == KnownPath::Full {
            record_created_nodes(client, *session, Place::Node, path, Zxid(0)..=self.last_zxid);
        }
    }
}
