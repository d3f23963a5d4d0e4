//! Deletes a kept node, even if requests for it are still in doubt.

use super::{
    super::{
        cleanup::{self, Removable, child},
        orphans::note_place,
        session::{exists_behind_sync, repeat, session},
        stall::wait_out_stall,
    },
    KeptMode, TOUCH,
    lost_creates::Naming,
    steps::{StepContext, version},
};
use crate::{
    SessionId, Zxid,
    client::{Client, Error, Place},
    code::ErrorCode,
    request::Version,
    session::late_writes::WriteMark,
};

/// An ephemeral node that is no longer kept.
struct Unkept {
    context: StepContext,
    is_numbered: bool,
    /// The last transaction that the client had seen when it stopped keeping the node.
    until: Zxid,
    /// The mark before the first deletion.
    mark: WriteMark,
}

/// A restore may bring the node back.
impl Drop for Unkept {
    fn drop(&mut self) {
        let StepContext { client, session, path, .. } = &self.context;
        if self.is_numbered {
            note_place(client, *session, Place::Node, path, Zxid(0)..=self.until);
        }
    }
}

impl Removable for Unkept {
    fn path(&self) -> String {
        self.context.path.to_string()
    }

    async fn try_remove(&mut self, _: &Client, _: SessionId) -> Result<(), Error> {
        if self.is_numbered {
            self.context.try_to_remove(self.mark).await?;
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
    /// Those of the server, except that the session may be over. The client goes on deleting an
    /// ephemeral node then. A persistent one stays, because any client may rely on it later.
    pub(super) async fn remove(self, is_numbered: bool) -> Result<(), Error> {
        let client = self.client.clone();
        if self.plan.mode.is_ephemeral() {
            let (session, until) = (self.session, client.last_zxid());
            let unkept = Unkept { context: self, is_numbered, until, mark: client.write_mark() };
            return cleanup::remove(&client, session, unkept).await;
        }
        let mark = self.plan.lost_creates.mark().unwrap_or_else(|| client.write_mark());
        let remove = || async { Self { session: session(&client).await?, ..self.clone() }.try_to_remove(mark).await };
        repeat(&client, remove).await
    }

    /// Keeps the node while a write since `mark` can land late. That write would create the node
    /// again, or delete the next one.
    async fn try_to_remove(&self, mark: WriteMark) -> Result<(), Error> {
        let mut waited_with = None;
        loop {
            let Some(stat) = exists_behind_sync(&self.client, self.session, &self.path).await? else { return Ok(()) };
            let owner = if self.plan.mode.is_ephemeral() { self.session } else { SessionId(0) };
            if stat.ephemeral_owner != owner || waited_with.is_some_and(|created| created != stat.czxid) {
                return Ok(());
            }
            if waited_with.is_none() && wait_out_stall(&self.client, mark).await {
                waited_with = Some(stat.czxid);
                continue;
            }
            if let KeptMode::Ttl(_) = self.plan.mode {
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
