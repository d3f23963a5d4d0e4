//! Turns the changes of a cache into events, for consumers that may be slow.
//!
//! A queue of all changes would grow without limit behind a slow consumer. If `/a` is set 1,000
//! times while the consumer is busy, the queue would hold 1,000 events, although one `Updated` with
//! the newest data brings the consumer up to date.
//!
//! So each stream has an [`EventReader`], which stores the nodes that its consumer has been given,
//! and the set of paths that have changed since. When the consumer asks for an event, the
//! `EventReader` compares those paths with the [`Mirror`], the cache's current copy of the tree.
//!
//! One such comparison yields a list of events, called a *pass*:
//!
//! 1. `Removed` for each deleted or recreated node, children before their parents.
//! 2. `Added` or `Updated` for each new or changed node, parents before their children.
//! 3. `Synced` or `Stale`, if the cache's status differs from the last one reported.
//!
//! A change during a pass can update an event in it, but adds none. A node that changes constantly
//! therefore cannot starve the others.

use core::ops::Bound;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec,
};

use crate::{
    Zxid, path,
    recipes::{
        cache::{
            mirror::{
                Mirror,
                nodes::{CachedNode, DescendantRange},
            },
            view::SyncState,
        },
        support::revision::Revision,
    },
};

/// A change in a cache, as reported by [`CacheEvents`](crate::recipes::CacheEvents).
///
/// For each path, the events are one [`Added`](Self::Added), any number of
/// [`Updated`](Self::Updated), and one [`Removed`](Self::Removed). The sequence restarts if the
/// node is recreated. Parents are added before their children, and removed after them.
///
/// Applying all events to an empty map reproduces the contents of the cache.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CacheEvent {
    /// A node was created, or is reported for the first time.
    Added {
        /// The node's path.
        path: Arc<str>,
        /// The node's data and `Stat`.
        node: Arc<CachedNode>,
    },
    /// The data of a node was set.
    Updated {
        /// The node's path.
        path: Arc<str>,
        /// The node's state in the previous event for this path.
        old: Arc<CachedNode>,
        /// The node's new state.
        node: Arc<CachedNode>,
    },
    /// A node was deleted. If it has been recreated, [`Added`](Self::Added) follows.
    Removed {
        /// The node's path.
        path: Arc<str>,
        /// The node's state in the previous event for this path.
        node: Arc<CachedNode>,
    },
    /// The cache has read all nodes and is up to date.
    ///
    /// The first `Synced` marks the end of the initial load. Later ones mark the recovery from a
    /// [`Stale`](Self::Stale). There is no `Synced` while the client is not allowed to read the
    /// root; [`synced`](crate::recipes::TreeCache::synced) returns that error.
    Synced {
        /// The events so far include every change up to this zxid, except for nodes that the client
        /// cannot read. See [`CacheView::errors`](crate::recipes::CacheView::errors).
        zxid: Zxid,
    },
    /// The cache may be out of date until the next [`Synced`](Self::Synced). It recovers by reading
    /// again.
    ///
    /// The possible causes are:
    ///
    /// * The connection was lost, or watch events were missed.
    /// * The server has throttled a read, or refuses to let the client read the root.
    /// * The cache has reported a removal while new nodes were still being read, because reading
    ///   them [took too long](crate::recipes::TreeCache#order-of-changes).
    Stale,
}

impl CacheEvent {
    /// Returns the node's path, or `None` for `Synced` and `Stale`.
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::Added { path, .. } | Self::Updated { path, .. } | Self::Removed { path, .. } => Some(path),
            Self::Synced { .. } | Self::Stale => None,
        }
    }

    /// Returns the last segment of the node's path, or `None` for `Synced` and `Stale`.
    pub fn name(&self) -> Option<&str> {
        self.path().map(path::name)
    }
}

/// The state of one event stream: what its consumer has been given, and what it still needs.
#[derive(Debug, Default)]
pub(crate) struct EventReader {
    /// The node events of the current pass that the consumer has not taken yet.
    pass: vec::IntoIter<CacheEvent>,
    /// The cache's status when the current pass began. `None` once the pass has ended.
    state_at_pass_start: Option<SyncState>,
    /// The nodes that the consumer will have once it has taken all events of the current pass.
    published: BTreeMap<Arc<str>, Arc<CachedNode>>,
    /// The last status reported to the consumer. `None` before the first `Synced`.
    reported_state: Option<SyncState>,
    /// The paths to compare in the next pass. Each is in `published` or in the mirror.
    changed: BTreeSet<Arc<str>>,
}

impl EventReader {
    /// Creates a reader whose first pass reports every cached node as added.
    pub(crate) fn new(mirror: &Mirror) -> Self {
        Self { changed: mirror.nodes().map(|(path, _)| path.clone()).collect(), ..Self::default() }
    }

    /// Schedules the paths in `changed` for the next pass.
    pub(crate) fn mark_changed(&mut self, mirror: &Mirror, changed: &[Arc<str>]) {
        for path in changed {
            if self.published.contains_key(path) || mirror.get(path).is_some() {
                self.changed.insert(path.clone());
            } else {
                // The node is gone and the consumer never saw it. Forgetting the path keeps
                // short-lived nodes from accumulating behind a slow consumer.
                self.changed.remove(path);
            }
        }
    }

