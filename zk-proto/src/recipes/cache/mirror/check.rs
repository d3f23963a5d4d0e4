//! Repairs a cache's copy of the nodes, the [`Mirror`], after a missed watch event.
//!
//! A server sends no event for a node that the client may not read at that moment. So the cache
//! [polls](crate::recipes::cache::periodic_check) each node with `exists`, and compares the
//! `Stat`. That shows whether to reread the node itself, its child list, or both.

use std::sync::Arc;

use super::{Mirror, reads::ReadKind};
use crate::{client::Error, code::ErrorCode, record::Stat};

impl Mirror {
    /// Returns the node to poll after `last`.
    pub(in crate::recipes::cache) fn path_after(&self, last: &str) -> Option<Arc<str>> {
        self.nodes.paths_after(last).next().cloned()
    }

    /// Compares a reply to `exists` with the cache, and queues reads if they differ. The reply
    /// itself changes no node, because it may be older than the cache.
    pub(in crate::recipes::cache) fn handle_periodic_check(
        &mut self,
        path: &Arc<str>,
        reply: &Result<Option<Stat>, Error>,
    ) {
        // The last read of this node was refused, and is retried anyway.
        if self.errors.contains_key(path) {
            return;
        }
        match reply {
            Ok(Some(stat)) => self.reread_if_outdated(path, stat),
            // The node seems to be deleted. A read confirms that.
            Ok(None) if self.contains(path) => self.queue_read(path, ReadKind::Node),
            // The node has become unreadable. A read records that error.
            Err(Error::Server(ErrorCode::NoAuth)) => self.queue_read(path, ReadKind::Node),
            // The cache agrees that the node is missing, or the check failed and will be repeated.
            Ok(None) | Err(_) => {}
        }
    }

    fn reread_if_outdated(&mut self, path: &Arc<str>, stat: &Stat) {
        let Some(stored) = self.nodes.get_mut(path).filter(|stored| stored.node.stat.czxid == stat.czxid) else {
            // The node is new, or was recreated.
            return self.queue_read(path, ReadKind::Node);
        };
        let is_node_outdated = if self.scope.is_hidden_root(path) {
            // Callers do not see this root, as in a `ChildrenCache`. Only its ACL matters, which
            // decides who may list its children.
            stat.aversion != stored.acl_version
        } else {
            !stored.matches_stat(stat)
        };
        // If a resync (the full reread after a reconnect) has yet to list these children, the
        // stored list may well be outdated. Leave that listing to the resync.
        let awaits_resync = stored.list.listed_in_resync != self.pending_reads.resync_id();

        if !awaits_resync && !stored.list.is_current_for(stat) && self.scope.includes_children_of(path) {
            // The watch may have missed a change, so stop relying on it, and list again.
            stored.list.reset(stat);
            self.queue_read(path, ReadKind::Children);
        }
        if is_node_outdated {
            self.queue_read(path, ReadKind::Node);
        }
    }
}
