//! Work queues from which items can be removed by their ids.

use core::time::Duration;

use super::{
    WhenFull,
    entries::name_format::Label,
    work::{Delivery, WorkQueue},
};
use crate::{
    client::{Client, Error, ErrorKind},
    record::Acl,
    request::InvalidRequest,
};

/// A [`WorkQueue`] in which each item has an id. An item can be removed by its id until a worker
/// claims it. Works beside Curator's `DistributedIdQueue` only if that has a lock path, which you
/// pass to [`claims_below`](Self::claims_below).
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::IdQueue;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let queue = IdQueue::new(&client, "/queues/orders")?;
/// queue.put("order-42", b"two of these").await?;
/// assert_eq!(queue.remove("order-42").await?, 1);
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// The same as for a [`WorkQueue`], including its behaviour after [failures](WorkQueue#failures). A
/// call fails when the server [refuses](crate::recipes#when-the-server-refuses) a request.
///
/// Several items may have the same id. A [requeued](Delivery::requeue_at_tail) item keeps its id
/// (CURATOR-224).
///
/// # Compatibility
///
/// Entries are named `queue-|<id>|<number>`, and their data is in Curator's item format. So an id
/// cannot contain `/` or `|`. Curator stores each of them as `_`: pass its ids in that form.
#[doc(alias = "DistributedIdQueue")]
#[derive(Clone, Debug)]
pub struct IdQueue(WorkQueue);

impl IdQueue {
    /// Creates a handle for the queue at `path`. Sends no request.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] if `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        WorkQueue::for_id_queue(client, path).map(Self)
    }

    /// Sets the parent of the claims: see [`WorkQueue::claims_below`].
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] if `path` is not a valid path.
    pub fn claims_below(self, path: &str) -> Result<Self, Error> {
        self.0.claims_below(path).map(Self)
    }

    /// Sets the ACL of the nodes that the queue creates: see [`WorkQueue::acl`].
    pub fn acl(self, acl: &[Acl]) -> Self {
        Self(self.0.acl(acl))
    }

    /// Retries a put whose result is unknown: see [`WorkQueue::put_again`].
    pub fn put_again(self) -> Self {
        Self(self.0.put_again())
    }

    /// Limits the number of entries: see [`WorkQueue::limit`].
    pub fn limit(self, entries: usize, when_full: WhenFull) -> Self {
        Self(self.0.limit(entries, when_full))
    }

    /// Sets the length above which the child list is cached: see [`WorkQueue::keep_list_above`].
    pub fn keep_list_above(self, entries: usize) -> Self {
        Self(self.0.keep_list_above(entries))
    }

    /// Limits the choice of competing workers: see [`WorkQueue::among`].
    pub fn among(self, first: usize) -> Self {
        Self(self.0.among(first))
    }

    /// Limits how often an item is delivered: see [`WorkQueue::divert_after`].
    pub fn divert_after(self, claims: u32) -> Self {
        Self(self.0.divert_after(claims))
    }

    /// Returns the queue of items that were claimed too often: see [`WorkQueue::dead_letters`].
    pub fn dead_letters(&self) -> Self {
        Self(self.0.dead_letters())
    }

    /// Returns the queue's path.
    pub fn path(&self) -> &str {
        self.0.path()
    }

    /// Puts an item with this id at the end of the queue.
    ///
    /// # Errors
    ///
    /// As [`WorkQueue::put`], and [`ErrorKind::Invalid`] if `id` contains `/` or `|`.
    #[doc(alias = "push")]
    pub async fn put(&self, id: &str, data: &[u8]) -> Result<(), Error> {
        validate_id(id).map_err(self.0.raw.at("IdQueue::put"))?;
        self.0.raw.store.put(Label::Id(id), &[data]).await.map_err(self.0.raw.at("IdQueue::put"))
    }

    /// Deletes the items with this id that no worker has claimed, and returns how many there were.
    /// The count leaves out a deletion whose result is unknown.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server refuses a request. Some items may have been removed
    /// by then. [`ErrorKind::Invalid`] if `id` contains `/` or `|`.
    ///
    #[doc = burst_docs!(takes)]
    pub async fn remove(&self, id: &str) -> Result<usize, Error> {
        validate_id(id).map_err(self.0.raw.at("IdQueue::remove"))?;
        self.0.raw.remove(id).await.map_err(self.0.raw.at("IdQueue::remove"))
    }

    /// Waits for a free item and claims it: see [`WorkQueue::take`].
    /// [`Item::key`](super::Item::key) returns the item's id.
    ///
    /// # Errors
    ///
    /// As [`WorkQueue::take`].
    ///
    #[doc = burst_docs!(takes)]
    pub async fn take(&self) -> Result<Delivery, Error> {
        self.0.take().await.map_err(self.0.raw.at("IdQueue::take"))
    }

    /// Waits up to `limit` for an item: see [`WorkQueue::take_timeout`].
    ///
    /// # Errors
    ///
    /// As [`WorkQueue::take_timeout`].
    ///
    #[doc = burst_docs!(takes)]
    pub async fn take_timeout(&self, limit: Duration) -> Result<Option<Delivery>, Error> {
        self.0.take_timeout(limit).await.map_err(self.0.raw.at("IdQueue::take_timeout"))
    }

    /// Takes an item only if one is free: see [`WorkQueue::try_take`].
    ///
    /// # Errors
    ///
    /// As [`WorkQueue::take`].
    ///
    #[doc = burst_docs!(takes)]
    pub async fn try_take(&self) -> Result<Option<Delivery>, Error> {
        self.0.try_take().await.map_err(self.0.raw.at("IdQueue::try_take"))
    }

    /// Returns the number of entries: see [`WorkQueue::len`].
    ///
    /// # Errors
    ///
    /// As [`WorkQueue::len`].
    pub async fn len(&self) -> Result<usize, Error> {
        self.0.len().await.map_err(self.0.raw.at("IdQueue::len"))
    }

    /// Returns whether the queue has no entries: see [`WorkQueue::is_empty`].
    ///
    /// # Errors
    ///
    /// As [`WorkQueue::len`].
    pub async fn is_empty(&self) -> Result<bool, Error> {
        self.0.is_empty().await.map_err(self.0.raw.at("IdQueue::is_empty"))
    }
}

/// In an entry's name, `/` would end the name, and `|` the id.
fn validate_id(id: &str) -> Result<(), Error> {
    if id.contains(['/', '|']) {
        return Err(ErrorKind::Invalid(Box::new(InvalidRequest::ItemId(id.into()))).into());
    }
    Ok(())
}