    /// Returns the next event, or `None` if the consumer is up to date.
    ///
    /// `mirror` and `sync_state` are the cache's current contents and status.
    pub(crate) fn next(&mut self, mirror: &Mirror, sync_state: SyncState) -> Option<CacheEvent> {
        if self.pass.as_slice().is_empty() {
            if let Some(event) = self.end_pass(sync_state) {
                return Some(event);
            }
            self.begin_pass(mirror, sync_state);
        }
        // A new pass without node events ends at once.
        let Some(mut event) = self.pass.next() else { return self.end_pass(sync_state) };
        if let CacheEvent::Added { path, node } | CacheEvent::Updated { path, node, .. } = &mut event {
            self.refresh_node(mirror, path, node);
        }
        Some(event)
    }

    fn begin_pass(&mut self, mirror: &Mirror, sync_state: SyncState) {
        let changed = std::mem::take(&mut self.changed);
        let mut pass = self.publish_removals(mirror, &changed);
        // `changed` is sorted by path, so parents are added before their children.
        pass.extend(changed.into_iter().filter_map(|path| self.publish_node(mirror, path)));
        self.state_at_pass_start = Some(sync_state);
        self.pass = pass.into_iter();
    }

    /// Replaces `node` with its newest state, if its data was set again since the pass began.
    fn refresh_node(&mut self, mirror: &Mirror, path: &Arc<str>, node: &mut Arc<CachedNode>) {
        if !self.changed.contains(path) {
            return;
        }
        let Some(newest) = mirror.get(path) else { return };
        // A recreated node must wait for the next pass, because it needs a `Removed` first.
        let is_recreated = newest.stat.czxid != node.stat.czxid;
        if is_recreated {
            return;
        }
        *node = newest.clone();
        self.published.insert(path.clone(), newest.clone());
    }

    /// Removes the deleted and recreated nodes from `published`, and returns their `Removed`
    /// events, children before their parents.
    fn publish_removals(&mut self, mirror: &Mirror, changed: &BTreeSet<Arc<str>>) -> Vec<CacheEvent> {
        let mut events = Vec::new();
        for path in changed.iter().rev() {
            let Some(published) = self.published.get(path) else { continue };
            let still_exists = mirror.get(path).is_some_and(|cached| cached.stat.czxid == published.stat.czxid);
            if still_exists {
                continue;
            }
            // Children must be removed before their parent, so remove all descendants. One may
            // still exist, if the cache read it before noticing that `path` was recreated. This
            // pass adds that node again, because the mirror has marked the subtree as changed.
            for path in paths_below(&self.published, path).iter().rev().chain([path]) {
                events.extend(self.published.remove_entry(path).map(|(path, node)| CacheEvent::Removed { path, node }));
            }
        }
        events
    }

    /// Copies the node at `path` into `published`, and returns its `Added` or `Updated` event.
    /// Returns `None` if the node is unchanged or no longer cached.
    fn publish_node(&mut self, mirror: &Mirror, path: Arc<str>) -> Option<CacheEvent> {
        let node = mirror.get(&path)?.clone();
        match self.published.insert(path.clone(), node.clone()) {
            None => Some(CacheEvent::Added { path, node }),
            // The same node, and its data has not been set since.
            Some(old) if Revision::of(&old.stat) == Revision::of(&node.stat) => None,
            Some(old) => Some(CacheEvent::Updated { path, old, node }),
        }
    }

    /// Ends the current pass, and returns `Synced` or `Stale` if the status differs from the last
    /// one reported.
    ///
    /// `Synced` requires that the cache was synced when the pass began, because the pass contains
    /// only the changes known at that time. It also requires that the cache is not stale now.
    fn end_pass(&mut self, current: SyncState) -> Option<CacheEvent> {
        let at_start = self.state_at_pass_start.take()?;
        let sync_state = if current == SyncState::Stale { current } else { at_start };
        // Every cache is stale during its initial load, which needs no event.
        let is_initial_load = self.reported_state.is_none() && sync_state == SyncState::Stale;
        // The zxid in `Synced` is fixed while the cache stays synced, so `Synced` is not repeated.
        if is_initial_load || self.reported_state == Some(sync_state) {
            return None;
        }
        self.reported_state = Some(sync_state);
        Some(match sync_state {
            SyncState::Synced(zxid) => CacheEvent::Synced { zxid },
            SyncState::Stale => CacheEvent::Stale,
        })
    }
}

/// Returns the descendants of `path`, sorted.
fn paths_below(nodes: &BTreeMap<Arc<str>, Arc<CachedNode>>, path: &str) -> Vec<Arc<str>> {
    let DescendantRange { from, to } = DescendantRange::of(path);
    let range = (Bound::Excluded(&*from), Bound::Excluded(&*to));
    nodes.range::<str, _>(range).map(|(path, _)| path.clone()).collect()
}
