//! The guard of a lock that is held for writing. Its holder can downgrade it to a reader's guard.

use std::ops::Deref;

use crate::{
    SessionId,
    client::Error,
    code::{CreateMode, ErrorCode},
    recipes::{
        contention::ContenderQueue,
        lock::LockGuard,
        support::{cleanup::child, orphans::new_node_guid, session::wait_if_retryable_in_session},
    },
    request::Create2,
};

/// The guard of an [`RwLock`](super::RwLock) that is held for writing. It dereferences to
/// [`LockGuard`], which provides the status, the fencing token and transactions.
#[derive(Debug)]
#[must_use = "dropping it releases the lock"]
pub struct WriteGuard {
    guard: LockGuard,
    /// The lock's path, and the name format, data and ACL for the node that `downgrade` creates.
    readers: ContenderQueue,
}

impl WriteGuard {
    pub(super) fn new(guard: LockGuard, readers: ContenderQueue) -> Self {
        Self { guard, readers }
    }

    /// Converts the write guard into a read guard, atomically. No other writer can acquire the lock
    /// in between. Readers that were waiting only for this writer get the lock too.
    ///
    /// One transaction replaces the writer's node with a reader's node that has the same sequence
    /// number (CURATOR-621). The new guard keeps the [fencing token](LockGuard::fencing_token),
    /// which is lower than that of every waiting writer. An earlier
    /// [revocation request](LockGuard::revoked) does not carry over to the new guard.
    ///
    /// Dropping the future before it completes releases the lock.
    ///
    /// # Errors
    ///
    /// Any error releases the lock:
    ///
    /// * [`NoNode`](ErrorCode::NoNode) if another client has deleted the writer's node.
    /// * [`Error::SessionChanged`] or [`Error::Ended`] if the writer's session has ended.
    /// * Any other error that the server returns.
    pub async fn downgrade(self) -> Result<LockGuard, Error> {
        let client = self.readers.client.clone();
        client.with_request_timeout(self.downgrade_without_timeout()).await
    }

    async fn downgrade_without_timeout(self) -> Result<LockGuard, Error> {
        let Self { guard, readers } = self;
        let number = guard.number().expect("a writer's node has a sequence number");
        // `write_node` and `read_node` delete their nodes when dropped, so a failed or cancelled
        // call leaves no node behind.
        let write_node = guard.into_own();

        // A new sequence number would put the reader behind the waiters, so derive its number from
        // the writer's.
        let prefix = (readers.naming.prefix)(new_node_guid(&readers.client, write_node.session(), &readers.path));
        let reader_number = number.after_downgrade();
        let read_path = child(&readers.path, &format!("{prefix}{reader_number}"));
        let read_node = write_node.replacement_at(read_path);

        replace_node(&readers, write_node.session(), write_node.path(), read_node.path()).await?;
        // The transaction has deleted the writer's node, so `write_node` must not.
        write_node.forget();
        Ok(LockGuard::new(read_node, readers.naming))
    }

    /// Releases the lock, like [`LockGuard::release`].
    ///
    /// # Errors
    ///
    /// The same as for [`LockGuard::release`].
    pub async fn release(self) -> Result<(), Error> {
        self.guard.release().await
    }
}

impl Deref for WriteGuard {
    type Target = LockGuard;

    fn deref(&self) -> &LockGuard {
        &self.guard
    }
}

/// Creates the reader's node and deletes the writer's, in one transaction. Retries after a
/// disconnect or throttling.
async fn replace_node(
    readers: &ContenderQueue,
    session: SessionId,
    write_path: &str,
    read_path: &str,
) -> Result<(), Error> {
    loop {
        let mut create = Create2::new(read_path, &*readers.data);
        // Not sequential: the name already has its number.
        create.mode = CreateMode::Ephemeral;
        create.acl = readers.acl.as_deref();
        let multi = readers.client.multi().create_with(create).delete(write_path, None);
        let Err(error) = multi.in_session(session).await else { return Ok(()) };
        if error.code() == Some(ErrorCode::NodeExists) {
            // The name is unique, so an earlier attempt was applied, and its reply was lost.
            return Ok(());
        }
        wait_if_retryable_in_session(&readers.client, error).await?;
    }
}
