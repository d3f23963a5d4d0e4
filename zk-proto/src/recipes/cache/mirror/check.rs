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
        let latest_reload = self.pending_reads.resync_id();
        match (self.nodes.get_mut(path), reply) {
            (Some(stored), Ok(Some(stat))) if stored.node.stat.czxid == stat.czxid => {
                // A cache of only a node's descendants still depends on that node's ACL.
                let is_acl_only = self.scope.is_hidden_root(path);
                let is_node_outdated =
                    if is_acl_only { stat.aversion != stored.acl_version } else { !stored.matches_stat(stat) };
                // The cache reloads its child lists after a reconnect, for example.
                let is_list_reloading = stored.list.checked_in_resync != latest_reload;
                let is_list_outdated = !is_list_reloading && !stored.list.is_current_for(stat);

                if is_list_outdated && self.scope.includes_children_of(path) {
                    stored.list.reset(stat);
                    self.queue_read(path, ReadKind::Children);
                }
                if is_node_outdated {
                    self.queue_read(path, ReadKind::Node);
                }
            }
            // The node was deleted, replaced or created, or has become unreadable.
            (Some(_), Ok(_)) | (None, Ok(Some(_))) | (_, Err(Error::Server(ErrorCode::NoAuth))) => {
                self.queue_read(path, ReadKind::Node);
            }
            // The node is still missing, or `exists` has failed.
            (None, Ok(None)) | (_, Err(_)) => {}
        }
    }
}
