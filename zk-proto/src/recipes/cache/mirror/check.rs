//! Compares the cached nodes with the `Stat`s from the cache's periodic [`exists`
//! checks](crate::recipes::cache::periodic_check), and queues a read of each node that differs.

use std::sync::Arc;

use super::{Mirror, reads::ReadKind};
use crate::{client::Error, code::ErrorCode, record::Stat};

impl Mirror {
    /// Returns the next cached path after `last`, in sorted order.
    pub(in crate::recipes::cache) fn path_after(&self, last: &str) -> Option<Arc<str>> {
        self.nodes.paths_after(last).next().cloned()
    }

    /// Queues a read of the node or its child list if the `exists` reply differs from the cached
    /// state. The reply itself changes no node, because newer replies may already have been
    /// applied.
    pub(in crate::recipes::cache) fn handle_periodic_check(
        &mut self,
        path: &Arc<str>,
        reply: &Result<Option<Stat>, Error>,
    ) {
        // Nodes with errors are read again anyway.
        if self.errors.contains_key(path) {
            return;
        }
        let resync_id = self.pending_reads.resync_id();
        match (self.nodes.get_mut(path), reply) {
            (Some(stored), Ok(Some(stat))) if stored.node.stat.czxid == stat.czxid => {
                let is_outdated = if self.scope.is_hidden_root(path) {
                    // Its data is not cached, so only the ACL matters.
                    stat.aversion != stored.acl_version
                } else {
                    !stored.matches_stat(stat)
                };
                // A child list that the current resync has not checked yet is being read anyway.
                let is_list_outdated = stored.list.checked_in_resync == resync_id && !stored.list.is_current_for(stat);
                if is_list_outdated && self.scope.includes_children_of(path) {
                    stored.list.reset(stat);
                    self.queue_read(path, ReadKind::Children);
                }
                if is_outdated {
                    self.queue_read(path, ReadKind::Node);
                }
            }
            // The node was deleted, replaced or created, or has become unreadable.
            (Some(_), Ok(_)) | (None, Ok(Some(_))) | (_, Err(Error::Server(ErrorCode::NoAuth))) => {
                self.queue_read(path, ReadKind::Node);
            }
            // The node is still missing, or `exists` has failed. The next periodic check asks
            // again.
            (None, Ok(None)) | (_, Err(_)) => {}
        }
    }
}
