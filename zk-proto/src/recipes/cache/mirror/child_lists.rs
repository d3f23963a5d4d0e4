//! Applies a `getChildren` reply to the `Mirror`, a cache's copy of a tree.
//!
//! If the cache holds `/a/x` and `/a/y`, and the reply lists `y` and `z`, the cache reads `/a/z`
//! and removes `/a/x`. It first checks that `/a` itself was not deleted and recreated.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    Mirror,
    nodes::{CachedNode, StoredNode, child_prefix},
    pending_reads::SentRead,
    reads::ReadKind,
};
use crate::{path, record::Stat, request::Children};

impl Mirror {
    /// Applies the child list of the parent at `path`. `stat` is the parent's, or `None` if the
    /// request asked only for names.
    pub(super) fn apply_child_list(&mut self, path: &Arc<str>, names: &Children, stat: Option<&Stat>, sent: &SentRead) {
        // A watch event or a resync (a reread of the whole tree) since the request may have
        // outdated the list. The request is then resent, but this list is the best so far.
        let is_list_current = !sent.is_outdated && sent.resync_id == self.pending_reads.resync_id();
        let stored_czxid = self.nodes.get(path).map(|stored| stored.node.stat.czxid);
        let is_parent_new = match (stored_czxid, stat) {
            (None, _) => true,
            (Some(czxid), Some(stat)) => stat.czxid != czxid,
            // Recreating the parent would have caused an event, and there was none.
            (Some(_), None) if is_list_current => false,
            // The parent may have been recreated, and no `stat` can tell. Wait for the next list.
            (Some(_), None) => return,
        };
        // A parent must be stored before its children.
        if is_parent_new {
            match stat {
                Some(stat) if self.scope.is_hidden_root(path) => self.store_hidden_root(stat),
                _ => {
                    // Read the parent first, which also lists its children again.
                    self.pending_reads.queue_follow_up(path.clone(), ReadKind::Node, sent);
                    return;
                }
            }
        }
        if is_list_current {
            self.mark_listed(path, stat);
        }
        self.reconcile_children(path, names, is_parent_new, sent);
    }

    /// Stores a root that callers never see, as in a `ChildrenCache`, so it needs no data. Keeps
    /// the children of an earlier root, for `reconcile_children` to replace or remove.
    fn store_hidden_root(&mut self, stat: &Stat) {
        let node = Arc::new(CachedNode { data: Bytes::new(), stat: *stat });
        self.nodes.insert(self.scope.root.clone(), StoredNode::hidden(node));
    }

    /// Records that the children of `path` are known and watched.
    fn mark_listed(&mut self, path: &str, stat: Option<&Stat>) {
        let Some(stored) = self.nodes.get_mut(path) else { return };
        stored.list.mark_listed(stat, self.pending_reads.resync_id());
        if let Some(stat) = stat {
            // The listing succeeded, so this version of the node's ACL allows reading.
            stored.acl_version = stat.aversion;
        }
    }

    /// Queues reads of the new children. If `/new` has replaced `/old`, callers must always see one
    /// of them, so deleted children wait in `removals` until those reads are answered.
    fn reconcile_children(&mut self, path: &str, names: &Children, is_parent_new: bool, sent: &SentRead) {
        let mut names: Vec<&str> = names.iter().collect();
        names.sort_unstable();
        let sorted_stored: Vec<Arc<str>> = self.nodes.children(path).cloned().collect();
        let mut child = child_prefix(path);
        let prefix_len = child.len();
        for name in &names {
            child.truncate(prefix_len);
            child.push_str(name);
            let is_new = sorted_stored.binary_search_by(|stored| (**stored).cmp(&child)).is_err();
            // Reread a stored child if it was recreated: its parent is new, or it was seen deleted.
            let needs_read = is_new || is_parent_new || self.removals.contains(&child);
            // The parent is in the cache's scope, so only the child has to be tested.
            if needs_read && self.scope.includes_given_parent(&child) {
                self.pending_reads.queue_follow_up(child.as_str().into(), ReadKind::Node, sent);
            }
        }
        for child in sorted_stored.iter().filter(|child| names.binary_search(&path::name(child)).is_err()) {
            self.remove_after_additions(child);
        }
    }
}
