//! Deletes the node of a [`KeptNode`](super::KeptNode), even if earlier writes to it got no reply.

use super::{
    KeptMode, TOUCH,
    lost_creates::Naming,
    steps::{StepContext, version},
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
            orphans::note_place,
            session::{exists_behind_sync, retry_in_any_session, session},
        },
    },
    request::Version,
};

/// An ephemeral node that is no longer kept.
struct Unkept {
    context: StepContext,
    /// False for a sequential node whose number the client has not learned.
    is_path_known: bool,
    /// The last transaction that the client had seen when it stopped keeping the node.
    until: Zxid,
    /// Covers every attempt to delete the node.
    write: LateWriteTracker,
}

/// Records the path, so that the client deletes the node again if a restore brings it back.
impl Drop for Unkept {
    fn drop(&mut self) {
        let StepContext { client, session, path, .. } = &self.context;
        if self.is_path_known {
            note_place(client, *session, Place::Node, path, Zxid(0)..=self.until);
        }
    }
}

impl Removable for Unkept {
    fn path(&self) -> String {
        self.context.path.to_string()
    }

    async fn try_remove(&mut self, _: &Client, _: SessionId) -> Result<(), Error> {
        if self.is_path_known {
            self.context.try_to_remove(self.write).await?;
            self.context.remove_late_nodes(Naming::Fixed);
            return Ok(());
        }
        if let Some((path, _)) = self.context.find_numbered().await? {
            self.context.delete(&path, Version::Any).await?;
        }
        self.context.remove_late_nodes(Naming::Numbered { kept: None });
        Ok(())
    }
}

impl StepContext {
    /// Deletes the node if it is this client's: an ephemeral node only if this session owns it.
    ///
    /// Requests that were sent earlier have been applied or refused by then. Either they are ahead
    /// of the sync that this function sends first, or they went over a connection that the session
    /// has left.
    ///
    /// # Errors
    ///
    /// Those of the server, except that the session may be over. The client keeps deleting an
    /// ephemeral node then. A persistent one stays, because any client may rely on it later.
    pub(super) async fn remove(self, is_path_known: bool) -> Result<(), Error> {
        let client = self.client.clone();
        if self.spec.mode.is_ephemeral() {
            let session = self.session;
            let until = client.last_zxid();
            // No `with_remedy`: a background task may take over, and needs the handle too.
            let write = LateWriteTracker::begin(&client);
            let unkept = Unkept { context: self, is_path_known, until, write };
            return cleanup::remove(&client, session, unkept).await;
        }
        // No `with_remedy`: the handle must also cover the lost creates of earlier steps.
        let write = self.spec.lost_creates.oldest().unwrap_or_else(|| LateWriteTracker::begin(&client));
        let remove = || async { Self { session: session(&client).await?, ..self.clone() }.try_to_remove(write).await };
        retry_in_any_session(&client, remove).await?;
        // If the node was missing, nothing has kept a lost create from landing.
        if self.spec.lost_creates.oldest().is_some() && write.wait(&client).await {
            let found = retry_in_any_session(&client, || Found::read_after_sync(&client, &self.path)).await?;
            if found.is_some_and(|found| self.spec.lost_creates.has_data(&found.data)) {
                retry_in_any_session(&client, remove).await?;
            }
        }
        Ok(())
    }

    /// Deletes the node, but first waits while `write` can land late. A late create would bring the
    /// node back, and a late delete would remove the next node at this path.
    async fn try_to_remove(&self, write: LateWriteTracker) -> Result<(), Error> {
        let owner = if self.spec.mode.is_ephemeral() { self.session } else { SessionId(0) };
        let find = || async {
            let stat = exists_behind_sync(&self.client, self.session, &self.path).await?;
            Ok(stat.filter(|stat| stat.ephemeral_owner == owner))
        };
        loop {
            let Some(stat) = write.wait_to_delete(&self.client, find).await? else { return Ok(()) };
            if let KeptMode::Ttl(_) = self.spec.mode {
                self.delete(&child(&self.path, TOUCH), Version::Any).await?;
            }
            match self.delete(&self.path, version(&stat)).await {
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
