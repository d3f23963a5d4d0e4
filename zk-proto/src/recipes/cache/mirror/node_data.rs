//! Stores a node that a cache has read, and decides whether to list its children.
//!
//! Suppose that the data of `/a` arrives, and its `Stat` shows three children. The first time, the
//! cache must list them. If it rereads `/a` because the data was set, it need not: a watch has kept
//! the list current.
//!
//! Events can be missed, as during a disconnect. The cache then starts a *resync*, a reread of the
//! tree, and checks each child list once more.
//!
//! If `/new` replaces `/old`, callers should see both changes at once. So the removal of `/old` is
//! [delayed](super::removals), and `/new` stays hidden meanwhile.

use std::{collections::btree_map::Entry, sync::Arc};

use super::{
    Mirror, WatchMode,
    nodes::{CachedNode, StoredNode},
    pending_reads::SentRead,
    reads::ReadKind,
};
use crate::{record::Stat, request::Children};

impl Mirror {
    /// Stores `node`, the reply to the read `sent`, and queues a read of its children if needed.
    pub(super) fn apply_node(&mut self, path: &Arc<str>, node: CachedNode, sent: &SentRead) {
        let stat = node.stat;
        if *path != self.scope.root && !self.nodes.has_parent(path) {
            // The parent was deleted, or has yet to be read. Once the parent is read, its child
            // list triggers another read of this node.
            return;
        }
        // The node exists, so a delayed removal is obsolete.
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
                // A node that the scope hides is still stored, as the parent of its children. A
                // recreated node is shown at once, or its path would disappear.
                let is_visible =
                    self.scope.shows(path) && (replaces_visible_node || !self.removals.hide_if_waiting(path));
                if is_visible {
                    self.changed.push(path.clone());
                }
                place.insert(StoredNode::new(Arc::new(node), is_visible))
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
        let list = ChildList::of(stored, &stat, self.watch_mode, resync_id);
        if is_new && list == ChildList::Empty {
            // Fast path: there is no child to read or remove. If the node may have changed since
            // `sent`, it is reread, and that reply decides.
            if !sent.is_outdated {
                stored.list.mark_applied(Some(&stat), resync_id);
            }
            return;
        }
        if list == ChildList::HasRecursiveWatch || !self.scope.includes_children_of(path) {
            return;
        }
        match list {
            ChildList::HasRecursiveWatch | ChildList::HasOneShotWatch => {}
            ChildList::Empty => self.apply_child_list(path, &Children::from_iter([]), Some(&stat), sent),
            ChildList::NeedsRead => {
                stored.list.expect_listing(&stat);
                self.pending_reads.queue_follow_up(path.clone(), ReadKind::Children, sent);
            }
        }
    }
}

/// What the mirror knows of the children of a node whose data it has just read.
#[derive(PartialEq, Eq)]
enum ChildList {
    /// They were listed in this resync, and the recursive watch reports each change.
    HasRecursiveWatch,
    /// They were listed in this resync, and the one-shot watch has not fired.
    HasOneShotWatch,
    /// The `Stat` shows none, and no request is needed to set a watch.
    Empty,
    NeedsRead,
}

impl ChildList {
    fn of(stored: &StoredNode, stat: &Stat, watch_mode: WatchMode, resync_id: u32) -> Self {
        let is_listed = stored.list.checked_in_resync == resync_id;
        // A recursive watch names each created or deleted child, so one listing is enough, and the
        // `Stat` adds nothing to it.
        if is_listed && watch_mode == WatchMode::Recursive {
            return Self::HasRecursiveWatch;
        }
        if watch_mode == WatchMode::Recursive {
            return if stat.num_children == 0 { Self::Empty } else { Self::NeedsRead };
        }
        if !stored.list.is_watched {
            // Only a listing sets a one-shot child watch, so even an empty list must be read.
            Self::NeedsRead
        } else if stat.num_children == 0 {
            // One-shot events name no child, so use this `Stat` as a newer, empty list.
            Self::Empty
        } else if is_listed {
            Self::HasOneShotWatch
        } else {
            Self::NeedsRead
        }
    }
}
