//! Queues from which the most urgent item is taken first.

use super::{
    entries::{
        name_format::{Label, NameFormat},
        store::Store,
    },
    impl_consumer_methods, impl_producer_methods,
    take::TakeOptions,
};
use crate::client::{Client, Error};

/// A queue from which the item with the lowest priority number is taken first. Items of equal
/// priority are taken in the order in which they were put. No other library shares the default
/// layout: use [`PriorityLayout::Curator`] beside a `DistributedPriorityQueue` without a lock path,
/// and [`PriorityLayout::Kazoo`] beside kazoo's `Queue`.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::PriorityQueue;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let queue = PriorityQueue::new(&client, "/queues/repairs")?;
/// queue.put(10, b"paint").await?;
/// queue.put(-1, b"fire").await?;
/// assert_eq!(queue.take().await?.into_item().data(), "fire");
/// # Ok(())
/// # }
/// ```
///
/// # What it guarantees
///
/// The same as for a [`Queue`](super::Queue), including its behaviour after
/// [failures](super::Queue#failures) and its [limits](super::Queue#limits). A call fails when the
/// server [refuses](crate::recipes#when-the-server-refuses) a request.
///
/// Each take chooses from an up-to-date child list, and chooses again if another consumer was
/// faster. So a consumer takes a less urgent item first only if it chose that item before its
/// server had the more urgent one.
///
/// Less urgent items can starve while producers keep putting more urgent ones.
#[doc(alias = "DistributedPriorityQueue")]
#[derive(Clone, Debug)]
pub struct PriorityQueue {
    store: Store,
    options: TakeOptions,
}

/// The names of a [`PriorityQueue`]'s entries, which decide what other libraries can share the
/// queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum PriorityLayout {
    /// `e-<priority>-<uuid>-<number>`, with the priority written as in [`Curator`](Self::Curator).
    /// Other libraries cannot use this layout.
    #[default]
    Native,
    /// `queue-<priority><number>`, with the data in Curator's item format. Compatible with
    /// Curator's `DistributedPriorityQueue` without a lock path. The priority is a digit for its
    /// sign, and eight hexadecimal digits.
    Curator,
    /// `entry-<priority>-<number>`. Compatible with kazoo's `Queue`. Priorities are clamped to the
    /// range 0 to 999.
    Kazoo,
}

impl PriorityQueue {
    /// Creates a handle for the queue at `path`. Sends no request.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        Ok(Self { store: Store::new(client, path, NameFormat::NativePriority)?, options: TakeOptions::new() })
    }

    /// Sets the layout, which determines the names of the nodes. All producers and consumers of
    /// a queue need the same one.
    pub fn layout(mut self, layout: PriorityLayout) -> Self {
        let name_format = match layout {
            PriorityLayout::Native => NameFormat::NativePriority,
            PriorityLayout::Curator => NameFormat::CuratorPriority,
            PriorityLayout::Kazoo => NameFormat::Kazoo,
        };
        self.store = self.store.with_path_and_format(self.store.path.clone(), name_format);
        self
    }

    /// Puts an item into the queue. The lower the priority number, the earlier it is taken.
    ///
    /// # Errors
    ///
    /// As [`Queue::put`](super::Queue::put).
    #[doc(alias = "push")]
    pub async fn put(&self, priority: i32, data: &[u8]) -> Result<(), Error> {
        self.store
            .put(Label::Rank(priority.into()), &[data])
            .await
            .map_err(self.store.client.at("PriorityQueue::put", self.path()))
    }
}

// The methods that this type shares with `Queue`, such as `take`, `peek` and `len`.
impl_producer_methods!(PriorityQueue);
impl_consumer_methods!(PriorityQueue);
