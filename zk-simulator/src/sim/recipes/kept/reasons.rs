//! The legitimate reasons for which nodes are deleted.
//!
//! A registered node must exist until its owner gives it up. So every committed deletion needs a
//! reason. A deletion without one is a gap that other clients have seen.

use std::collections::BTreeSet;

use zk_proto::{SessionId, Zxid, session::WatchedEventKind};

use crate::sim::{Change, Oracle, Violation};

/// Deletions that clients and operators have asked for.
#[derive(Default)]
pub(super) struct DeletionReasons {
    /// Nodes that their owners have given up, with the session of the owner.
    left: BTreeSet<(String, SessionId)>,
    /// Sequential nodes that their owners have given up, by a part of the name that no other node
    /// contains.
    left_numbered: BTreeSet<(String, SessionId)>,
    /// Nodes that operators have deleted, or are about to delete.
    deleted_by_others: BTreeSet<String>,
    /// Whether a node was replaced in one transaction since [`take_replaced`](Self::take_replaced)
    /// was last called.
    replaced: bool,
}

impl DeletionReasons {
    /// Notes that the owner gives up a node.
    pub(super) fn leave(&mut self, path: &str, session: Option<SessionId>) {
        self.left.insert((path.to_string(), session.unwrap_or_default()));
    }

    /// Notes that the owner gives up a sequential node.
    pub(super) fn leave_numbered(&mut self, name: &str, session: Option<SessionId>) {
        self.left_numbered.extend(session.map(|session| (name.to_string(), session)));
    }

    /// Notes that another process than the owner is about to delete a node.
    pub(super) fn expect_deletion(&mut self, path: &str) {
        self.deleted_by_others.insert(path.to_string());
    }

    /// Returns whether a node was replaced in one transaction since the last call.
    pub(super) fn take_replaced(&mut self) -> bool {
        std::mem::take(&mut self.replaced)
    }

    /// Checks that a change has a reason, if it is a deletion.
    pub(super) fn check(&mut self, oracle: &Oracle, change: &Change) -> Result<(), Violation> {
        if change.kind != WatchedEventKind::NodeDeleted {
            return Ok(());
        }
        let earlier = Zxid(change.zxid.0 - 1);
        let Some(before) = oracle.node_at(&change.path, earlier) else { return Ok(()) };
        if oracle.node_at(&change.path, change.zxid).is_some() {
            self.replaced = true;
            return Ok(());
        }
        let has_ended =
            oracle.session(before.owner).is_some_and(|life| life.ended.is_some_and(|(at, _)| at == change.zxid));
        let by = oracle.deed(change.zxid).map(|deed| deed.session).unwrap_or_default();
        let has_left = self.left.contains(&(change.path.to_string(), by));
        let is_own = by == before.owner;
        // The keeper of a persistent node deletes it in its current session, whichever that is.
        let is_persistent = before.owner == SessionId(0) && self.left.iter().any(|(path, _)| **path == *change.path);
        let is_numbered = || {
            let mut left = self.left_numbered.iter();
            left.any(|(name, session)| *session == by && change.path.contains(name.as_str()))
        };
        // The node was replaced between the owner's read and its deletion, perhaps more than once.
        // No condition of ZooKeeper tells two nodes of the same version apart.
        let is_mistaken = || {
            let states = oracle.states(&change.path, Zxid(0), earlier);
            states.iter().flatten().any(|was| (was.owner, was.version) == (by, before.version))
        };
        let is_deleted_by_other = by != before.owner && self.deleted_by_others.contains(&*change.path);
        if has_ended
            || is_deleted_by_other
            || is_persistent
            || has_left && (is_own || is_mistaken())
            || is_own && is_numbered()
        {
            return Ok(());
        }
        let what = format!("{by} deletes {} of {} in {}, for no reason", change.path, before.owner, change.zxid);
        Err(Violation::new("registration", what))
    }
}
