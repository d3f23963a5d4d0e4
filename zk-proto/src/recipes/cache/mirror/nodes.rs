//! Stores the nodes of a cache in a map sorted by path, and tracks whose child lists are current.
//!
//! A node sorts before its descendants, but not always directly before them: `/a-b` lies between
//! `/a` and `/a/b`. The descendants alone, all paths that begin with `/a/`, form one range.

use core::ops::Bound;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use bytes::Bytes;

use crate::{Zxid, path, recipes::nodes::revision::Revision, record::Stat};

/// A cached node: its data and `Stat` as the cache last read them.
#[doc(alias = "ChildData")]
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CachedNode {
    /// The node's data. Empty if the data is null, or if the cache keeps no data.
    pub data: Bytes,
    /// The node's `Stat` when the cache first read this version of its data. Creating or deleting a
    /// child does not update this field.
    pub stat: Stat,
}

#[derive(Debug)]
pub(super) struct StoredNode {
    pub(super) node: Arc<CachedNode>,
    /// Whether callers can see the node. If `/new` replaces `/old`, for example, it is hidden until
    /// the cache can show both changes at once.
    pub(super) is_visible: bool,
    pub(super) list: ChildListState,
    /// The `aversion` of the last ACL known to allow reading. An `exists` must not update this,
    /// because servers before 3.8.4 and 3.9.2 check no ACL for that request.
    pub(super) acl_version: i32,
}

impl StoredNode {
    pub(super) fn hidden(node: Arc<CachedNode>) -> Self {
        Self { acl_version: node.stat.aversion, node, is_visible: false, list: ChildListState::default() }
    }

    /// Applies a new read of the same node. Returns whether its data was set in between.
    pub(super) fn update(&mut self, node: CachedNode) -> bool {
        self.acl_version = node.stat.aversion;
        // A `Revision` identifies one write of the data, even if restored servers reuse zxids.
        let has_changed = Revision::of(&node.stat) != Revision::of(&self.node.stat);
        if has_changed {
            self.node = Arc::new(node);
        }
        has_changed
    }

    /// Returns whether a node with this `Stat` has the known data and ACL.
    pub(super) fn matches_stat(&self, stat: &Stat) -> bool {
        Revision::of(stat) == Revision::of(&self.node.stat) && stat.aversion == self.acl_version
    }
}

/// How current the cache's knowledge of a node's children is. The names are not stored: the cache
/// uses a `getChildren` reply to read the new children and remove the missing ones.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ChildListState {
    /// Identifies the version of the child list that the cache has, or has yet to read.
    counters: ChildCounters,
    /// Whether the cache has read that version.
    is_listed: bool,
    /// Whether a watch will report the next change of the children.
    pub(super) is_watched: bool,
    /// The id of the last resync in which the children were listed.
    pub(super) listed_in_resync: u32,
}

/// The `Stat` fields that change when a child is created or deleted. `pzxid` alone is not enough:
/// when the sequence counter is exhausted, creating a child does not change it
/// (ZOOKEEPER-3249).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ChildCounters {
    pzxid: Zxid,
    cversion: i32,
    num_children: i32,
}

impl ChildCounters {
    fn of(stat: &Stat) -> Self {
        Self { pzxid: stat.pzxid, cversion: stat.cversion, num_children: stat.num_children }
    }
}

impl ChildListState {
    /// Returns whether the children were listed, and `stat` shows no change of them since.
    pub(super) fn is_current_for(&self, stat: &Stat) -> bool {
        self.is_listed && self.counters == ChildCounters::of(stat)
    }

    pub(super) fn child_count(&self) -> i32 {
        self.counters.num_children
    }

    /// Marks the list as outdated. The new list may come without a `Stat`, so this saves the
    /// counters for `is_current_for` now.
    pub(super) fn mark_needs_listing(&mut self, stat: &Stat) {
        self.counters = ChildCounters::of(stat);
        self.is_listed = false;
    }

    /// As `mark_needs_listing`, but also forgets the list's watch and last resync. Used when the
    /// node may have children that no event has reported.
    pub(super) fn reset(&mut self, stat: &Stat) {
        *self = Self::default();
        self.mark_needs_listing(stat);
    }

    /// Notes that the children are known and watched. `stat` is the node's, if the reply had one.
    pub(super) fn mark_listed(&mut self, stat: Option<&Stat>, resync_id: u32) {
        if let Some(stat) = stat {
            self.counters = ChildCounters::of(stat);
        }
        self.is_listed = true;
        self.is_watched = true;
        self.listed_in_resync = resync_id;
    }
}

/// Nodes by their paths. The parent of each node is also there, except for the root's.
#[derive(Debug, Default)]
pub(super) struct Nodes {
    nodes: BTreeMap<Arc<str>, StoredNode>,
    /// The last parent that `has_parent` has found. Siblings mostly arrive together, and need no
    /// search for their parent.
    recent_parent: Option<Arc<str>>,
}

impl Nodes {
    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(super) fn contains(&self, path: &str) -> bool {
        self.nodes.contains_key(path)
    }

    pub(super) fn get(&self, path: &str) -> Option<&StoredNode> {
        self.nodes.get(path)
    }

    pub(super) fn get_mut(&mut self, path: &str) -> Option<&mut StoredNode> {
        self.nodes.get_mut(path)
    }

    pub(super) fn insert(&mut self, path: Arc<str>, stored: StoredNode) {
        self.nodes.insert(path, stored);
    }

