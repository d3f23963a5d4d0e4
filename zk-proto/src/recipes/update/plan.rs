//! Turns the nodes that a transaction has read and written into the operations of one `multi`.
//!
//! | node | only read | to write | to delete |
//! |---|---|---|---|
//! | present | `check` | `setData` | `delete` |
//! | absent | absence check | `create` | absence check |
//!
//! ZooKeeper has no absence check, so the `multi` creates the node and deletes it again.

use std::collections::BTreeSet;

use super::{
    commit::{Commit, Intent, Node, State},
    evidence::{ChildListState, PriorState},
};
use crate::{
    client::Error,
    path,
    request::{Create2, Delete, Op, SetData, Version},
};

/// What a commit looks up before it makes its [`Plan`].
pub(super) struct Preconditions<'a> {
    /// The nodes that get an absence check.
    pub(super) must_stay_absent: BTreeSet<String>,
    /// The old states of the nodes to be changed. After a lost reply, they are compared with the
    /// current ones: a single node without its write proves that the `multi` has not been applied.
    pub(super) prior_states: Vec<(&'a str, PriorState)>,
}

pub(super) struct Plan<'a> {
    pub(super) ops: Vec<Op<'a>>,
    /// `ops[..check_count]` are the checks. An absence check counts as two operations.
    check_count: usize,
}

impl Plan<'_> {
    pub(super) fn is_read_only(&self) -> bool {
        self.ops.len() == self.check_count
    }

    /// Returns whether operation `index` is a create that does not belong to an absence check.
    pub(super) fn is_callers_create(&self, index: usize) -> bool {
        index >= self.check_count && matches!(self.ops.get(index), Some(Op::Create(_)))
    }
}

impl Commit {
    /// Checks come first, then writes from the top down, then deletions from the bottom up.
    pub(super) fn plan<'a>(&'a self, must_stay_absent: &'a BTreeSet<String>) -> Plan<'a> {
        // `nodes` is sorted by path, so parents come first. `node.read` is the state that the
        // transaction has read, and is `Some` for every node by now.
        let mut ops = Vec::new();
        for path in must_stay_absent {
            ops.push(Op::Create(Create2::new(path, b"")));
            ops.push(Op::Delete(Delete { path, version: Version::Any }));
        }
        for (path, node) in &self.nodes {
            if let (Some(State::Present(_, stat)), Intent::ReadOnly) = (&node.read, &node.intent) {
                ops.push(Op::Check { path, version: Version::Exactly(stat.version) });
            }
        }
        let check_count = ops.len();
        for (path, node) in &self.nodes {
            let (Some(state), Intent::Write(data)) = (&node.read, &node.intent) else { continue };
            ops.push(match state {
                State::Present(_, stat) => {
                    Op::SetData(SetData { path, data: data.into(), version: Version::Exactly(stat.version) })
                }
                State::Absent => Op::Create(Create2 { acl: self.acl.as_deref(), ..Create2::new(path.as_str(), data) }),
            });
        }
        for (path, node) in self.nodes.iter().rev() {
            if let (Some(State::Present(_, stat)), Intent::Delete) = (&node.read, &node.intent) {
                ops.push(Op::Delete(Delete { path, version: Version::Exactly(stat.version) }));
            }
        }
        Plan { ops, check_count }
    }

    pub(super) async fn preconditions(&self) -> Result<Preconditions<'_>, Error> {
        let mut must_stay_absent = BTreeSet::new();
        let mut prior_states = Vec::new();
        for (path, node) in &self.nodes {
            match (&node.read, &node.intent) {
                (Some(State::Absent), Intent::Write(_)) => {
                    // A create changes the parent's child list, so an unchanged list proves that it
                    // was not applied. A missing parent has no list to record.
                    let parent = path::parent(path).unwrap_or("/");
                    if let Some(stat) = self.client.exists(parent).resend().retry_throttled().await? {
                        prior_states.push((&**path, PriorState::Absent(ChildListState::of(&stat))));
                    }
                }
                (Some(State::Absent), Intent::ReadOnly | Intent::Delete) => {
                    if let Some(highest) = self.highest_missing(path).await? {
                        must_stay_absent.insert(highest);
                    }
                }
                (Some(State::Present(_, stat)), Intent::Write(_) | Intent::Delete) => {
                    prior_states.push((path, PriorState::present(stat)));
                }
                (Some(State::Present(..)), Intent::ReadOnly) | (None, _) => {}
            }
        }
        Ok(Preconditions { must_stay_absent, prior_states })
    }

    /// Returns the node to create and delete as the absence check for `path`. A create needs an
    /// existing parent. So if `path` is `/a/b/c` and only `/a` exists, this returns `/a/b`.
    ///
    /// Returns `None` if this transaction creates one of the missing nodes. That create fails if
    /// the node exists, so no other check is needed.
    async fn highest_missing(&self, path: &str) -> Result<Option<String>, Error> {
        let mut highest = path;
        loop {
            if matches!(self.nodes.get(highest), Some(Node { intent: Intent::Write(_), .. })) {
                return Ok(None);
            }
            // If even `/` is missing, the chroot does not exist.
            let parent = path::parent(highest).ok_or_else(|| Error::NoChroot(self.client.root().clone()))?;
            if self.client.exists(parent).resend().retry_throttled().await?.is_some() {
                return Ok(Some(highest.to_string()));
            }
            highest = parent;
        }
    }
}
