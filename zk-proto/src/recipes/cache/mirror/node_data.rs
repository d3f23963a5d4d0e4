//! Stores a node that a cache has read, and decides whether to list its children.
//!
//! Each *resync*, a reread of the tree, checks a child list once. Watches then keep it current.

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
        // The node exists, so a delayed removal of its path is obsolete.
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
                // If the removal of another node is being delayed, hide this one until then, so
                // that callers see both changes at once. But hiding a recreated node would make a
                // visible path disappear.
                let is_in_scope = self.scope.shows(path);
                let may_defer = is_in_scope && !replaces_visible_node;
                let is_deferred = may_defer && self.removals.hide_if_waiting(path);
                let is_visible = is_in_scope && !is_deferred;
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
        match ChildList::of(stored, &stat, self.watch_mode, resync_id) {
            ChildList::UpToDate => {}
            // Fast path: a new node has no stored children to remove.
            ChildList::Empty if is_new => {
                // If the node may have changed since `sent`, it is reread, and that reply decides.
                if !sent.is_outdated {
                    stored.list.mark_applied(Some(&stat), resync_id);
                }
            }
            _ if !self.scope.includes_children_of(path) => {}
            ChildList::Empty => self.apply_child_list(path, &Children::from_iter([]), Some(&stat), sent),
            ChildList::NeedsRead => {
                stored.list.mark_outdated(&stat);
                self.pending_reads.queue_follow_up(path.clone(), ReadKind::Children, sent);
            }
        }
    }
}

/// What the mirror knows of the children of a node whose data it has just read.
enum ChildList {
    /// They were listed in this resync, and a watch reports the next change.
    UpToDate,
    /// The `Stat` shows none, and no request is needed to set a watch.
    Empty,
    NeedsRead,
}

impl ChildList {
    fn of(stored: &StoredNode, stat: &Stat, watch_mode: WatchMode, resync_id: u32) -> Self {
        let is_listed = stored.list.checked_in_resync == resync_id;
        if is_listed && watch_mode == WatchMode::Recursive {
            return Self::UpToDate;
        }
        let is_watched = watch_mode == WatchMode::Recursive || stored.list.is_watched;
        if is_watched && stat.num_children == 0 {
            Self::Empty
        } else if is_watched && is_listed {
            Self::UpToDate
        } else {
            Self::NeedsRead
        }
    }
}
