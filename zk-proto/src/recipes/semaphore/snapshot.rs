//! Reads and watches a semaphore's *leases* (permits) and their maximum, to see if there is room.
//!
//! Each lease is a node. With a maximum of 5 and three such nodes, there is room for two more. In
//! this file, `own` means the lease nodes that the caller has already created.

use std::future::pending;

use super::{Semaphore, SemaphoreError};
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::{
        contention::HolderLimit,
        support::{
            futures::{first, join},
            protected::OwnNode,
            recheck::CheckedWatcher,
            session::wait_if_retryable_in_session,
        },
    },
    request::Children,
};

pub(super) struct Snapshot {
    /// The names of all lease nodes.
    leases: Children,
    pub(super) max: u32,
}

/// Watchers for everything that ends a wait for room: a change of the lease nodes, of the maximum,
/// or of the caller's node in the lock that serializes acquires. A `CheckedWatcher` also polls its
/// node, in case the server withholds the event.
pub(super) struct Watchers {
    /// `None` if the parent of the lease nodes is missing. Then there is no release to wait for.
    leases: Option<CheckedWatcher>,
    /// `None` if the maximum is fixed.
    max: Option<CheckedWatcher>,
    /// Always `Some`: without this node, `watch_if_lock_held` returns no watchers.
    lock_node: Option<CheckedWatcher>,
}

impl Snapshot {
    pub(super) fn is_within_maximum(&self) -> bool {
        self.has_room(0)
    }

    pub(super) fn has_room(&self, more: usize) -> bool {
        u64::try_from(self.leases.len() + more).is_ok_and(|all| all <= u64::from(self.max))
    }

    /// Returns whether `own` and all older lease nodes together fit within the maximum. Newer nodes
    /// can be ignored, because their owners include `own` when they check for room. `limit` holds
    /// `self.max`, and the parser for the nodes' sequence numbers.
    pub(super) fn fits_with_older_nodes(&self, own: &[OwnNode], limit: HolderLimit) -> bool {
        let number = |name: &str| Some((limit.parse)(name)?.number);
        let is_newer_than = |name: &str, node: &OwnNode| match (number(name), number(node.name())) {
            (Some(other), Some(ours)) => other.offset_from(ours) > 0,
            // A node of unknown age may be older, so it must count.
            _ => false,
        };
        let is_newer = |name: &str| own.iter().all(|node| is_newer_than(name, node));
        self.leases.iter().filter(|name| !is_newer(name)).count() <= limit.max_holders
    }

    pub(super) fn contains_all(&self, own: &[OwnNode]) -> bool {
        own.iter().all(|own| self.leases.iter().any(|name| name == own.name()))
    }
}

impl Watchers {
    /// Waits for the first event. A watch that ends without one is treated as a lost session.
    pub(super) async fn changed(&mut self) -> Result<(), Error> {
        async fn fired(watcher: Option<&mut CheckedWatcher>) -> Result<(), Error> {
            match watcher {
                Some(watcher) => watcher.changed().await.map(drop).map_err(|_| Error::SessionChanged),
                None => pending().await,
            }
        }
        first! {
            result = fired(self.leases.as_mut()) => result,
            result = fired(self.max.as_mut()) => result,
            result = fired(self.lock_node.as_mut()) => result,
        }
    }
}

impl Semaphore {
    /// Reads the lease nodes and the maximum. Retries after a lost connection or throttling.
    pub(super) async fn snapshot(&self, session: SessionId) -> Result<Snapshot, SemaphoreError> {
        loop {
            match self.snapshot_once(session).await {
                Err(SemaphoreError::Client(error)) => {
                    wait_if_retryable_in_session(&self.lock_queue.client, error).await?
                }
                result => return result,
            }
        }
    }

    async fn snapshot_once(&self, session: SessionId) -> Result<Snapshot, SemaphoreError> {
        let client = &self.lock_queue.client;
        let list = client.get_children(&self.leases_path).in_session(session).resend();
        let (list, max) = join(list.into_future(), self.max.read(client, session)).await;
        let leases = match list {
            Ok((leases, _)) => leases,
            Err(Error::Server(ErrorCode::NoNode)) => Children::default(),
            Err(error) => return Err(error.into()),
        };
        Ok(Snapshot { leases, max: max? })
    }

    /// Like [`snapshot`](Self::snapshot), but also sets watches. `lock_node` is the caller's node
    /// in the lock that serializes acquires. Returns `None` if it has been deleted.
    pub(super) async fn watch_if_lock_held(
        &self,
        lock_node: &OwnNode,
    ) -> Result<Option<(Snapshot, Watchers)>, SemaphoreError> {
        loop {
            match self.watch_once(lock_node).await {
                Err(SemaphoreError::Client(error)) => {
                    wait_if_retryable_in_session(&self.lock_queue.client, error).await?
                }
                result => return result,
            }
        }
    }

    async fn watch_once(&self, lock_node: &OwnNode) -> Result<Option<(Snapshot, Watchers)>, SemaphoreError> {
        let session = lock_node.session();
        let client = &self.lock_queue.client;
        let list = client.get_children(&self.leases_path).watch().in_session(session).resend();
        let lock_read = client.get_data(lock_node.path()).watch().in_session(session).resend();
        let reads = join(list.into_future(), lock_read.into_future());
        let ((list, lock_read), max) = join(reads, self.max.watch(client, session)).await;
        let lock_watcher = match lock_read {
            Ok((_, stat, watcher)) => Some(CheckedWatcher::of_data(client, lock_node.path(), Some(stat), watcher)),
            Err(Error::Server(ErrorCode::NoNode)) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let (leases, leases_watcher) = match list {
            Ok((leases, stat, watcher)) => {
                (leases, Some(CheckedWatcher::of_children(client, &self.leases_path, stat, watcher)))
            }
            Err(Error::Server(ErrorCode::NoNode)) => (Children::default(), None),
            Err(error) => return Err(error.into()),
        };
        let (max, max_watcher) = max?;
        let watchers = Watchers { leases: leases_watcher, max: max_watcher, lock_node: lock_watcher };
        Ok(Some((Snapshot { leases, max }, watchers)))
    }
}
