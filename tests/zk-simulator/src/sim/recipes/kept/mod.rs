//! Checks the recipes that keep a node in existence across sessions: `KeptNode`, group membership
//! and service registration. Each submodule simulates one of them.
//!
//! Such a node must exist until its owner releases it. For example, a client must not delete its
//! node after a reconnect and create it again, because others would see it disappear.
//!
//! The [`DeletionLedger`] checks that each committed deletion has a reason. Owners tell it when
//! they release a node. Operators announce their deletions too.

mod groups;
mod nodes;
mod services;

use std::cell::RefCell;
use std::collections::BTreeSet;

use zk_proto::{SessionId, Zxid, recipes::KeptState, session::WatchedEventKind};

use super::registry::Registry;
use super::task::Task;
use crate::sim::check::exceptions::Exception;
use crate::sim::{Change, NodeState, Oracle, Violation, report::ensure};

pub use groups::Groups;
pub use nodes::KeptNodes;
pub use services::Services;

/// Identifies a kept node.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum NodeKey {
    Path(String),
    /// The path of a sequential node varies, so it has a *tag*: a unique part of its name, such as
    /// `seq-7-`.
    Tag(String),
}

/// The nodes that clients keep, and the deletions that they and operators have asked for.
#[derive(Default)]
struct DeletionLedger {
    /// The workloads take numbers from this counter to make names and data unique.
    last_number: u64,
    /// The tag of each sequential node.
    sequential_tags: BTreeSet<String>,
    /// The released nodes, each with the session that released it.
    released: BTreeSet<(NodeKey, SessionId)>,
    /// Nodes that operators have deleted, or are about to delete.
    operator_deletes: BTreeSet<String>,
    /// Each process that has asked for `OnForeign::Steal`, with the path.
    stealers: BTreeSet<(u32, String)>,
    /// Each process that has asked for `replaces_session`, with that session.
    successors: BTreeSet<(u32, SessionId)>,
    /// The `czxid` of each node that its owner's handle has reported as present.
    reported: BTreeSet<Zxid>,
    /// Set when one transaction deletes and recreates a node. A task clears it, and counts the
    /// event for coverage.
    saw_atomic_replace: bool,
}

impl DeletionLedger {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Records that the task's session releases `node`.
    fn allow_deletion_by_owner(&mut self, task: &Task, node: NodeKey) {
        self.released.insert((node, task.client.session().unwrap_or_default()));
    }

    /// Records which nodes the owners' handles report as present.
    fn handle_owner_states(&mut self, states: impl Iterator<Item = KeptState>) {
        for state in states {
            if let KeptState::Present(presence) = state {
                self.reported.insert(presence.created);
            }
        }
    }

    fn check(&mut self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        match change.kind {
            WatchedEventKind::NodeDeleted => self.check_deletion(change, oracle),
            WatchedEventKind::NodeCreated => self.check_sequential_is_unique(change, oracle),
            _ => Ok(()),
        }
    }

    fn tag_of(&self, path: &str) -> Option<&str> {
        self.sequential_tags.iter().map(String::as_str).find(|tag| path.contains(tag))
    }

    /// Checks that no other node has the tag of a new node, unless the two are a late pair.
    fn check_sequential_is_unique(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let Some(tag) = self.tag_of(&change.path) else { return Ok(()) };
        let Some(node) = oracle.node_at(&change.path, change.zxid) else { return Ok(()) };
        other_copies(tag, node, oracle)
            .filter(|(path, other)| existed_at(path, other, change.zxid, oracle))
            .try_for_each(|(path, other)| {
                let is_allowed = oracle.allow_if(is_late_pair(node, other, oracle), Exception::LateDuplicate);
                ensure(is_allowed, "registration", || format!("{} is a duplicate of {path}", change.path))
            })
    }

    /// Allows a deletion if the owner's session ends, or if `may_replace` or `may_delete` finds a
    /// reason.
    fn check_deletion(&mut self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let before_deletion = Zxid(change.zxid.0 - 1);
        // A node that one transaction both creates and deletes was never visible.
        let Some(node) = oracle.node_at(&change.path, before_deletion) else { return Ok(()) };
        let deleter = oracle.transaction(change.zxid).map(|transaction| transaction.session).unwrap_or_default();
        let describe = |action| {
            format!(
                "session {deleter} unexpectedly {action} {} (owner {}) at zxid {}",
                change.path, node.owner, change.zxid
            )
        };
        if oracle.node_at(&change.path, change.zxid).is_some() {
            self.saw_atomic_replace = true;
            return ensure(self.may_replace(deleter, node, change, oracle), "registration", || describe("replaced"));
        }
        // `owner` is the node's `ephemeralOwner`.
        let owner_end = oracle.session(node.owner).and_then(|session| session.ended);
        let has_session_ended = owner_end.is_some_and(|(end_zxid, _time)| end_zxid == change.zxid);
        let is_allowed = has_session_ended || self.may_delete(deleter, node, change, oracle);
        ensure(is_allowed, "registration", || describe("deleted"))
    }

