//! One interface to all kinds of queue, for the rules that hold for each of them.

use crate::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Fifo(QueueLayout),
    Priority(PriorityLayout),
    Delay,
    Work(WorkLayout),
    Ids,
}

pub(super) const NATIVE_KINDS: [Kind; 3] =
    [Kind::Fifo(QueueLayout::Native), Kind::Priority(PriorityLayout::Native), Kind::Work(WorkLayout::Native)];

pub(super) const SHARED_KINDS: [Kind; 10] = [
    Kind::Fifo(QueueLayout::Simple),
    Kind::Fifo(QueueLayout::Kazoo),
    Kind::Fifo(QueueLayout::Curator),
    Kind::Priority(PriorityLayout::Kazoo),
    Kind::Priority(PriorityLayout::Curator),
    Kind::Delay,
    Kind::Work(WorkLayout::Kazoo),
    Kind::Work(WorkLayout::Curator),
    Kind::Work(WorkLayout::CuratorPriority),
    Kind::Ids,
];

pub(super) fn all_kinds() -> impl Iterator<Item = Kind> {
    NATIVE_KINDS.into_iter().chain(SHARED_KINDS)
}

impl Kind {
    /// Returns a new handle for the queue at `/q`.
    pub(super) fn open(self, client: &Client) -> AnyQueue {
        match self {
            Self::Fifo(layout) => AnyQueue::Fifo(Queue::new(client, "/q").unwrap().layout(layout)),
            Self::Priority(layout) => AnyQueue::Priority(PriorityQueue::new(client, "/q").unwrap().layout(layout)),
            Self::Delay => AnyQueue::Delay(DelayQueue::new(client, "/q", || SystemTime::UNIX_EPOCH).unwrap()),
            Self::Work(layout) => AnyQueue::Work(WorkQueue::new(client, "/q").unwrap().layout(layout)),
            Self::Ids => AnyQueue::Ids(IdQueue::new(client, "/q").unwrap()),
        }
    }

    /// Returns the paths of the queue's entries.
    pub(super) fn entries(self, env: &TestEnv) -> Vec<String> {
        let parent =
            if matches!(self, Self::Work(WorkLayout::Native | WorkLayout::Kazoo)) { "/q/entries" } else { "/q" };
        let mut paths: Vec<_> = env.children(parent).iter().map(|name| format!("{parent}/{name}")).collect();
        paths.sort_by_key(|path| env.czxid(path));
        paths
    }
}

#[derive(Clone)]
pub(super) enum AnyQueue {
    Fifo(Queue),
    Priority(PriorityQueue),
    Delay(DelayQueue),
    Work(WorkQueue),
    Ids(IdQueue),
}

/// Calls a setter that all queues have.
macro_rules! set {
    ($queue:expr, $($setter:tt)+) => {
        match $queue {
            Self::Fifo(queue) => Self::Fifo(queue.$($setter)+),
            Self::Priority(queue) => Self::Priority(queue.$($setter)+),
            Self::Delay(queue) => Self::Delay(queue.$($setter)+),
            Self::Work(queue) => Self::Work(queue.$($setter)+),
            Self::Ids(queue) => Self::Ids(queue.$($setter)+),
        }
    };
}

/// Calls a method that may take an item, acknowledges that item, and returns its data.
macro_rules! take {
    ($queue:expr, $($method:tt)+) => {
        match $queue {
            Self::Fifo(queue) => Ok(data_of(queue.$($method)+.await?.into())),
            Self::Priority(queue) => Ok(data_of(queue.$($method)+.await?.into())),
            Self::Delay(queue) => Ok(data_of(queue.$($method)+.await?.into())),
            Self::Work(queue) => Ok(ack(queue.$($method)+.await?.into()).await),
            Self::Ids(queue) => Ok(ack(queue.$($method)+.await?.into()).await),
        }
    };
}

#[allow(clippy::useless_conversion, reason = "`take!` serves methods with and without an `Option`")]
impl AnyQueue {
    pub(super) fn limit(self, entries: usize, when_full: WhenFull) -> Self {
        set!(self, limit(entries, when_full))
    }

    pub(super) fn keep_list_above(self, entries: usize) -> Self {
        set!(self, keep_list_above(entries))
    }

    pub(super) async fn put(&self, data: &str) -> Result<(), Error> {
        let data = data.as_bytes();
        match self {
            Self::Fifo(queue) => queue.put(data).await,
            Self::Priority(queue) => queue.put(0, data).await,
            Self::Delay(queue) => queue.put(SystemTime::UNIX_EPOCH, data).await,
            Self::Work(queue) => queue.put(data).await,
            Self::Ids(queue) => queue.put("id", data).await,
        }
    }

    pub(super) async fn take(&self) -> Result<Option<Bytes>, Error> {
        take!(self, take())
    }

    pub(super) async fn take_timeout(&self, limit: Duration) -> Result<Option<Bytes>, Error> {
        take!(self, take_timeout(limit))
    }

    pub(super) async fn try_take(&self) -> Result<Option<Bytes>, Error> {
        take!(self, try_take())
    }
}

fn data_of(taken: Option<Taken>) -> Option<Bytes> {
    let taken = taken?;
    assert!(taken.is_certain());
    Some(taken.into_item().data())
}

async fn ack(delivery: Option<Delivery>) -> Option<Bytes> {
    let delivery = delivery?;
    let data = delivery.item().data();
    assert_eq!(delivery.ack().await, Ok(()));
    Some(data)
}
