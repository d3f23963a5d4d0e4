//! A fair distributed readers-writer lock.
//!
//! Readers and writers wait in one queue ([`contention`](super::contention)). They differ only in
//! the names of their nodes, and in which names they wait for ([`layout`]). A reader gets a
//! [`LockGuard`]. A writer gets a [`WriteGuard`], which it can downgrade to a reader's guard. Begin
//! reading at [`RwLock`].

mod layout;
mod write;

use core::time::Duration;

use super::{
    contention::{ContenderQueue, NamingRules},
    lock::LockGuard,
};
use crate::{
    client::{Client, Error},
    recipes::support::session::timeout_or_none,
    record::Acl,
};

pub use layout::RwLockLayout;
pub use write::WriteGuard;

/// A distributed readers-writer lock: many readers hold it at once, or one writer alone.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::RwLock;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let lock = RwLock::new(&client, "/locks/catalogue")?;
///
/// let writing = lock.write().await?;
/// writing.transaction().set_data("/catalogue", b"new", None).await?;
///
/// // Other writers stay blocked. Readers that waited for this writer now share the lock.
/// let reading = writing.downgrade().await?;
/// let (catalogue, _) = client.get_data("/catalogue").await?;
/// # _ = catalogue;
///
/// reading.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// Readers and writers wait in one queue, in order of arrival. A writer gets the lock when all
/// earlier contenders have left. A reader gets it when all earlier *writers* have left, including
/// writers that are still waiting. So neither readers nor writers starve.
///
/// A writer's [fencing token](LockGuard::fencing_token) is higher than those of all earlier
/// holders. Any holder can lose the lock while it works: protect the work as
/// [`Lock`](super::Lock#what-it-guarantees) describes.
///
/// A writer can become a reader, with [`WriteGuard::downgrade`]. A reader cannot upgrade, because
/// two readers that both tried would wait for each other for ever. If a reader calls
/// [`write`](Self::write), that call joins the queue like any other, and deadlocks behind the
/// reader's own guard. So release the read guard first. Once you hold the write guard, read your
/// data again: another writer may have changed it in between.
///
/// # Failures and cancellation
///
/// * **The connection is lost.** A waiter keeps its place in the queue. A holder is
///   [in doubt](super::LockStatus::InDoubt). It holds the lock again if the client reconnects in
///   time; otherwise the lock is lost. A lost guard's node is not deleted at once: see
///   [`Loss::Presumed`](super::Loss::Presumed).
/// * **The session expires.** A waiter rejoins the queue at the end, in the next session, unless
///   [`stay_in_session`](Self::stay_in_session) is set. A holder loses the lock with
///   [`Loss::SessionOver`](super::Loss::SessionOver).
/// * **The future or the guard is dropped.** The client deletes the node in the background.
/// * **The program [blocks](crate::recipes#blocking) the driver.** The session can expire. Another
///   client then gets the lock while the blocking work is still running.
/// * **Another client deletes the node.** A waiter rejoins the queue at the end. A holder loses the
///   lock with [`Loss::Removed`](super::Loss::Removed).
/// * **The server [refuses](crate::recipes#when-the-server-refuses) a request.** The call fails.
///   The client deletes its node as soon as the server allows that.
/// * **The path's [sequence counter](LockGuard::remaining_sequence) is exhausted.** Waiters are
///   then ordered by the creation of their nodes, and holders are not affected.
///
/// # Cost
///
/// An uncontended acquire costs the same as for a [`Lock`](super::Lock#cost). A release wakes one
/// waiting writer, or the readers that were waiting only for the released writer.
///
/// # Compatibility
///
/// The lock can be shared with Curator or kazoo: see [`RwLockLayout`]. If the lock's path is
/// missing, the client creates it as a container node. Create no other nodes below it.
#[derive(Clone, Debug)]
pub struct RwLock {
    /// A template: `readers` and `writers` copy it, and replace its naming rules.
    contenders: ContenderQueue,
    layout: RwLockLayout,
}

