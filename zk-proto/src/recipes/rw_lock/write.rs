//! The guard of a lock that is held for writing. Its holder can downgrade it to a reader's guard.

use std::ops::Deref;

use crate::{
    client::Error,
    code::{CreateMode, ErrorCode},
    recipes::{
        contention::ContenderQueue,
        lock::LockGuard,
        support::{cleanup::child, orphans::tagged_name, session::recover_in_session},
    },
    request::Create2,
};

/// A [readers-writer lock](super::RwLock) that is held for writing. It dereferences to
/// [`LockGuard`], and has all its methods.
#[derive(Debug)]
#[must_use = "dropping it releases the lock"]
pub struct WriteGuard {
    held: LockGuard,
    /// The lock's queue, with the names that readers give their nodes.
    readers: ContenderQueue,
}

impl WriteGuard {
    pub(super) fn new(held: LockGuard, readers: ContenderQueue) -> Self {
        Self { held, readers }
    }

    /// Turns the writer into a reader. No other writer comes in between, and the readers that
    /// waited for this writer get the lock too.
    ///
    /// The reader's node replaces the writer's in one transaction, under the writer's number
    /// (CURATOR-621), and keeps its [fencing token](LockGuard::fencing_token), which is lower than
    /// that of every waiting writer. An earlier [revocation](LockGuard::revoked) does not carry
    /// over.
    ///
    /// # Errors
    ///
    /// [`NoNode`](ErrorCode::NoNode) when another client has deleted the writer's node,
    /// [`Error::SessionChanged`] or [`Error::Ended`] when its session is over, and the other errors
    /// of the server. An error releases the lock, and so does dropping the future before it is
    /// done.
    pub async fn downgrade(self) -> Result<LockGuard, Error> {
        let client = self.readers.client.clone();
        client.limit_call(self.downgrade_unlimited()).await
    }

    async fn downgrade_unlimited(self) -> Result<LockGuard, Error> {
        let Self { held, readers } = self;
        let number = held.number();
        let write = held.into_own();
        let prefix = (readers.names.prefix)(tagged_name(&readers.client, write.session(), &readers.path));
        let name = number.map(|number| format!("{prefix}{}", number.for_successor()));
        let read = write.replaced_by(child(&readers.path, &name.expect("it stands in line, so it has a number")));
        loop {
            let mut create = Create2::new(read.path(), &*readers.data);
            create.mode = CreateMode::Ephemeral;
            create.acl = readers.acl.as_deref();
            let multi = readers.client.multi().create_with(create).delete(write.path(), None);
            let Err(error) = multi.in_session(write.session()).await else { break };
            // No other contender uses this name, so an earlier attempt was applied.
            if error.code() == Some(ErrorCode::NodeExists) {
                break;
            }
            // After a lost reply, the next attempt tells whether this one was applied.
            recover_in_session(&readers.client, error).await?;
        }
        write.forget();
        Ok(LockGuard::new(read, readers.names))
    }

    /// Releases the lock, as [`LockGuard::release`] does.
    ///
    /// # Errors
    ///
    /// As [`LockGuard::release`].
    pub async fn release(self) -> Result<(), Error> {
        self.held.release().await
    }
}

impl Deref for WriteGuard {
    type Target = LockGuard;

    fn deref(&self) -> &LockGuard {
        &self.held
    }
}
