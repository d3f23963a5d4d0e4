//! Queues from which the most urgent item is taken first.

use super::{
    Put,
    entries::{
        name_format::{Label, NameFormat},
        store::Store,
    },
    putting,
    take::TakeOptions,
    taking,
};
use crate::client::{Client, Error};

/// A queue from which the item with the lowest priority number is taken first. Items of equal
/// priority are taken in the order in which they were put.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{PriorityQueue, Put};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let queue = PriorityQueue::new(&client, "/queues/repairs")?;
/// assert_eq!(queue.put(10, b"paint").await?, Put::Done);
/// assert_eq!(queue.put(-1, b"fire").await?, Put::Done);
/// assert_eq!(queue.take().await?.into_item().data(), "fire");
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// The same as a [`Queue`](super::Queue), with the same limits. Each take chooses an item from a
/// new list, and lists again when another consumer was faster. So a less urgent item is taken
/// before a more urgent one only if it was chosen before the consumer's server had that one. Less
/// urgent items may wait for ever while more urgent ones are put.
///
/// When the server [refuses](crate::recipes#when-the-server-refuses), the call fails.
#[derive(Clone, Debug)]
pub struct PriorityQueue {
    store: Store,
    options: TakeOptions,
}

/// The names of the entries of a [`PriorityQueue`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PriorityLayout {
    /// `e-<priority>-<uuid>-<number>`, with priorities as Curator writes them. Other libraries do
    /// not know it.
    #[default]
    Native,
    /// `queue-<priority><number>`, with the data in frames, as Curator's `DistributedPriorityQueue`
    /// without a lock path.
    Curator,
    /// `entry-<priority>-<number>`, as kazoo's `Queue`. Priorities are 0 to 999; others are
    /// replaced by the nearest of these.
    Kazoo,
}

impl PriorityQueue {
    /// Creates a queue at `path`. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        Ok(Self { store: Store::new(client, path, NameFormat::NativePriority)?, options: TakeOptions::new() })
    }

    /// Sets how items' nodes are named. The queue ignores nodes of other names.
    pub fn layout(mut self, layout: PriorityLayout) -> Self {
        let form = match layout {
            PriorityLayout::Native => NameFormat::NativePriority,
            PriorityLayout::Curator => NameFormat::CuratorPriority,
            PriorityLayout::Kazoo => NameFormat::Kazoo,
        };
        self.store = self.store.with_entries(self.store.path.clone(), form);
        self
    }

    /// Puts an item into the queue. The lower the priority number, the earlier it is taken.
    ///
    /// # Errors
    ///
    /// As [`Queue::put`](super::Queue::put).
    pub async fn put(&self, priority: i32, data: &[u8]) -> Result<Put, Error> {
        self.store.put(Label::Rank(priority.into()), &[data]).await
    }
}

putting!(PriorityQueue);
taking!(PriorityQueue);
