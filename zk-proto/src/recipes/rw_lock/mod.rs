//! Many readers or one writer, first come, first served.
//!
//! Readers and writers are contenders in one queue, see [`contention`](super::contention). Only the
//! names of their nodes, and which names they wait for, differ: [`layout`]. A reader holds a
//! [`LockGuard`], a writer a [`WriteGuard`], which can become a reader's. Begin reading at
//! [`RwLock`].

mod layout;
mod write;

use core::time::Duration;

use super::{
    contention::{ContenderQueue, Names},
    lock::LockGuard,
};
use crate::{
    client::{Client, Error},
    recipes::support::session::in_time,
    record::Acl,
};

pub use layout::RwLockLayout;
pub use write::WriteGuard;

/// A lock that many readers hold at once, or one writer alone.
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
/// // No other writer comes in between, but waiting readers do.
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
/// A writer gets the lock when all contenders that came earlier have left, a reader when every
/// *writer* that came earlier has. So readers also wait for a writer that waits ahead of them, and
/// neither kind starves. A release wakes one waiting writer, or the readers that waited for that
/// writer alone.
///
/// A holder can lose the lock, and guards against that as with a [`Lock`](super::Lock): see there
/// and [`LockGuard`]. A writer's [fencing token](LockGuard::fencing_token) is higher than those of
/// all earlier holders.
///
/// Effects of faults and other events:
///
/// * **connection lost**
///   * while waiting: the waiter keeps its place
///   * while held: in doubt, then held again, or [lost](super::Loss)
/// * **session expired**
///   * while waiting: the waiter goes to the end of the queue, unless told
///     [otherwise](Self::stay_in_session)
///   * while held: [`Loss::SessionOver`](super::Loss)
/// * **the future, or the guard, is dropped**: the node is deleted in the background
/// * **the program [blocks](crate::recipes#blocking) the driver**: the session can expire, and
///   another client takes over while the blocking work goes on
/// * **another client deletes the node**
///   * while waiting: the waiter goes to the end of the queue
///   * while held: [`Loss::Removed`](super::Loss)
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: the call fails; the client
///   deletes its node as soon as it may
/// * **the counter of the path is at its end**
///   * while waiting: contenders go in the order of creation
///   * while held: nothing
///
/// A writer can become a reader: [`WriteGuard::downgrade`]. A reader cannot become a writer: two
/// that tried would wait for each other for ever, since neither gives up reading first. A reader
/// that asks to write joins the queue like any other contender, and waits for itself. So release
/// first, and read again what was read, because another writer may have come in between.
///
/// The nodes are named as Curator does, or as kazoo does: see [`RwLockLayout`]. The client creates
/// the lock's node when it is missing, as a container. Put nothing else below it.
#[derive(Clone, Debug)]
pub struct RwLock {
    contenders: ContenderQueue,
    layout: RwLockLayout,
}

impl RwLock {
    /// Creates a lock at `path`. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        let layout = RwLockLayout::default();
        Ok(Self { contenders: ContenderQueue::new(client, path, layout.writers())?, layout })
    }

    /// Sets how the nodes are named. Default: as Curator does.
    pub fn layout(mut self, layout: RwLockLayout) -> Self {
        self.layout = layout;
        self
    }

    /// Sets the data of the contender's node, such as a host name, for people to read. Default:
    /// empty.
    pub fn data(mut self, data: &[u8]) -> Self {
        self.contenders.data = data.into();
        self
    }

    /// As [`data`](Self::data), for a `&str` or `&String`.
    pub fn text(self, text: &str) -> Self {
        self.data(text.as_bytes())
    }

    /// Sets the access control list of the nodes that this lock creates, the one at its path
    /// included.
    /// Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.contenders.acl = Some(acl.into());
        self
    }

    /// Fails with [`Error::SessionChanged`] when the session expires while waiting, instead of
    /// going to the end of the queue in the next session.
    pub fn stay_in_session(mut self) -> Self {
        self.contenders.stays_in_session = true;
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        &self.contenders.path
    }

    /// Waits for the lock as a reader.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server returns an error such as
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth).
    pub async fn read(&self) -> Result<LockGuard, Error> {
        LockGuard::acquire(&self.readers()).await
    }

    /// Takes the lock as a reader if no writer holds it or waits for it. `None` otherwise.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read). It does wait for a connection.
    pub async fn try_read(&self) -> Result<Option<LockGuard>, Error> {
        LockGuard::try_acquire(&self.readers()).await
    }

    /// Waits for the lock as a reader for at most `limit`. `None` when the time is up.
    ///
    /// The limit includes the call's own requests: one to three round trips, and the server's
    /// fsync. With a shorter limit, the call never succeeds. Use [`try_read`](Self::try_read) to
    /// avoid waiting.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read).
    pub async fn read_timeout(&self, limit: Duration) -> Result<Option<LockGuard>, Error> {
        // Boxed, because `in_time` takes three times the size of its future.
        in_time(&self.contenders.client, limit, Box::pin(self.read())).await
    }

    /// Waits for the lock as a writer.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read).
    pub async fn write(&self) -> Result<WriteGuard, Error> {
        let held = LockGuard::acquire(&self.writers()).await?;
        Ok(WriteGuard::new(held, self.readers()))
    }

    /// Takes the lock as a writer if no other contender holds it or waits for it. `None` otherwise.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read). It does wait for a connection.
    pub async fn try_write(&self) -> Result<Option<WriteGuard>, Error> {
        let held = LockGuard::try_acquire(&self.writers()).await?;
        Ok(held.map(|held| WriteGuard::new(held, self.readers())))
    }

    /// Waits for the lock as a writer for at most `limit`. `None` when the time is up.
    ///
    /// The limit includes the call's own requests: one to three round trips, and the server's
    /// fsync. With a shorter limit, the call never succeeds. Use [`try_write`](Self::try_write) to
    /// avoid waiting.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read).
    pub async fn write_timeout(&self, limit: Duration) -> Result<Option<WriteGuard>, Error> {
        // Boxed, as in `read_timeout`.
        in_time(&self.contenders.client, limit, Box::pin(self.write())).await
    }

    /// Lists the names of the nodes of the holders and the waiters by their numbers. That is first
    /// to last until the [counter ends](LockGuard::remaining_sequence).
    ///
    /// # Errors
    ///
    /// Those of the server, except that a lock that does not exist has no contenders.
    pub async fn contenders(&self) -> Result<Vec<String>, Error> {
        self.contenders.contenders().await
    }

    fn readers(&self) -> ContenderQueue {
        self.with(self.layout.readers())
    }

    fn writers(&self) -> ContenderQueue {
        self.with(self.layout.writers())
    }

    fn with(&self, names: Names) -> ContenderQueue {
        ContenderQueue { names, ..self.contenders.clone() }
    }
}
