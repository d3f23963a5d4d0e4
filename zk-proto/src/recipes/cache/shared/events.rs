//! The changes of a cache as events.
//!
//! Events are the differences between what a reader has received and what the cache knows now. So
//! for a slow reader, the cache only records which paths have changed, however often they did.
//!
//! A reader gets the differences in passes. A path that changes during a pass waits for the next
//! one, so busy nodes cannot keep the others from their turn.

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

/// A change in a cache.
///
/// The events of one path are [`Added`](Self::Added), any number of [`Updated`](Self::Updated),
/// [`Removed`](Self::Removed), and so on. Parents are added before their children and removed after
/// them. All events together, applied to an empty map, make the contents of the cache.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CacheEvent {
    /// A new node.
    Added {
        /// Its path.
        path: Arc<str>,
        /// The node.
        node: Arc<CachedNode>,
    },
    /// The data of a node was set.
    Updated {
        /// Its path.
        path: Arc<str>,
        /// The node as the last event about it had it.
        old: Arc<CachedNode>,
        /// The node now.
        node: Arc<CachedNode>,
    },
    /// A node was deleted. If another one has replaced it, [`Added`](Self::Added) follows.
    Removed {
        /// Its path.
        path: Arc<str>,
        /// The node as the last event about it had it.
        node: Arc<CachedNode>,
    },
    /// All nodes were read. The first `Synced` says that the cache is initialised; another one
    /// follows each [`Stale`](Self::Stale). None comes while the client may not read the root:
    /// [`synced`](crate::recipes::TreeCache::synced) returns that error.
    Synced {
        /// The events so far show the tree as of this transaction at least, except for nodes that
        /// the client may not read: see [`CacheView::errors`](crate::recipes::CacheView::errors).
        zxid: Zxid,
    },
    /// The connection is lost, events were missed, the server has throttled a read or refuses the
    /// root, or a removal could not wait for new nodes. The client will read again.
    Stale,
}

impl CacheEvent {
    /// Returns the path of the node, if the event is about one.
    pub fn path(&self) -> Option<&str> {
        match self {
            Self::Added { path, .. } | Self::Updated { path, .. } | Self::Removed { path, .. } => Some(path),
            Self::Synced { .. } | Self::Stale => None,
        }
    }

    /// Returns the name of the node, if the event is about one.
    pub fn name(&self) -> Option<&str> {
        self.path().map(path::name)
    }
}

/// What a reader of events has received, and has yet to.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    /// The rest of the present pass.
    pass: vec::IntoIter<CacheEvent>,
    /// The state of the cache when the pass began, until the pass has ended with it.
    state_of_pass: Option<SyncState>,
    /// The nodes as the reader has them at the end of the pass.
    published: BTreeMap<Arc<str>, Arc<CachedNode>>,
    sync_state: Option<SyncState>,
    /// The paths for the next pass. Each is published, or in the cache.
    changed: BTreeSet<Arc<str>>,
}

impl Reader {
    /// Creates a reader that has yet to receive all nodes.
    pub(crate) fn new(mirror: &Mirror) -> Self {
        Self { changed: mirror.nodes().map(|(path, _)| path.clone()).collect(), ..Self::default() }
    }

    /// Notes that nodes may have changed.
    pub(crate) fn note(&mut self, mirror: &Mirror, changed: &[Arc<str>]) {
        for path in changed {
            if self.published.contains_key(path) || mirror.get(path).is_some() {
                self.changed.insert(path.clone());
            } else {
                self.changed.remove(path);
            }
        }
    }

    /// Returns the next event, given what the cache knows now.
    pub(crate) fn next(&mut self, mirror: &Mirror, sync_state: SyncState) -> Option<CacheEvent> {
        if self.pass.as_slice().is_empty() {
            if let Some(event) = self.end_pass(sync_state) {
                return Some(event);
            }
            let changed = std::mem::take(&mut self.changed);
            let mut pass = self.publish_removals(mirror, &changed);
            // Parents sort before their children.
            pass.extend(changed.into_iter().filter_map(|path| self.publish_node(mirror, path)));
            self.state_of_pass = Some(sync_state);
            self.pass = pass.into_iter();
        }
        let Some(mut event) = self.pass.next() else { return self.end_pass(sync_state) };
        if let CacheEvent::Added { path, node } | CacheEvent::Updated { path, node, .. } = &mut event {
            // The data may have been set again since the pass began.
            let newest = self.changed.get(path).and_then(|path| mirror.get(path));
            if let Some(newest) = newest.filter(|newest| newest.stat.czxid == node.stat.czxid) {
                *node = newest.clone();
                self.published.insert(path.clone(), newest.clone());
            }
        }
        Some(event)
    }

    /// Returns the events of the nodes that are gone or replaced, the deepest first.
    fn publish_removals(&mut self, mirror: &Mirror, changed: &BTreeSet<Arc<str>>) -> Vec<CacheEvent> {
        let mut events = Vec::new();
        for path in changed.iter().rev() {
            let Some(published) = self.published.get(path) else { continue };
            if mirror.get(path).is_some_and(|now| now.stat.czxid == published.stat.czxid) {
                continue;
            }
            // A published node below it may belong to the node that has replaced this one. Its path
            // has changed too, so it is added again.
            for path in paths_below(&self.published, path).iter().rev().chain([path]) {
                events.extend(self.published.remove_entry(path).map(|(path, node)| CacheEvent::Removed { path, node }));
            }
        }
        events
    }

    fn publish_node(&mut self, mirror: &Mirror, path: Arc<str>) -> Option<CacheEvent> {
        let node = mirror.get(&path)?.clone();
        match self.published.insert(path.clone(), node.clone()) {
            None => Some(CacheEvent::Added { path, node }),
            Some(old) if Revision::of(&old.stat) == Revision::of(&node.stat) => None,
            Some(old) => Some(CacheEvent::Updated { path, old, node }),
        }
    }

    /// Returns the event that ends a pass, if it is news. It is `Synced` only if the cache was
    /// synced when the pass began, and is not stale `now`.
    fn end_pass(&mut self, now: SyncState) -> Option<CacheEvent> {
        let at_start = self.state_of_pass.take()?;
        let sync_state = if now == SyncState::Stale { now } else { at_start };
        let is_news = match (self.sync_state, sync_state) {
            (None, SyncState::Stale) => false,
            (published, now) => published != Some(now),
        };
        if !is_news {
            return None;
        }
        self.sync_state = Some(sync_state);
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