    pub(super) fn entry(&mut self, path: &Arc<str>) -> Entry<'_, Arc<str>, StoredNode> {
        self.nodes.entry(path.clone())
    }

    /// Returns all nodes, parents before their children.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &StoredNode)> {
        self.nodes.iter()
    }

    /// Returns the paths that follow `path`, which need not be stored.
    pub(super) fn paths_after(&self, path: &str) -> impl Iterator<Item = &Arc<str>> {
        self.nodes.range::<str, _>((Bound::Excluded(path), Bound::Unbounded)).map(|(path, _)| path)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut StoredNode> {
        self.nodes.values_mut()
    }

    /// Returns whether the map contains the parent of `path`. Caches a hit in `recent_parent`.
    pub(super) fn has_parent(&mut self, path: &str) -> bool {
        let Some(parent) = path::parent(path) else { return false };
        if self.recent_parent.as_deref() == Some(parent) {
            return true;
        }
        let Some((parent, _)) = self.nodes.get_key_value(parent) else { return false };
        self.recent_parent = Some(parent.clone());
        true
    }

    /// Returns the paths of a node's children, sorted.
    pub(super) fn children(&self, path: &str) -> impl Iterator<Item = &Arc<str>> {
        let DescendantRange { from: prefix, to } = DescendantRange::of(path);
        let mut from = Bound::Excluded(prefix.clone());
        std::iter::from_fn(move || {
            loop {
                let range = (from.as_ref().map(String::as_str), Bound::Excluded(&*to));
                let (next, _) = self.nodes.range::<str, _>(range).next()?;
                match next[prefix.len()..].split_once('/') {
                    None => {
                        from = Bound::Excluded(next.to_string());
                        return Some(next);
                    }
                    // `next` is a descendant of `child`. Skip all of those by continuing at
                    // `{child}0`, since `0` is the character after `/` in ASCII.
                    Some((child, _)) => from = Bound::Included(format!("{prefix}{child}0")),
                }
            }
        })
    }

    /// Removes a node and all nodes below it. Returns them, children before their parents.
    pub(super) fn remove_tree(&mut self, path: &str) -> Vec<(Arc<str>, StoredNode)> {
        self.recent_parent = None;
        let Some(root) = self.nodes.remove_entry(path) else { return Vec::new() };
        let DescendantRange { from, to } = DescendantRange::of(path);
        let range = (Bound::Excluded(&*from), Bound::Excluded(&*to));
        let below: Vec<Arc<str>> = self.nodes.range::<str, _>(range).rev().map(|(path, _)| path.clone()).collect();
        let below = below.iter().filter_map(|path| self.nodes.remove_entry(path));
        below.chain([root]).collect()
    }
}

/// Exclusive bounds on the paths of a node's descendants: `/a/` and `/a0` for the node `/a`.
pub(crate) struct DescendantRange {
    pub(crate) from: String,
    pub(crate) to: String,
}

impl DescendantRange {
    pub(crate) fn of(path: &str) -> Self {
        let prefix = if path == "/" { "" } else { path };
        // `0` is the character that follows `/` in ASCII.
        Self { from: child_prefix(path), to: format!("{prefix}0") }
    }
}

/// Returns `path` with one trailing `/`.
pub(super) fn child_prefix(path: &str) -> String {
    format!("{}/", if path == "/" { "" } else { path })
}

#[cfg(test)]
mod tests {
    //! `-` sorts before `/`, and `0` directly after it. So `/a-b` and `/a0` lie on either side of
    //! the descendants of `/a`, and catch a range that is too wide.

    use super::*;

    fn nodes(paths: &[&str]) -> Nodes {
        let node = Arc::new(CachedNode { data: Bytes::new(), stat: Stat::default() });
        let stored = || StoredNode { is_visible: true, ..StoredNode::hidden(node.clone()) };
        Nodes { nodes: paths.iter().map(|path| ((*path).into(), stored())).collect(), recent_parent: None }
    }

    fn paths<'a>(paths: impl Iterator<Item = &'a Arc<str>>) -> Vec<&'a str> {
        paths.map(|path| &**path).collect()
    }

    #[test]
    fn children_skips_deeper_descendants() {
        // `/a/d/e/f` must be skipped too, although its parent is not stored.
        let nodes = nodes(&["/", "/a", "/a-b", "/a/b", "/a/b/c", "/a/b0", "/a/d", "/a/d/e/f", "/a0"]);
        for (path, expected) in [
            ("/", &["/a", "/a-b", "/a0"][..]),
            ("/a", &["/a/b", "/a/b0", "/a/d"]),
            ("/a/b", &["/a/b/c"]),
            ("/a-b", &[]),
            ("/missing", &[]),
        ] {
            assert_eq!(paths(nodes.children(path)), expected, "{path}");
        }
    }

    #[test]
    fn remove_tree_removes_the_deepest_nodes_first_and_keeps_siblings() {
        let mut nodes = nodes(&["/", "/a", "/a-b", "/a/b", "/a/b/c", "/a0"]);
        // Caches `/a` in `recent_parent`, which the removal must clear.
        assert!(nodes.has_parent("/a/x"));

        let removed = nodes.remove_tree("/a");

        assert_eq!(paths(removed.iter().map(|(path, _)| path)), ["/a/b/c", "/a/b", "/a"]);
        assert_eq!(paths(nodes.iter().map(|(path, _)| path)), ["/", "/a-b", "/a0"]);
        assert!(!nodes.has_parent("/a/x") && nodes.has_parent("/x"));
        assert!(nodes.remove_tree("/a").is_empty());
    }
}
