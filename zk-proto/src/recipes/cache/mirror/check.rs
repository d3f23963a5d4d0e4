//! Repairs a cache's copy of the nodes, the [`Mirror`], after a missed watch event.
//!
//! Servers can withhold events, so the cache [polls](crate::recipes::cache::periodic_check) each
//! node with `exists`, and reads it again if the `Stat` differs.

use std::sync::Arc;

use super::{Mirror, reads::ReadKind};
use crate::{client::Error, code::ErrorCode, record::Stat};

impl Mirror {
    pub(in crate::recipes::cache) fn path_after(&self, last: &str) -> Option<Arc<str>> {
        self.nodes.paths_after(last).next().cloned()
    }

    /// Only queues reads. The reply itself changes no node, because it may be older than the cache.
    pub(in crate::recipes::cache) fn handle_periodic_check(
        &mut self,
        path: &Arc<str>,
        reply: &Result<Option<Stat>, Error>,
    ) {
        // Nodes with errors are read again anyway.
        if self.errors.contains_key(path) {
            return;
        }
        match reply {
            Ok(Some(stat)) => self.reread_if_outdated(path, stat),
            // The node was deleted.
            Ok(None) if self.contains(path) => self.queue_read(path, ReadKind::Node),
            // The node has become unreadable. A read records that error.
            Err(Error::Server(ErrorCode::NoAuth)) => self.queue_read(path, ReadKind::Node),
            // The next periodic check asks again.
            Ok(None) | Err(_) => {}
        }
    }

    fn reread_if_outdated(&mut self, path: &Arc<str>, stat: &Stat) {
        let Some(stored) = self.nodes.get_mut(path).filter(|stored| stored.node.stat.czxid == stat.czxid) else {
            // The node is new, or was recreated.
            return self.queue_read(path, ReadKind::Node);
        };
        let is_node_outdated = if self.scope.is_hidden_root(path) {
            // The data of this root is not cached, but its ACL decides who may list its children.
            stat.aversion != stored.acl_version
        } else {
            !stored.matches_stat(stat)
        };
        // A resync, as after a reconnect, rereads the tree. Skip lists that it has yet to check.
        let is_list_loaded = stored.list.checked_in_resync == self.pending_reads.resync_id();
        let is_list_outdated = is_list_loaded && !stored.list.is_current_for(stat);

        if is_list_outdated && self.scope.includes_children_of(path) {
            stored.list.reset(stat);
            self.queue_read(path, ReadKind::Children);
        }
        if is_node_outdated {
            self.queue_read(path, ReadKind::Node);
        }
    }
}
