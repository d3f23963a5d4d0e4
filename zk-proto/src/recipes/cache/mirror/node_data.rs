//! Stores a node that a cache has read, and decides whether to list its children.
//!
//! The `Stat` of `/a` shows how many children it has, but not their names. So:
//!
//! 1. The cache reads `/a` for the first time. The `Stat` shows three children, so it lists them.
//! 2. `/a` is set, and the cache rereads it. It needs no list: a watch reports changed children.
//! 3. After a disconnect, events may be missing. The cache rereads the whole tree (a *resync*), and
//!    lists the children of `/a` again. The first load counts as a resync too.
//!
//! If `/a/new` replaces `/a/old`, callers should see both changes at once. So `removals` delays the
//! removal of `old` while new nodes are being read, and those stay hidden meanwhile.

use std::{collections::btree_map::Entry, sync::Arc};

use super::{
    Mirror, WatchMode,
    nodes::{CachedNode, StoredNode},
    pending_reads::SentRead,
    reads::ReadKind,
};
use crate::{record::Stat, request::Children};

/// What the cache knows of the children of a node whose data it has just read.
enum ChildList {
    /// They were listed in this resync, and the tree's recursive watch reports each change.
    HasRecursiveWatch,
    /// They were listed in this resync, and the node's own child watch has not fired.
    HasOneShotWatch,
    /// There are none, and none are cached, because the node is new.
    EmptyFromStart,
    /// There are none now, so any cached children must be removed.
    Empty,
    Unknown,
}

impl ChildList {
    fn of(stored: &StoredNode, is_new: bool, stat: &Stat, watch_mode: WatchMode, resync_id: u32) -> Self {
        let is_list_resynced = stored.list.listed_in_resync == resync_id;
        let is_leaf = stat.num_children == 0;
        match watch_mode {
            WatchMode::Recursive if is_list_resynced => Self::HasRecursiveWatch,
            WatchMode::Recursive if is_leaf && is_new => Self::EmptyFromStart,
            WatchMode::Recursive if is_leaf => Self::Empty,
            WatchMode::Recursive => Self::Unknown,
            // Only a listing sets a one-shot child watch, so even a leaf needs one.
            WatchMode::PerNode if !stored.list.is_watched => Self::Unknown,
            // This `Stat` is newer than the last listing, and shows that no child is left.
            WatchMode::PerNode if is_leaf => Self::Empty,
            WatchMode::PerNode if is_list_resynced => Self::HasOneShotWatch,
            WatchMode::PerNode => Self::Unknown,
        }
    }
}

impl Mirror {
    /// Stores `node`, which a read has returned, and queues a listing of its children if needed.
    pub(super) fn apply_node(&mut self, path: &Arc<str>, node: CachedNode, sent: &SentRead) {
        let stat = node.stat;
        if *path != self.scope.root && !self.nodes.has_parent(path) {
            // The parent was deleted, or has yet to be read, so discard the node. Once the parent
            // is read, its child list triggers another read of this node.
            return;
        }
        // An earlier reply may have scheduled the node's removal, but it exists.
        self.removals.cancel(path);

        // Another `czxid` means that the node was recreated, so remove the old subtree first.
        let mut replaces_visible_node = false;
        let mut entry = self.nodes.entry(path);
        if matches!(&entry, Entry::Occupied(stored) if stored.get().node.stat.czxid != stat.czxid) {
            drop(entry);
            replaces_visible_node = self.get(path).is_some();
            self.remove(path);
            entry = self.nodes.entry(path);
        }

        let is_new = matches!(entry, Entry::Vacant(_));
        let stored = match entry {
            Entry::Vacant(place) => {
                // A node that the filter hides is stored too, as the parent of its children.
                let passes_filter = self.scope.shows(path);
                // A new node may replace one whose removal waits, so hide it until then. A
                // recreated node is exempt, because callers already see its path.
                let is_delayed = passes_filter && !replaces_visible_node && self.removals.is_any_waiting();
                let is_visible = passes_filter && !is_delayed;
                if is_delayed {
                    self.removals.show_after_wait(path);
                } else if is_visible {
                    self.changed.push(path.clone());
                }
                place.insert(StoredNode { is_visible, ..StoredNode::hidden(Arc::new(node)) })
            }
            Entry::Occupied(stored) => {
                let stored = stored.into_mut();
                let has_changed = stored.update(node);
                if has_changed && stored.is_visible {
                    self.changed.push(path.clone());
                }
                stored
            }
        };

        let resync_id = self.pending_reads.resync_id();
        if sent.resync_id != resync_id {
            // A newer resync reads this node again, and lists its children then.
            return;
        }
        match ChildList::of(stored, is_new, &stat, self.watch_mode, resync_id) {
            ChildList::HasRecursiveWatch => {}
            ChildList::EmptyFromStart => {
                // An outdated `Stat` may miss a new child, so let the resent read decide.
                if !sent.is_outdated {
                    stored.list.mark_listed(Some(&stat), resync_id);
                }
            }
            // Skip children outside the cache's scope. This check may call the user's filter, so
            // the two common cases above, which list nothing anyway, come first.
            _ if !self.scope.includes_children_of(path) => {}
            ChildList::HasOneShotWatch => {}
            ChildList::Empty => self.apply_child_list(path, &Children::from_iter([]), Some(&stat), sent),
            ChildList::Unknown => {
                stored.list.mark_needs_listing(&stat);
                self.pending_reads.queue_follow_up(path.clone(), ReadKind::Children, sent);
            }
        }
    }
}