impl RwLock {
    /// Creates a lock at `path`, without sending a request.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        let layout = RwLockLayout::default();
        Ok(Self { contenders: ContenderQueue::new(client, path, layout.writers())?, layout })
    }

    /// Sets how the contenders' nodes are named. Default: [`RwLockLayout::Curator`].
    pub fn layout(mut self, layout: RwLockLayout) -> Self {
        self.layout = layout;
        self
    }

    /// Sets the data of the contender's node, such as a host name for operators to read. Default:
    /// empty.
    pub fn data(mut self, data: &[u8]) -> Self {
        self.contenders.data = data.into();
        self
    }

    /// Like [`data`](Self::data), but takes a string.
    pub fn text(self, text: &str) -> Self {
        self.data(text.as_bytes())
    }

    /// Sets the ACL of the nodes that this lock creates, including the node at its path. Default:
    /// the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.contenders.acl = Some(acl.into());
        self
    }

    /// Makes a waiting call fail with [`Error::SessionChanged`] if the session expires. By default,
    /// the call rejoins the queue at the end, in the next session.
    pub fn stay_in_session(mut self) -> Self {
        self.contenders.stays_in_session = true;
        self
    }

    /// Returns the lock's path.
    pub fn path(&self) -> &str {
        &self.contenders.path
    }

    /// Waits until the lock is acquired for reading, and returns the guard.
    ///
    /// # Errors
    ///
    /// Fails if the client has ended, or the server returns an error such as
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth).
    ///
    #[doc = burst_docs!(contends)]
    pub async fn read(&self) -> Result<LockGuard, Error> {
        LockGuard::acquire(&self.readers()).await
    }

    /// Acquires the lock for reading if no writer holds it or waits for it. Returns `None`
    /// otherwise. The call still waits for a connection.
    ///
    /// # Errors
    ///
    /// The same as for [`read`](Self::read).
    ///
    #[doc = burst_docs!(contends)]
    pub async fn try_read(&self) -> Result<Option<LockGuard>, Error> {
        LockGuard::try_acquire(&self.readers()).await
    }

    /// Like [`read`](Self::read), but returns `None` if the lock is not acquired within `limit`.
    ///
    /// The limit includes the time for the call's [own requests](Self#cost) and the server's fsync.
    /// With a limit shorter than that, the call never succeeds. To avoid waiting, use
    /// [`try_read`](Self::try_read).
    ///
    /// # Errors
    ///
    /// The same as for [`read`](Self::read).
    ///
    #[doc = burst_docs!(contends)]
    pub async fn read_timeout(&self, limit: Duration) -> Result<Option<LockGuard>, Error> {
        // Boxed, because the future of `timeout_or_none` is three times the size of the one that it
        // wraps.
        timeout_or_none(&self.contenders.client, limit, Box::pin(self.read())).await
    }

    /// Waits until the lock is acquired for writing, and returns the guard.
    ///
    /// # Errors
    ///
    /// The same as for [`read`](Self::read).
    ///
    #[doc = burst_docs!(contends)]
    pub async fn write(&self) -> Result<WriteGuard, Error> {
        let guard = LockGuard::acquire(&self.writers()).await?;
        Ok(WriteGuard::new(guard, self.readers()))
    }

    /// Acquires the lock for writing if no other contender holds it or waits for it. Returns `None`
    /// otherwise. The call still waits for a connection.
    ///
    /// Concurrent calls affect each other as in [`Lock::try_acquire`](super::Lock::try_acquire).
    ///
    /// # Errors
    ///
    /// The same as for [`read`](Self::read).
    ///
    #[doc = burst_docs!(holds_node)]
    pub async fn try_write(&self) -> Result<Option<WriteGuard>, Error> {
        let guard = LockGuard::try_acquire(&self.writers()).await?;
        Ok(guard.map(|guard| WriteGuard::new(guard, self.readers())))
    }

    /// Like [`write`](Self::write), but returns `None` if the lock is not acquired within `limit`.
    ///
    /// The limit includes the time for the call's [own requests](Self#cost) and the server's fsync.
    /// With a limit shorter than that, the call never succeeds. To avoid waiting, use
    /// [`try_write`](Self::try_write).
    ///
    /// # Errors
    ///
    /// The same as for [`read`](Self::read).
    ///
    #[doc = burst_docs!(contends)]
    pub async fn write_timeout(&self, limit: Duration) -> Result<Option<WriteGuard>, Error> {
        // Boxed, as in `read_timeout`.
        timeout_or_none(&self.contenders.client, limit, Box::pin(self.write())).await
    }

    /// Returns the node names of the holders and the waiters, sorted by sequence number. That is
    /// the order of the queue, unless the [counter is exhausted](LockGuard::remaining_sequence).
    ///
    /// # Errors
    ///
    /// Returns the server's errors. A missing lock path is not an error: the list is then empty.
    pub async fn contenders(&self) -> Result<Vec<String>, Error> {
        self.contenders.contenders().await
    }

    /// Returns the lock's queue as a reader uses it: with a reader's node name, and waiting only
    /// for writers.
    fn readers(&self) -> ContenderQueue {
        self.queue_with_naming(self.layout.readers())
    }

    fn writers(&self) -> ContenderQueue {
        self.queue_with_naming(self.layout.writers())
    }

    fn queue_with_naming(&self, naming: NamingRules) -> ContenderQueue {
        ContenderQueue { naming, ..self.contenders.clone() }
    }
}
