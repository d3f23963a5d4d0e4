//! Compares the cached nodes with the `Stat`s from the cache's periodic [`exists`
//! checks](crate::recipes::cache::sweep), and queues a read of each node that differs.

use std::sync::Arc;

use super::{Mirror, reads::ReadKind};
use crate::{client::Error, code::ErrorCode, record::Stat};

impl Mirror {
    /// Returns the path of the node that follows `last`.
    pub(in crate::recipes::cache) fn path_after(&self, last: &str) -> Option<Arc<str>> {
        self.nodes.paths_after(last).next().cloned()
    }

    /// Requests the reads that follow from the reply to an `exists`. The reply itself changes no
    /// node, because it may be older than others that were applied.
    pub(in crate::recipes::cache) fn check(&mut self, path: &Arc<str>, reply: &Result<Option<Stat>, Error>) {
        // Nodes with errors are read again anyway.
        if self.errors.contains_key(path) {
            return;
        }
        let has_data = self.scope.shows_root || *path != self.scope.root;
        let round = self.pending_reads.round();
        match (self.nodes.get_mut(path), reply) {
            (Some(known), Ok(Some(stat))) if known.node.stat.czxid == stat.czxid => {
                let is_outdated = if has_data { !known.matches_stat(stat) } else { stat.aversion != known.acl_version };
                // A list that is not checked in this round is being read.
                if known.list.checked_in_round == round && !known.list.is_current_for(stat) && self.scope.descends(path)
                {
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
            // The next sweep asks again.
            (None, Ok(None)) | (_, Err(_)) => {}
        }
    }
}
