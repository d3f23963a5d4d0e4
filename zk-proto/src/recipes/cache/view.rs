//! Immutable snapshots of a cache.

use std::{collections::BTreeMap, sync::Arc};

use super::mirror::nodes::CachedNode;
use crate::{Zxid, client::Error, recipes::support::persistent_map::PersistentMap};

/// An immutable snapshot of a [`TreeCache`](super::TreeCache). Later changes do not affect it.
#[derive(Clone, Debug)]
pub struct CacheView {
    pub(super) nodes: PersistentMap<Arc<CachedNode>>,
    pub(super) has_root: bool,
    pub(super) sync_state: SyncState,
    pub(super) is_initialized: bool,
    pub(super) errors: BTreeMap<Arc<str>, Error>,
    /// Orders the views of one cache.
    pub(super) version: u64,
}

impl CacheView {
    /// Returns the node at `path`, if the view contains it.
    pub fn get(&self, path: &str) -> Option<&Arc<CachedNode>> {
        self.nodes.get(path)
    }

    /// Returns all nodes with their paths, parents before their children.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Arc<CachedNode>)> {
        self.nodes.iter().map(|(path, node)| (&**path, node))
    }

    /// Returns the number of nodes in the view.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns whether the view contains no nodes.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns whether the root of the cache exists, even if the view leaves that node out.
    pub fn has_root(&self) -> bool {
        self.has_root
    }

    /// Returns whether the cache has finished its initial load of all nodes.
    pub fn is_initialized(&self) -> bool {
        self.is_initialized
    }

    /// Returns whether the cache may have missed changes. Even a view that is not stale can lack the
    /// latest writes: see [`caught_up`](super::TreeCache::caught_up).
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
    /// This does not cover the nodes in [`errors`](Self::errors) and their descendants.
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

    /// Returns the nodes that the client cannot read, as a map from path to error.
    ///
    /// If the cache has read such a node earlier, the view contains its last known state. Otherwise
    /// the view leaves the node out.
    pub fn errors(&self) -> &BTreeMap<Arc<str>, Error> {
        &self.errors
    }
}

/// Whether a view may be out of date, or includes every change up to a zxid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncState {
    Stale,
    Synced(Zxid),
}
