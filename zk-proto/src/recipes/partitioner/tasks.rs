//! The background tasks of a [`Partitioner`](super::Partitioner)'s member.
//!
//! One task follows the member list, and computes this member's *share*: the partitions that it
//! should have. Each partition has a further task, which acquires the partition's lock.

use core::time::Duration;
use std::sync::Arc;

use super::{
    ShareState,
    division::divide,
    status::{Acquired, Published, SharedStatus},
};
use crate::{
    client::{Background, Client, Error},
    recipes::{
        ChildrenCache, Lock,
        cache::ChildrenView,
        kept::{KeptState, Observer},
        support::{
            futures::first,
            observable::{Publisher, promise},
            retry::pause::Backoff,
            session::wait_for_close,
        },
    },
};

/// What the task needs to follow the members and compute this member's share.
pub(super) struct ShareUpdater {
    /// The parent of the members' nodes.
    pub(super) group: String,
    pub(super) id: String,
    /// The data of the members that divide the same set.
    pub(super) fingerprint: String,
    pub(super) partitions: Arc<[Arc<str>]>,
    pub(super) settle: Duration,
    pub(super) membership: Observer,
    pub(super) status: SharedStatus,
}

/// Follows the members and computes this member's share, until the member leaves or the client
/// ends.
pub(super) async fn update_share(client: Background, updater: ShareUpdater, _publisher: Publisher<Published>) {
    let Ok(cache) = ChildrenCache::new(&client, &updater.group) else { return };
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
                // The server refuses the list, and the view has that error.
                Err(_) => cache.snapshot(),
            };
            let membership = self.membership.state();
            self.status.set(|state| {
                self.compute(&view, &membership, state);
                state.refusal = view.errors().next().map(|(_, error)| error.clone());
            });
            // The cache reports its errors again in the next call of `settled`.
            first! {
                changed = cache.changed(&view) => if changed.is_err() {
                    return;
                },
                _ = self.membership.changed(&membership) => {},
            }
        }
    }

    /// Computes the state of the share from the members in `view`.
    fn compute(&self, view: &ChildrenView, membership: &KeptState, state: &mut ShareState) {
        let (same, others): (Vec<_>, Vec<_>) = view.iter().partition(|(_, node)| node.data == self.fingerprint);
        let ids = |nodes: Vec<(&str, _)>| nodes.into_iter().map(|(id, _)| Arc::from(id)).collect::<Arc<[Arc<str>]>>();
        state.members = ids(same);
        state.dissenters = ids(others);
        let place = state.members.iter().position(|id| **id == *self.id);
        match (membership, place) {
            (KeptState::Present(_), Some(place)) => state.due = self.due(&state.members, place),
            // The member is about to join again. It keeps its share until it has joined or cannot.
            (KeptState::Present(_) | KeptState::Pending, _) => {}
            (KeptState::Blocked { .. } | KeptState::Failed(_) | KeptState::Ended, _) => state.due = Arc::new([]),
        }
    }

    fn due(&self, members: &[Arc<str>], place: usize) -> Arc<[Arc<str>]> {
        let owners = divide(&self.partitions, members);
        let own = self.partitions.iter().zip(owners).filter(|(_, owner)| *owner == place);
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
    let mut backoff = Backoff::TASK;
    while status.wanted(partition).await.is_ok() {
        let acquired = first! {
            _ = status.unwanted(partition) => continue,
            acquired = lock.acquire() => acquired,
        };
        let guard = match acquired {
            Ok(guard) => guard,
            Err(Error::Ended { .. }) => return,
            Err(error) => {
                status.refuse(error);
                if backoff.wait(client).await.is_err() {
                    return;
                }
                continue;
            }
        };
        backoff.reset();
        let (return_signal, returned) = promise(());
        status.offer(partition.clone(), Acquired { guard, return_signal });
        // A lost lock does not end this wait: the caller may still be working on the partition.
        first! {
            _ = returned.ended() => {},
            _ = status.unwanted(partition) => {
                // A partition that the caller has not taken yet can be released without asking.
                status.withdraw(partition);
                returned.ended().await;
            },
        }
    }
}
