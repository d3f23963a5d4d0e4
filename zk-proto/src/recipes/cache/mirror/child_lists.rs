//! Applies a child list to a cache: reads the new children, and removes the missing ones.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    Mirror,
    nodes::{CachedNode, DescendantRange, StoredNode},
    pending_reads::SentRead,
    reads::ReadKind,
};
use crate::{path, record::Stat, request::Children};

impl Mirror {
    /// Applies the child list of `path`. `stat` is the parent's, if the reply has one.
    pub(super) fn apply_child_list(&mut self, path: &Arc<str>, names: &Children, stat: Option<&Stat>, sent: &SentRead) {
        // If an event or a new resync (a reread of the tree) has followed the request, the mirror
        // lists the node again. Until then, this list is the best that it has.
        let is_list_current = !sent.is_outdated && sent.resync_id == self.pending_reads.resync_id();
        let stored = self.nodes.get(path);
        if stored.is_some() && stat.is_none() && !is_list_current {
            // The parent may have been recreated meanwhile, and only a `Stat` would show that.
            return;
        }
        let is_parent_new = match stored {
            None => true,
            Some(stored) => stat.is_some_and(|stat| stored.node.stat.czxid != stat.czxid),
        };
        if is_parent_new {
            match stat {
                // A `ChildrenCache` hides its root from callers, so it needs only the `Stat`.
                Some(stat) if self.scope.is_hidden_root(path) => self.store_hidden_root(stat),
                // The parent has to be read before its children.
                _ => return self.pending_reads.queue_follow_up(path.clone(), ReadKind::Node, sent),
            }
        }
        if is_list_current {
            self.mark_listed(path, stat);
        }
        self.reconcile_children(path, names, is_parent_new, sent);
    }

    /// Stores a root whose data is never read. Keeps the children of an earlier root, for
    /// `reconcile_children` to replace or remove.
    fn store_hidden_root(&mut self, stat: &Stat) {
        let node = Arc::new(CachedNode { data: Bytes::new(), stat: *stat });
        let is_visible = false;
        self.nodes.insert(self.scope.root.clone(), StoredNode::new(node, is_visible));
    }

    fn mark_listed(&mut self, path: &str, stat: Option<&Stat>) {
        let Some(stored) = self.nodes.get_mut(path) else { return };
        stored.list.mark_applied(stat, self.pending_reads.resync_id());
        if let Some(stat) = stat {
            // The successful list proves that this version of the ACL allows reading.
            stored.acl_version = stat.aversion;
        }
    }

    /// Queues reads of the new children. The missing ones wait in `removals` until those are read,
    /// so that no view lacks both an old node and its replacement.
    fn reconcile_children(&mut self, path: &str, names: &Children, is_parent_new: bool, sent: &SentRead) {
        let mut names: Vec<&str> = names.iter().collect();
        names.sort_unstable();
        let before: Vec<Arc<str>> = self.nodes.children(path).cloned().collect();
        // One buffer holds the path of each child in turn. It starts as `path` with a trailing `/`.
        let mut child = DescendantRange::of(path).from;
        let prefix_len = child.len();
        for name in &names {
            child.truncate(prefix_len);
            child.push_str(name);
            let is_new = before.binary_search_by(|stored| (**stored).cmp(&child)).is_err();
            let is_recreated = || self.removals.contains(&child);
            let needs_read = is_new || is_parent_new || is_recreated();
            if needs_read && self.scope.includes_given_parent(&child) {
                self.pending_reads.queue_follow_up(child.as_str().into(), ReadKind::Node, sent);
            }
        }
        for child in before.iter().filter(|child| names.binary_search(&path::name(child)).is_err()) {
            self.remove_after_additions(child);
        }
    }
}
