//! The background tasks of a [`Partitioner`](super::Partitioner)'s member.
//!
//! One task watches the member list, and computes this member's *share*: the partitions that it
//! should have. Each partition has a further task, which acquires the partition's lock.

use core::time::Duration;
use std::sync::Arc;

use super::{
    ShareState,
    division::divide,
    status::{PartitionLock, Published, SharedStatus},
};
use crate::{
    client::{Background, Client, Error},
    recipes::{
        ChildrenCache, Lock,
        cache::ChildrenView,
        kept::{KeptObserver, KeptState},
        support::{
            futures::first,
            observable::{Publisher, standalone_channel},
            retry::backoff::Backoff,
            session::wait_for_close,
        },
    },
};

pub(super) struct ShareUpdater {
    pub(super) group_path: String,
    pub(super) id: String,
    /// A hash of the partitions' names, which each member stores in its node. Members with another
    /// fingerprint (`dissenters`) have other partitions, and get none of these.
    pub(super) fingerprint: String,
    pub(super) partitions: Arc<[Arc<str>]>,
    /// How long the member list must be unchanged before the share is recomputed.
    pub(super) settle: Duration,
    /// Reports the state of this member's own node.
    pub(super) membership: KeptObserver,
    pub(super) status: SharedStatus,
}

/// Watches the member list and computes this member's share, until the member leaves or the client
/// ends. `_publisher` is dropped with the task, which marks the status as ended.
pub(super) async fn update_share(client: Background, updater: ShareUpdater, _publisher: Publisher<Published>) {
    let Ok(cache) = ChildrenCache::new(&client, &updater.group_path) else { return };
    first! {
        _ = updater.status.ended() => {},
        () = wait_for_close(&client) => {},
        () = updater.run(&cache) => {},
    }
}

impl ShareUpdater {
    async fn run(&self, cache: &ChildrenCache) {
        loop {
            let view = match cache.settled(self.settle).await {
                Ok(view) => view,
                Err(Error::Ended { .. }) => return,
                // The server refuses to list the members. The snapshot contains that error, which
                // is published below.
                Err(_) => cache.snapshot(),
            };
            let membership = self.membership.state();
            self.status.set(|state| {
                self.compute_share(&view, &membership, state);
                state.refusal = view.errors().next().map(|(_, error)| error.clone());
            });
            // Wait for a change of the member list or of this member's node.
            first! {
                changed = cache.changed(&view) => if changed.is_err() {
                    return;
                },
                _ = self.membership.changed(&membership) => {},
            }
        }
    }

    /// Computes the share, `state.due`, from the members in `view`. The share is empty if this
    /// member cannot create its node, for example because another member has the same id.
    fn compute_share(&self, view: &ChildrenView, membership: &KeptState, state: &mut ShareState) {
        let (same, others): (Vec<_>, Vec<_>) = view.iter().partition(|(_, node)| node.data == self.fingerprint);
        let ids = |nodes: Vec<(&str, _)>| nodes.into_iter().map(|(id, _)| Arc::from(id)).collect::<Arc<[Arc<str>]>>();
        state.members = ids(same);
        state.dissenters = ids(others);
        let index = state.members.iter().position(|id| **id == *self.id);
        match (membership, index) {
            (KeptState::Present(_), Some(index)) => state.due = self.share_of(&state.members, index),
            // The member's node is being created, or is not listed yet. Keep the old share until
            // the join succeeds or fails.
            (KeptState::Present(_) | KeptState::Pending, _) => {}
            (KeptState::Blocked { .. } | KeptState::Failed(_) | KeptState::Ended, _) => state.due = Arc::new([]),
        }
    }

    fn share_of(&self, members: &[Arc<str>], index: usize) -> Arc<[Arc<str>]> {
        let owners = divide(&self.partitions, members);
        let own = self.partitions.iter().zip(owners).filter(|(_, owner)| *owner == index);
        own.map(|(name, _)| name.clone()).collect()
    }
}

/// Acquires the partition's lock whenever the member should have the partition, and then waits
/// until it is released.
pub(super) async fn acquire_partition(client: Background, lock: Lock, partition: Arc<str>, status: SharedStatus) {
    first! {
        () = wait_for_close(&client) => {},
        () = acquire_repeatedly(&client, &lock, &partition, &status) => {},
    }
}

async fn acquire_repeatedly(client: &Client, lock: &Lock, partition: &Arc<str>, status: &SharedStatus) {
    let mut backoff = Backoff::SHORT;
    while status.until_assigned(partition).await.is_ok() {
        let acquired = first! {
            _ = status.until_unassigned(partition) => continue,
            acquired = lock.acquire() => acquired,
        };
        let guard = match acquired {
            Ok(guard) => guard,
            Err(Error::Ended { .. }) => return,
            Err(error) => {
                status.publish_refusal(error);
                if backoff.wait(client).await.is_err() {
                    return;
                }
                continue;
            }
        };
        backoff.reset();
        // Hand the partition and its lock to the caller. Releasing the partition drops
        // `release_signal`, which completes `released.ended()`.
        let (release_signal, released) = standalone_channel(());
        status.offer(partition.clone(), PartitionLock { guard, release_signal });
        // A lost lock does not end this wait: the caller may still be working on the partition.
        first! {
            _ = released.ended() => {},
            _ = status.until_unassigned(partition) => {
                // This releases the partition if the caller has not taken it yet.
                status.withdraw(partition);
                released.ended().await;
            },
        }
    }
}