    /// Returns whether `session` may replace `node` in one transaction. The node must belong to a
    /// former session of the same process, or to one that the process has asked to replace.
    fn may_replace(&self, session: SessionId, node: &NodeState, change: &Change, oracle: &Oracle) -> bool {
        let Some(process) = oracle.process_of(session) else { return false };
        let steals = self.stealers.contains(&(process, change.path.to_string()));
        let is_replaceable = |owner| {
            let is_predecessor =
                oracle.process_of(owner) == Some(process) || self.successors.contains(&(process, owner));
            owner != session && (steals || is_predecessor)
        };
        is_replaceable(node.owner) || raced_with_replacement(is_replaceable, node, change, oracle)
    }

    /// Returns whether the session `deleter` had a reason to delete `node`, the state just before
    /// `change`.
    fn may_delete(&self, deleter: SessionId, node: &NodeState, change: &Change, oracle: &Oracle) -> bool {
        let path: &str = &change.path;
        let key = NodeKey::Path(path.to_owned());
        // Any session may delete a released persistent node, because the client that released it
        // may have a new session by now.
        let is_persistent = node.owner == SessionId(0);
        if is_persistent && self.released.iter().any(|(released, _)| *released == key) {
            return true;
        }
        let has_released = self.released.contains(&(key, deleter));
        if deleter == node.owner {
            return has_released
                || self.has_released_sequential(deleter, path)
                || oracle.allow_if(self.is_duplicate(path, node, oracle), Exception::LateDuplicateDeleted);
        }
        if self.operator_deletes.contains(path) {
            return true;
        }
        // The node belongs to another session. Allow that only if the deleter has released a node
        // of its own at this path, and its delete may have hit that node's replacement.
        has_released && raced_with_replacement(|owner| owner == deleter, node, change, oracle)
    }

    /// Returns whether `node` is the one of a [late pair](is_late_pair) that its owner must delete.
    /// A node that the owner has reported is never a duplicate.
    fn is_duplicate(&self, path: &str, node: &NodeState, oracle: &Oracle) -> bool {
        if self.reported.contains(&node.czxid) {
            return false;
        }
        let Some(tag) = self.tag_of(path) else { return false };
        other_copies(tag, node, oracle).filter(|(_, other)| is_late_pair(node, other, oracle)).any(
            |(other_path, other)| {
                if !oracle.is_late_write(node.czxid) {
                    // The retry has created this node while the late one was already there.
                    return existed_at(other_path, other, node.czxid, oracle);
                }
                // A late node is a duplicate even if an operator has deleted the older one. If
                // it lands just before the retry, the owner may keep the retry's node.
                other.czxid < node.czxid || self.reported.contains(&other.czxid)
            },
        )
    }

    fn has_released_sequential(&self, owner: SessionId, path: &str) -> bool {
        self.released.iter().any(|(key, session)| match key {
            NodeKey::Tag(tag) => *session == owner && path.contains(tag),
            NodeKey::Path(_) => false,
        })
    }
}

/// Returns whether this allowed race can explain why `change` has deleted `node`:
///
/// 1. A client finds a node at this path whose owner `is_target`, and sends a delete.
/// 2. `node` replaces that node.
/// 3. The delete arrives, and succeeds because both nodes have the same version.
fn raced_with_replacement(
    is_target: impl Fn(SessionId) -> bool,
    node: &NodeState,
    change: &Change,
    oracle: &Oracle,
) -> bool {
    let earlier_states = oracle.states(&change.path, Zxid(0), Zxid(change.zxid.0 - 1));
    let had_same_version =
        earlier_states.iter().flatten().any(|earlier| is_target(earlier.owner) && earlier.version == node.version);
    oracle.allow_if(had_same_version, Exception::SameVersion)
}

/// Returns whether two nodes with one tag may come from a create and its retry: one session has
/// created both, and at least one by a late write.
fn is_late_pair(one: &NodeState, other: &NodeState, oracle: &Oracle) -> bool {
    one.owner == other.owner && (oracle.is_late_write(one.czxid) || oracle.is_late_write(other.czxid))
}

