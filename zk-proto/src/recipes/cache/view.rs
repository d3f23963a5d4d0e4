//! Immutable snapshots of a cache.

use std::sync::Arc;

use super::{Unreadable, mirror::nodes::CachedNode};
use crate::{Zxid, client::Error, recipes::cache::persistent_map::PersistentMap};

/// An immutable snapshot of a [`TreeCache`](super::TreeCache). Later changes do not affect it.
#[derive(Clone, Debug)]
pub struct CacheView {
    pub(super) nodes: PersistentMap<Arc<CachedNode>>,
    pub(super) has_root: bool,
    pub(super) sync_state: SyncState,
    /// Only recipes get a view of a cache that has not loaded.
    pub(super) is_loaded: bool,
    pub(super) root_error: Option<Error>,
    /// Excludes the root, whose error only makes a loaded view stale.
    pub(super) unreadable: Unreadable,
    /// Orders the views of one cache.
    pub(super) version: u64,
}

impl CacheView {
    /// Returns the node at `path`, if the view contains it.
    ///
    /// # Errors
    ///
    /// Fails if the client cannot read that node, or one between it and the root.
    pub fn get(&self, path: &str) -> Result<Option<&Arc<CachedNode>>, Error> {
        self.unreadable.check(path)?;
        Ok(self.nodes.get(path))
    }

    /// Returns all nodes with their paths, parents before their children. A node that the client
    /// cannot read is listed with its error, even if [`accept`](super::TreeCacheBuilder::accept)
    /// leaves it out.
    pub fn iter(&self) -> impl Iterator<Item = (&str, Result<&Arc<CachedNode>, Error>)> {
        self.unreadable.merge(self.last_known_nodes())
    }

    /// Returns the number of nodes in the view, including unreadable ones.
    pub fn len(&self) -> usize {
        self.nodes.len() + self.unreadable.iter().filter(|(path, _)| !self.nodes.contains_key(path)).count()
    }

    /// Returns whether the view contains no nodes, not even unreadable ones.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty() && self.unreadable.iter().next().is_none()
    }

    /// Returns whether the root of the cache exists, even if the view leaves that node out.
    pub fn has_root(&self) -> bool {
        self.has_root
    }

    /// Returns whether the cache may have missed changes. Even a view that is not stale can lack
    /// the latest writes: see [`synced`](super::TreeCache::synced) and
    /// [`caught_up`](super::TreeCache::caught_up).
    ///
    /// A view is stale in these cases:
    ///
    /// * The client is disconnected.
    /// * The cache has not finished reading all nodes, initially or after a reconnect.
    /// * The client is not allowed to read the root.
    /// * The server has throttled a read, which the cache has yet to retry.
    /// * Reading new nodes [took too long](super::TreeCache#order-of-changes), so the view shows a
    ///   removal before it contains those nodes.
    pub fn is_stale(&self) -> bool {
        self.sync_state == SyncState::Stale
    }

    /// Returns a zxid such that the view includes every change up to it, or `None` if the view is
    /// stale.
    ///
    /// This does not cover unreadable nodes and their descendants.
    pub fn synced(&self) -> Option<Zxid> {
        match self.sync_state {
            SyncState::Synced(zxid) => Some(zxid),
            SyncState::Stale => None,
        }
    }

    /// Returns whether this view was made after the other one, of the same cache.
    pub(super) fn is_newer_than(&self, other: &Self) -> bool {
        self.version > other.version
    }

    /// Returns a node's last known state, even if it is unreadable now.
    pub(in crate::recipes) fn last_known(&self, path: &str) -> Option<&Arc<CachedNode>> {
        self.nodes.get(path)
    }

    pub(in crate::recipes) fn last_known_nodes(&self) -> impl Iterator<Item = (&str, &Arc<CachedNode>)> {
        self.nodes.iter().map(|(path, node)| (&**path, node))
    }

    pub(in crate::recipes) fn unreadable(&self) -> &Unreadable {
        &self.unreadable
    }

    pub(in crate::recipes) fn root_error(&self) -> Option<&Error> {
        self.root_error.as_ref()
    }

    pub(in crate::recipes) fn is_loaded(&self) -> bool {
        self.is_loaded
    }
}

/// Whether a view may be out of date, or includes every change up to a zxid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncState {
    Stale,
    Synced(Zxid),
}
