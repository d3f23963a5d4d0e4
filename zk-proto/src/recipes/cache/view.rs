//! What a cache shows at one moment.

use std::{collections::BTreeMap, sync::Arc};

use super::mirror::nodes::CachedNode;
use crate::{Zxid, client::Error, recipes::support::persistent_map::PersistentMap};

/// The nodes of a cache at one moment.
#[derive(Clone, Debug)]
pub struct CacheView {
    pub(super) nodes: PersistentMap<Arc<CachedNode>>,
    pub(super) has_root: bool,
    pub(super) sync_state: SyncState,
    pub(super) is_initialized: bool,
    pub(super) errors: BTreeMap<Arc<str>, Error>,
    pub(super) version: u64,
}

impl CacheView {
    /// Returns a node.
    pub fn get(&self, path: &str) -> Option<&Arc<CachedNode>> {
        self.nodes.get(path)
    }

    /// Returns all nodes with their paths, parents before their children.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Arc<CachedNode>)> {
        self.nodes.iter().map(|(path, node)| (&**path, node))
    }

    /// Returns how many nodes there are.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns whether there are no nodes.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns whether the root of the cache exists, whether or not the view contains it.
    pub fn has_root(&self) -> bool {
        self.has_root
    }

    /// Returns whether the client has read all nodes at least once.
    pub fn is_initialized(&self) -> bool {
        self.is_initialized
    }

    /// Returns whether the view may be outdated: the client has no connection, has not read all
    /// nodes again since the last one was lost, may not read the root, has to repeat a read that
    /// the server throttled, or shows a removal ahead of new nodes that are slow to read.
    pub fn is_stale(&self) -> bool {
        self.sync_state == SyncState::Stale
    }

    /// Returns the transaction up to which the view is certainly complete, except for the nodes in
    /// [`errors`](Self::errors) and those below them. `None` when it is stale.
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

    /// Returns the paths of nodes that the client may not read, with the errors. The view contains
    /// the last known state of such a node, or nothing.
    pub fn errors(&self) -> &BTreeMap<Arc<str>, Error> {
        &self.errors
    }
}

/// Whether all nodes were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncState {
    Stale,
    Synced(Zxid),
}
