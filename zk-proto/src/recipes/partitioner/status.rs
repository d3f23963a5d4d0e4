//! The state of one member of a [`Partitioner`](super::Partitioner). Both its handles and its
//! [background tasks](super::tasks) use it.
//!
//! For example, `p0` is assigned to this member. The task that watches the member list adds it to
//! `ShareState::due`. That wakes the task of `p0`, which acquires the lock and *offers* the
//! partition: it queues the guard here, until the program takes it with `Share::next`.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::{
    client::{Client, Error},
    recipes::{
        lock::{LockGuard, LockStatus},
        support::observable::{Observable, Publisher, Status, status_channel},
    },
};

type OfferedPartitions = VecDeque<(Arc<str>, PartitionLock)>;

/// The state of one member. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct SharedStatus {
    /// Works like a `watch` channel. `update` wakes the waiters if its closure returns true, and
    /// `wait_for` waits until its closure returns `Some`.
    published: Observable<Published>,
    /// Partitions that were acquired, and that [`Share::next`](super::Share::next) has not returned
    /// yet, oldest first. A partition that is released and acquired again goes to the back.
    offered: Arc<Mutex<OfferedPartitions>>,
}

#[derive(Clone, Debug)]
pub(super) struct Published {
    state: ShareState,
    /// `take` waits for this count to change.
    offer_count: u64,
    end: Option<EndReason>,
}

/// Why a member has *ended*, after which it acquires no more partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndReason {
    Left,
    ClientEnded,
}

#[derive(Debug)]
pub(super) struct PartitionLock {
    // Fields drop in order, so the lock's release begins before `release_signal` wakes the task.
    pub(super) guard: LockGuard,
    /// Tells the partition's task, when dropped, that the caller no longer has the partition.
    pub(super) release_signal: Publisher<()>,
}

impl SharedStatus {
    /// Dropping the returned publisher calls `Published::end`, which unassigns all partitions.
    pub(super) fn new(client: &Client) -> (Publisher<Published>, Self) {
        let (publisher, published) = status_channel(client, Published::new());
        (publisher, Self { published: Observable::clone(&published), offered: Arc::default() })
    }

    fn offered(&self) -> MutexGuard<'_, OfferedPartitions> {
        self.offered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn state(&self) -> ShareState {
        self.published.get().state
    }

    /// Changes the state, and wakes waiters if it differs.
    pub(super) fn set(&self, change: impl FnOnce(&mut ShareState)) {
        self.published.update(|published| {
            let before = published.state.clone();
            change(&mut published.state);
            published.state != before
        });
    }

    /// Waits until the state differs from `known`. Fails if the member has ended without such a
    /// change.
    pub(super) async fn changed(&self, known: &ShareState) -> Result<ShareState, EndReason> {
        let outcome = |published: &Published| {
            if published.state != *known {
                return Some(Ok(published.state.clone()));
            }
            published.end.map(Err)
        };
        self.published.wait_for(outcome).await
    }

    /// Waits until the partition is assigned to the member. Fails if the member has ended.
    pub(super) async fn until_assigned(&self, partition: &str) -> Result<(), EndReason> {
        let outcome = |published: &Published| match published.end {
            None => published.is_assigned(partition).then_some(Ok(())),
            Some(end) => Some(Err(end)),
        };
        self.published.wait_for(outcome).await
    }

    /// Waits until the member should no longer have the partition. Returns `None` if it was
    /// reassigned, and otherwise why the member has ended.
    pub(super) async fn until_unassigned(&self, partition: &str) -> Option<EndReason> {
        let outcome = |published: &Published| {
            let is_assigned = published.end.is_none() && published.is_assigned(partition);
            (!is_assigned).then_some(published.end)
        };
        self.published.wait_for(outcome).await
    }

    pub(super) async fn ended(&self) -> EndReason {
        self.published.wait_for(|published| published.end).await
    }

    /// Makes an acquired partition available to [`take`](Self::take).
    pub(super) fn offer(&self, partition: Arc<str>, acquired: PartitionLock) {
        self.offered().push_back((partition, acquired));
        self.published.update(|published| {
            published.offer_count += 1;
            // The server has granted a lock, so its last error is out of date.
            published.state.refusal = None;
            true
        });
    }

    /// Releases a partition that was offered and not yet taken.
    pub(super) fn withdraw(&self, partition: &str) {
        let withdrawn = {
            let mut offered = self.offered();
            offered.iter().position(|(name, _)| **name == *partition).and_then(|index| offered.remove(index))
        };
        // Dropping releases the lock and wakes the partition's task, so do it outside the mutex.
        drop(withdrawn);
    }

    /// Waits for an acquired partition.
    pub(super) async fn take(&self) -> Result<(Arc<str>, PartitionLock), EndReason> {
        loop {
            // Read this before the queue, so that an offer in between ends the wait below.
            let snapshot = self.published.get();
            let next = self.offered().pop_front();
            if let Some((name, acquired)) = next {
                let is_lost = matches!(acquired.guard.status(), LockStatus::Lost(_));
                if !is_lost && snapshot.is_assigned(&name) {
                    return Ok((name, acquired));
                }
                // Release the lock. If the partition is still assigned, its task locks it again.
                drop(acquired);
                continue;
            }
            if let Some(end) = snapshot.end {
                return Err(end);
            }
            let is_new =
                |published: &Published| published.offer_count != snapshot.offer_count || published.end.is_some();
            self.published.wait_for(|published| is_new(published).then_some(())).await;
        }
    }

    pub(super) fn publish_refusal(&self, error: Error) {
        self.set(|state| state.refusal = Some(error));
    }

    /// Tells the member's tasks to end, and releases the partitions that were not yet taken.
    ///
    /// `due` is cleared later, when the task that watches the member list ends and drops the
    /// publisher.
    pub(super) fn leave(&self) {
        self.published.update(|published| {
            let is_first = published.end.is_none();
            if is_first {
                published.end = Some(EndReason::Left);
            }
            is_first
        });
        // Drop the guards outside the mutex, as in `withdraw`.
        let offered = std::mem::take(&mut *self.offered());
        drop(offered);
    }
}

impl Status for Published {
    /// Runs when the publisher is dropped or the client ends.
    fn end(&mut self) {
        self.end.get_or_insert(EndReason::ClientEnded);
        self.state.due = Arc::new([]);
    }
}

impl Published {
    fn new() -> Self {
        let empty: Arc<[Arc<str>]> = Arc::new([]);
        let state = ShareState { due: empty.clone(), members: empty.clone(), dissenters: empty, refusal: None };
        Self { state, offer_count: 0, end: None }
    }

    fn is_assigned(&self, partition: &str) -> bool {
        self.state.due.binary_search_by(|name| (**name).cmp(partition)).is_ok()
    }
}

/// The state of a member's *share*: the partitions that are assigned to it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareState {
    /// The names of the partitions that are assigned to the member, sorted. The member may work on
    /// a partition only after [`Share::next`](super::Share::next) has returned it.
    pub due: Arc<[Arc<str>]>,
    /// The ids of the members that divide the same set of partitions, sorted.
    pub members: Arc<[Arc<str>]>,
    /// The ids of members that divide another set, sorted. There should be none, except while a new
    /// version of a program replaces an old one.
    pub dissenters: Arc<[Arc<str>]>,
    /// The server's last error. Cleared when a partition is acquired, or a member joins or leaves.
    pub refusal: Option<Error>,
}