/// Returns the path and the first state of each node but `node` that has ever had `tag`.
fn other_copies<'a>(tag: &str, node: &NodeState, oracle: &'a Oracle) -> impl Iterator<Item = (&'a str, &'a NodeState)> {
    let creations = oracle.changes_since(Zxid(0)).iter().filter(|change| change.kind == WatchedEventKind::NodeCreated);
    creations
        .filter(move |change| change.zxid != node.czxid && change.path.contains(tag))
        .filter_map(|change| Some((&*change.path, oracle.node_at(&change.path, change.zxid)?)))
}

fn existed_at(path: &str, node: &NodeState, zxid: Zxid, oracle: &Oracle) -> bool {
    oracle.node_at(path, zxid).is_some_and(|found| found.czxid == node.czxid)
}

fn path_if_present(state: KeptState) -> Option<String> {
    match state {
        KeptState::Present(presence) => Some(presence.path.to_string()),
        _ => None,
    }
}

/// # Operators of kept nodes
impl Task {
    /// Returns the path of a random entry that another simulated process has added to `nodes`, if
    /// there is one. Skips entries for which `path` returns `None`.
    fn pick_node_of_other_process<T>(
        &self,
        nodes: &Registry<T>,
        path: impl Fn(&T) -> Option<String>,
    ) -> Option<String> {
        let others = nodes.all().into_iter().filter(|node| node.task.process_number() != self.process_number());
        self.random_item(others.filter_map(|node| path(&node.value)).collect())
    }

    /// Announces the deletion to `ledger`, deletes the node, and increments `counter` on success.
    async fn record_and_delete_as_operator(&self, ledger: &RefCell<DeletionLedger>, path: &str, counter: &'static str) {
        ledger.borrow_mut().operator_deletes.insert(path.to_owned());
        self.delete_as_operator(path, counter).await;
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::Instant;

    use super::*;
    use crate::sim::ensemble::{Effect, Transaction};

    const OWNER: SessionId = SessionId(7);

    /// Two copies of a sequential node, each with its `czxid`.
    const OLDER: (&str, Zxid) = ("/seq-1-0000000000", Zxid(2));
    const NEWER: (&str, Zxid) = ("/seq-1-0000000001", Zxid(3));

    /// Creates both copies, one of them by a late write. Returns whether the ledger then lets the
    /// owner delete `deleted`.
    fn allows_deletion(late: (&str, Zxid), reported: &[(&str, Zxid)], deleted: (&str, Zxid)) -> bool {
        let mut oracle = Oracle::with_history("");
        let mut ledger = DeletionLedger::default();
        ledger.sequential_tags.insert("seq-1-".to_owned());
        ledger.reported.extend(reported.iter().map(|(_, czxid)| czxid));
        let mut commit = |zxid: Zxid, effect| {
            let is_late = zxid == late.1;
            let transaction = Transaction { zxid, at: Instant::ORIGIN, session: OWNER, effects: vec![effect], is_late };
            oracle.commit(&transaction).unwrap();
            let mut changes = oracle.changes_since(Zxid(zxid.0 - 1)).iter().filter(|change| &*change.path != "/");
            changes.try_for_each(|change| ledger.check(change, &oracle))
        };

        commit(Zxid(1), Effect::Began { timeout_ms: 5_000 }).unwrap();
        for (path, czxid) in [OLDER, NEWER] {
            commit(czxid, Effect::Created { path: path.into(), data: None, owner: Some(OWNER) }).unwrap();
        }
        commit(Zxid(4), Effect::Deleted { path: deleted.0.into() }).is_ok()
    }

    #[test]
    fn an_owner_may_delete_only_the_copy_that_it_does_not_keep() {
        assert!(allows_deletion(NEWER, &[OLDER], NEWER));
        assert!(!allows_deletion(NEWER, &[OLDER], OLDER));

        assert!(allows_deletion(OLDER, &[NEWER], OLDER));
        assert!(!allows_deletion(OLDER, &[NEWER], NEWER));
    }

    #[test]
    fn a_late_copy_must_stay_once_its_owner_has_reported_it() {
        assert!(!allows_deletion(NEWER, &[NEWER], NEWER));
        assert!(!allows_deletion(NEWER, &[OLDER, NEWER], NEWER));
    }

    #[test]
    fn the_older_copy_must_stay_unless_it_is_late_and_only_the_newer_was_reported() {
        assert!(!allows_deletion(NEWER, &[NEWER], OLDER));
        assert!(!allows_deletion(OLDER, &[], OLDER));
        assert!(!allows_deletion(OLDER, &[OLDER, NEWER], OLDER));
    }
}
