//! The periodic check for overdue nodes: empty containers and expired TTL nodes, which the server
//! deletes by itself.
//!
//! The members of a simulated ensemble skip this check. An extra standalone `Server` holds the
//! committed state, and runs the check on behalf of the leader.

use std::{sync::Arc, time::Duration};

use zk_proto::Instant;

use crate::server::{
    Server,
    options::millis,
    tree::node::{Node, Owner},
};

impl Server {
    /// Returns when the next check for overdue nodes is due, if there are containers or TTL nodes.
    pub(crate) fn reaping_due(&self) -> Option<Instant> {
        let has_no_candidates = self.tree.containers.is_empty() && self.tree.with_ttl.is_empty();
        if has_no_candidates || self.is_in_ensemble() { None } else { Some(self.next_reaping) }
    }

    /// Returns whether a node may have become overdue since the last check: by a transaction, or
    /// by its age.
    pub(crate) fn may_have_overdue_nodes(&self) -> bool {
        self.zxid_at_last_reaping != self.zxid
            || !self.tree.with_ttl.is_empty()
            || self.options.unused_container_lifetime().is_some()
    }

    /// If the check is due, schedules the next one and returns the overdue nodes. The caller
    /// deletes each in a transaction of its own.
    pub(crate) fn take_overdue_nodes(&mut self) -> Vec<Arc<str>> {
        if self.next_reaping > self.now {
            return Vec::new();
        }
        // With an interval of zero, the timer would always be due.
        self.next_reaping = self.now + self.options.container_check_interval.max(Duration::from_millis(1));
        // A read-only server has no quorum, so it cannot delete.
        if self.is_read_only() || self.is_in_ensemble() {
            return Vec::new();
        }
        self.zxid_at_last_reaping = self.zxid;
        let now = self.wall_ms();
        let never_used_limit =
            self.options.unused_container_lifetime().map(|limit| i64::try_from(millis(limit)).unwrap_or(i64::MAX));
        let candidates = self.tree.containers.iter().chain(&self.tree.with_ttl);
        let should_delete =
            |path: &str| self.tree.get(path).is_some_and(|node| is_overdue(node, now, never_used_limit));
        candidates.filter(|path| should_delete(path)).cloned().collect()
    }
}

/// Returns whether a node has no children, and is one of these:
///
/// * A container that has had a child.
/// * A container that has been unchanged for longer than `never_used_limit` milliseconds.
/// * A TTL node that has been unchanged for longer than its TTL.
fn is_overdue(node: &Node, now: i64, never_used_limit: Option<i64>) -> bool {
    let unchanged_ms = now.saturating_sub(node.mtime);
    let has_had_child = node.sequence_counter > 0;
    let has_expired = match node.owner {
        Owner::None | Owner::Session(_) => false,
        Owner::Container => has_had_child || never_used_limit.is_some_and(|limit| unchanged_ms > limit),
        Owner::Ttl(ttl) => unchanged_ms > ttl,
    };
    has_expired && node.children.is_empty()
}

#[cfg(test)]
mod tests {
    use zk_proto::Zxid;

    use super::*;

    #[test]
    fn a_container_that_never_had_a_child_is_deleted_if_there_is_a_limit() {
        assert!(!is_overdue(&node(Owner::Container), 500, Some(500)));
        assert!(is_overdue(&node(Owner::Container), 501, Some(500)));
    }

    #[test]
    fn a_ttl_node_is_deleted_after_its_ttl_without_a_change() {
        let mut node = node(Owner::Ttl(500));
        assert!(!is_overdue(&node, 500, None));
        assert!(is_overdue(&node, 501, None));
        node.mtime = 100;
        assert!(!is_overdue(&node, 501, None));
    }

    /// Returns a childless node that was last changed at 0 ms.
    fn node(owner: Owner) -> Node {
        Node::new(None, Arc::new([]), owner, Zxid(1), 0)
    }
}
