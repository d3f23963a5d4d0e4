//! Compares the cached nodes with the `Stat`s from the cache's periodic [`exists`
//! checks](crate::recipes::cache::sweep), and queues a read of each node that differs.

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
    pub(in crate::recipes::cache) fn check(&mut self, path: &Arc<str>, reply: &Result<Option<Stat>, Error>) {
        // Nodes with errors are read again anyway.
        if self.errors.contains_key(path) {
            return;
        }
        // If the root is hidden from callers, its data is not cached, so only its ACL is compared.
        let has_data = self.scope.shows_root || *path != self.scope.root;
        let round = self.pending_reads.round();
        match (self.nodes.get_mut(path), reply) {
            (Some(known), Ok(Some(stat))) if known.node.stat.czxid == stat.czxid => {
                let is_outdated = if has_data { !known.matches_stat(stat) } else { stat.aversion != known.acl_version };
                // Skip a child list that the current round (a reread of the whole tree) has not
                // checked yet, because that list is being read anyway.
                let is_list_outdated = known.list.checked_in_round == round && !known.list.is_current_for(stat);
                if is_list_outdated && self.scope.descends(path) {
                    known.list.forget(stat);
                    self.touch(path, ReadKind::Children);
                }
                if is_outdated {
                    self.touch(path, ReadKind::Node);
                }
            }
            // The node was deleted, replaced or created, or has become unreadable.
            (Some(_), Ok(_)) | (None, Ok(Some(_))) | (_, Err(Error::Server(ErrorCode::NoAuth))) => {
                self.touch(path, ReadKind::Node);
            }
            // The node is still missing, or `exists` has failed. The next periodic check asks
            // again.
            (None, Ok(None)) | (_, Err(_)) => {}
        }
    }
}
