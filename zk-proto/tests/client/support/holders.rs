//! One type for every guard that can run blocking work and fence a transaction.

use crate::prelude::*;

#[derive(Clone, Copy, Debug)]
pub(crate) enum HolderKind {
    Lock,
    Writer,
    Lease,
    MultiLock,
    Delivery,
    /// A delivery of a queue with `divert_after`, in which each claim raises the item's version.
    CountedDelivery,
    Partition,
}

pub(crate) enum Holder {
    Lock(LockGuard),
    Writer(WriteGuard),
    Lease(Lease),
    MultiLock(MultiLockGuard),
    Delivery(Delivery),
    Partition(Partition, Share),
}

impl HolderKind {
    /// Returns all kinds. Prints each, so that a failed test shows which one it has reached.
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        [Self::Lock, Self::Writer, Self::Lease, Self::MultiLock, Self::Delivery, Self::CountedDelivery, Self::Partition]
            .into_iter()
            .inspect(|kind| println!("{kind:?}"))
    }

    pub(crate) async fn acquire(self, client: &Client) -> Holder {
        let deliver = async |queue: WorkQueue| {
            queue.put(b"job").await.unwrap();
            Holder::Delivery(queue.take().await.unwrap())
        };
        match self {
            Self::Lock => Holder::Lock(Lock::new(client, "/a").unwrap().acquire().await.unwrap()),
            Self::Writer => Holder::Writer(RwLock::new(client, "/a").unwrap().write().await.unwrap()),
            Self::Lease => Holder::Lease(Semaphore::new(client, "/a", 1).unwrap().acquire().await.unwrap()),
            Self::MultiLock => {
                Holder::MultiLock(MultiLock::new(client, ["/a", "/b"]).unwrap().acquire().await.unwrap())
            }
            Self::Delivery => deliver(WorkQueue::new(client, "/a").unwrap()).await,
            Self::CountedDelivery => deliver(WorkQueue::new(client, "/a").unwrap().divert_after(5)).await,
            Self::Partition => {
                let share = Partitioner::new(client, "/a", ["p"]).unwrap().join("me").unwrap();
                Holder::Partition(share.next().await.unwrap(), share)
            }
        }
    }
}

impl Holder {
    /// Returns the path of the holder's node, or of the last one if it has several.
    pub(crate) fn node(&self) -> String {
        match self {
            Self::Lock(guard) => guard.path(),
            Self::Writer(guard) => guard.path(),
            Self::Lease(lease) => lease.path(),
            Self::MultiLock(guard) => guard.get("/b").unwrap().path(),
            Self::Delivery(delivery) => delivery.claim(),
            Self::Partition(partition, _) => partition.held().path(),
        }
        .to_owned()
    }

    pub(crate) fn fence(&self, nodes: &mut Transaction) -> Result<(), Error> {
        match self {
            Self::Lock(guard) => nodes.fence(guard),
            Self::Writer(guard) => nodes.fence(guard),
            Self::Lease(lease) => nodes.fence(lease),
            Self::MultiLock(guard) => nodes.fence(guard),
            Self::Delivery(delivery) => nodes.fence(delivery),
            Self::Partition(partition, _) => nodes.fence(partition),
        }
    }

    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Hold) -> T + Send + 'static,
    ) -> Result<T, Loss> {
        match self {
            Self::Lock(guard) => guard.run_blocking(work).await,
            Self::Writer(guard) => guard.run_blocking(work).await,
            Self::Lease(lease) => lease.run_blocking(work).await,
            Self::MultiLock(guard) => guard.run_blocking(work).await,
            Self::Delivery(delivery) => delivery.run_blocking(work).await,
            Self::Partition(partition, _) => partition.held().run_blocking(work).await,
        }
    }

    pub(crate) async fn lost(&self) -> Loss {
        match self {
            Self::Lock(guard) => guard.lost().await,
            Self::Writer(guard) => guard.lost().await,
            Self::Lease(lease) => lease.lost().await,
            Self::MultiLock(guard) => guard.lost().await.1,
            Self::Delivery(delivery) => delivery.lost().await,
            Self::Partition(partition, _) => partition.held().lost().await,
        }
    }

    pub(crate) async fn release(self) -> Result<(), Error> {
        match self {
            Self::Lock(guard) => guard.release().await,
            Self::Writer(guard) => guard.release().await,
            Self::Lease(lease) => lease.release().await,
            Self::MultiLock(guard) => guard.release().await,
            Self::Delivery(delivery) => delivery.nack().await,
            Self::Partition(partition, _share) => partition.release().await,
        }
    }
}
