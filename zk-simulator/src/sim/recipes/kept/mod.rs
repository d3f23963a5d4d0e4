//! The workloads of nodes that a client keeps in existence across sessions: plain `KeptNode`s,
//! group members and service instances. Begin with `nodes`.
//!
//! A kept node must exist until its owner gives it up. So every committed deletion needs a reason
//! in the [`Ledger`]. One such reason is an *operator*: a task that deletes the node of another
//! process on purpose.
//!
//! The `Oracle` holds all committed transactions, and `deed` looks one up by its zxid.

mod groups;
mod nodes;
mod services;

use std::cell::RefCell;
use std::collections::BTreeSet;

use zk_proto::{SessionId, Zxid, path, recipes::KeptState, session::WatchedEventKind};

use super::script::Registry;
use super::task::Task;
use crate::sim::{Change, NodeState, Oracle, Violation, report::ensure};

pub use groups::Groups;
pub use nodes::KeptNodes;
pub use services::Services;

/// The nodes that clients keep, and the deletions that they and operators have asked for.
#[derive(Default)]
struct Ledger {
    /// The number that was allocated last.
    next: u64,
    /// A unique part of each sequential node's name, such as `seq-7-`. At most one node with that
    /// part may exist at a time.
    sequential: BTreeSet<String>,
    /// The paths that their owners have given up, with the owner's session. For a sequential node,
    /// this has its entry in `sequential` instead of the path.
    left: BTreeSet<(String, SessionId)>,
    /// Nodes that operators have deleted, or are about to delete.
    deleted_by_others: BTreeSet<String>,
    /// Duplicate nodes from late creates, which a stalled server delivered after the client had
    /// retried. Their owners must delete them.
    duplicates: BTreeSet<String>,
    /// Set when one transaction deletes and recreates a node. A task clears it, and counts the
    /// event for coverage.
    replaced: bool,
}

impl Ledger {
    /// Allocates a number that no other node has.
    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Records that the owner gives up a node.
    fn leave(&mut self, task: &Task, node: &str) {
        self.left.insert((node.to_owned(), task.client.session().unwrap_or_default()));
    }

    /// Checks a change of a kept node.
    fn check(&mut self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        if change.kind == WatchedEventKind::NodeDeleted {
            return self.check_deletion(change, oracle);
        }
        let Some(name) = self.sequential.iter().find(|name| change.path.contains(*name)) else { return Ok(()) };
        let siblings = oracle.children(path::parent(&change.path).unwrap_or_default());
        let all: Vec<&str> = siblings.filter(|path| path.contains(name)).collect();
        if all.len() > 1 && are_late_duplicates(&all, oracle) {
            let last_by_name = all.into_iter().max();
            self.duplicates.extend(last_by_name.map(str::to_owned));
            return Ok(());
        }
        ensure(all.len() <= 1, "registration", || format!("there are two of one: {all:?}"))
    }

    /// Checks that a deletion has a reason.
    fn check_deletion(&mut self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let earlier = Zxid(change.zxid.0 - 1);
        let Some(before) = oracle.node_at(&change.path, earlier) else { return Ok(()) };
        if oracle.node_at(&change.path, change.zxid).is_some() {
            self.replaced = true;
            return Ok(());
        }
        let has_session_ended =
            oracle.session(before.owner).is_some_and(|life| life.ended.is_some_and(|(at, _)| at == change.zxid));
        let deleter = oracle.deed(change.zxid).map(|deed| deed.session).unwrap_or_default();
        if has_session_ended || self.may_delete(deleter, before, change, oracle) {
            return Ok(());
        }
        let what = format!("{deleter} deletes {} of {} in {}, for no reason", change.path, before.owner, change.zxid);
        Err(Violation::new("registration", what))
    }

    /// Returns whether `deleter` had a reason to delete `node` in this change.
    fn may_delete(&self, deleter: SessionId, node: &NodeState, change: &Change, oracle: &Oracle) -> bool {
        let path: &str = &change.path;
        // The keeper of a persistent node deletes it in its current session, whichever that is.
        let is_persistent = node.owner == SessionId(0);
        if is_persistent && self.left.iter().any(|(given_up, _)| given_up == path) {
            return true;
        }
        let has_given_up = self.left.contains(&(path.to_owned(), deleter));
        if deleter == node.owner {
            return has_given_up || self.has_given_up_sequential(deleter, path) || self.duplicates.contains(path);
        }
        if self.deleted_by_others.contains(path) {
            return true;
        }
        if !has_given_up {
            return false;
        }
        // One race is allowed: the deleter checks its own node, another session replaces that node,
        // and then the delete arrives. It succeeds if both nodes have the same version.
        let earlier_states = oracle.states(path, Zxid(0), Zxid(change.zxid.0 - 1));
        earlier_states.iter().flatten().any(|earlier| earlier.owner == deleter && earlier.version == node.version)
    }

    fn has_given_up_sequential(&self, owner: SessionId, path: &str) -> bool {
        let mut given_up = self.left.iter().filter(|(name, _)| self.sequential.contains(name));
        given_up.any(|(name, session)| *session == owner && path.contains(name.as_str()))
    }
}

/// Returns whether one session has created all these nodes, and all but one by late writes.
fn are_late_duplicates(paths: &[&str], oracle: &Oracle) -> bool {
    let nodes = paths.iter().filter_map(|path| oracle.node(path));
    let owners: BTreeSet<SessionId> = nodes.clone().map(|node| node.owner).collect();
    owners.len() == 1 && nodes.filter(|node| !oracle.is_late(node.czxid)).count() <= 1
}

/// Returns the path of a node that exists.
fn path_if_present(state: KeptState) -> Option<String> {
    match state {
        KeptState::Present(presence) => Some(presence.path.to_string()),
        _ => None,
    }
}

/// # Operators of kept nodes
impl Task {
    /// Returns the path of a random node of another process.
    fn pick_foreign<T>(&self, nodes: &Registry<T>, path: impl Fn(&T) -> Option<String>) -> Option<String> {
        let others = nodes.all().into_iter().filter(|node| node.task.number() != self.number());
        self.pick(others.filter_map(|node| path(&node.value)).collect())
    }

    /// Deletes a node of another process.
    async fn delete_foreign(&self, ledger: &RefCell<Ledger>, path: &str, counter: &'static str) {
        ledger.borrow_mut().deleted_by_others.insert(path.to_owned());
        self.delete_as_operator(path, counter).await;
    }
}
