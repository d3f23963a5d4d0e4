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
        // After an event or a new resync (a reread of the tree), the list is requested again.
        let is_list_current = !sent.is_outdated && sent.resync_id == self.pending_reads.resync_id();
        let is_parent_new = match (self.nodes.get(path), stat) {
            (None, _) => true,
            (Some(stored), Some(stat)) => stored.node.stat.czxid != stat.czxid,
            (Some(_), None) if is_list_current => false,
            // Without a `Stat`, nothing shows whether the parent was recreated meanwhile.
            (Some(_), None) => return,
        };
        if is_parent_new {
            match stat {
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
            stored.acl_version = stat.aversion;
        }
    }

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
            let needs_read = is_new || is_parent_new || self.removals.contains(&child);
            if needs_read && self.scope.includes_given_parent(&child) {
                self.pending_reads.queue_follow_up(child.as_str().into(), ReadKind::Node, sent);
            }
        }
        for child in before.iter().filter(|child| names.binary_search(&path::name(child)).is_err()) {
            self.remove_after_additions(child);
        }
    }
}
