//! Queues whose items cannot be taken before their due time.

use std::{sync::Arc, time::SystemTime};

use super::{
    entries::{
        name_format::{Label, NameFormat},
        store::Store,
    },
    impl_consumer_methods, impl_producer_methods,
    take::{TakeOptions, WallClock, unix_millis},
};
use crate::client::{Client, Error};

/// A queue in which each item has a due time. An item can be taken once it is due, and the earliest
/// item is taken first. Works beside Curator's `DistributedDelayQueue` if that has no lock path.
///
/// ```
/// use std::time::{Duration, SystemTime};
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::DelayQueue;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let queue = DelayQueue::new(&client, "/queues/reminders", SystemTime::now)?;
/// let in_an_hour = SystemTime::now() + Duration::from_hours(1);
/// queue.put(in_an_hour, b"tea").await?;
///
/// println!("{:?}", queue.take().await?.into_item().data()); // in an hour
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
/// The producer sets the due time by its own wall clock, and the consumer compares it with the
/// consumer's wall clock. A waiting consumer wakes up when an item with an earlier due time is put.
/// It also reads its clock at least once a minute, because the clock may have been adjusted.
///
/// Due times are stored as milliseconds since 1970. An item with a time before 1970 is due at once.
///
/// # Compatibility
///
/// Entries are named `queue-|<hexadecimal milliseconds>|<number>`, and their data is in Curator's
/// item format.
#[doc(alias = "DistributedDelayQueue")]
#[derive(Clone, Debug)]
pub struct DelayQueue {
    store: Store,
    options: TakeOptions,
}

impl DelayQueue {
    /// Creates a handle for the queue at `path`. Sends no request. `clock` returns the current
    /// wall-clock time, and is usually `SystemTime::now`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if `path` is not a valid path.
    pub fn new(
        client: &Client,
        path: &str,
        clock: impl Fn() -> SystemTime + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let options = TakeOptions { clock: Some(WallClock(Arc::new(clock))), ..TakeOptions::new() };
        Ok(Self { store: Store::new(client, path, NameFormat::Delay)?, options })
    }

    /// Puts an item into the queue. Consumers cannot take it before `due`.
    ///
    /// # Errors
    ///
    /// As [`Queue::put`](super::Queue::put).
    #[doc(alias = "push")]
    pub async fn put(&self, due: SystemTime, data: &[u8]) -> Result<(), Error> {
        // The due time becomes part of the node's name, by which consumers sort the items.
        self.store
            .put(Label::Rank(unix_millis(due)), &[data])
            .await
            .map_err(self.store.client.at("DelayQueue::put", self.path()))
    }
}

// Adds the methods that the queue types share, such as `len` and `take`.
impl_producer_methods!(DelayQueue);
impl_consumer_methods!(DelayQueue);
