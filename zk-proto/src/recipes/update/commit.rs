//! Commits a [`Transaction`](super::Transaction) as one `multi`, which fails if any node has
//! changed since it was read.
//!
//! | node | only read | to write | to delete |
//! |---|---|---|---|
//! | present | `check` | `setData` | `delete` |
//! | absent | absence check | `create` | absence check |
//!
//! ZooKeeper has no absence check, so the `multi` creates the node and deletes it again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{
    Found,
    evidence::{self, ChildListState, Content, CurrentState, PriorState},
    reread::is_unchanged,
    wait_if_transient,
};
use crate::{
    client::{Client, Error},
    code::ErrorCode,
    path,
    recipes::support::{
        lost_write::{
            Verdict,
            conditional::{self, ResendEffect},
        },
        retry::attempts::{RetryLoop, WriteAttempt},
        session::is_refusal,
    },
    record::{Acl, Stat},
    request::{Create2, Delete, Op, SetData, Version},
    session::WriteKind,
};

pub(super) struct Commit {
    pub(super) client: Client,
    pub(super) nodes: BTreeMap<String, Node>,
    pub(super) acl: Option<Vec<Acl>>,
}

#[derive(Debug, Default)]
pub(super) struct Node {
    /// The node as it was when it was first read.
    pub(super) read: Option<State>,
    pub(super) intent: Intent,
}

#[derive(Debug, Default)]
pub(super) enum Intent {
    #[default]
    ReadOnly,
    Write(Bytes),
    Delete,
}

#[derive(Clone, Debug)]
pub(super) enum State {
    Absent,
    Present(Bytes, Stat),
}

impl State {
    pub(super) fn data(&self) -> Option<Bytes> {
        match self {
            Self::Present(data, _) => Some(data.clone()),
            Self::Absent => None,
        }
    }
}

struct Preconditions<'a> {
    must_stay_absent: BTreeSet<String>,
    /// The states to compare after a lost reply. For a new node, that of its parent's child list.
    prior_states: Vec<(&'a str, PriorState)>,
}

impl Commit {
    /// Makes one attempt to commit. `retry_step` returns `None` when the time is up.
    pub(super) async fn run(mut self, retries: &RetryLoop<'_>) -> Result<WriteAttempt, Error> {
        // Nodes that were only written must be read too, to get their versions.
        let unread: Vec<String> =
            self.nodes.iter().filter(|(_, node)| node.read.is_none()).map(|(path, _)| path.clone()).collect();
        let client = self.client.clone();
        for path in unread {
            match retries.retry_step(|| read_state(&client, &path)).await? {
                Some(state) => self.nodes.entry(path).or_default().read = Some(state),
                None => return Ok(WriteAttempt::TimedOut),
            }
        }
        let Some(Preconditions { must_stay_absent, prior_states }) =
            retries.retry_step(|| self.preconditions()).await?
        else {
            return Ok(WriteAttempt::TimedOut);
        };
        let (ops, check_count) = self.ops(&must_stay_absent);
        if ops.is_empty() {
            return Ok(WriteAttempt::Applied(()));
        }
        let on_lost_reply = || async {
            match retries.retry_step(|| self.check_after_lost_reply(&prior_states)).await {
                Ok(Some(verdict)) => verdict.into_attempt(()),
                Ok(None) | Err(_) => WriteAttempt::Unknown,
            }
        };
        // If a stalled server may still deliver a lost `multi`, this resends it, provided that the
        // resend makes the lost copy fail.
        conditional::write(&client, ResendEffect::of(&ops), |_| self.send(retries, &ops, check_count), on_lost_reply)
            .await
    }

    /// Sends the operations once. The first `check_count` of them change nothing.
    async fn send(&self, retries: &RetryLoop<'_>, ops: &[Op<'_>], check_count: usize) -> Result<WriteAttempt, Error> {
        let is_read_only = ops.len() == check_count;
        let mut multi = self.client.multi().write_kind(WriteKind::AtMostOnce).ops(ops.iter().cloned());
        if let Some(limit) = retries.time_left() {
            multi = multi.timeout(limit);
        }
        let error = match multi.await {
            Ok(_) => return Ok(WriteAttempt::Applied(())),
            Err(error) => error,
        };
        if !error.is_certainly_not_applied() {
            return Ok(if is_read_only { WriteAttempt::Retry } else { WriteAttempt::Unknown });
        }
        if is_read_only && is_refusal(&error) {
            return self.check_by_reading(retries).await;
        }
        let Error::Multi(failure) = error else { return wait_if_transient(retries, error).await };
        let is_new_node = failure.index >= check_count && matches!(ops.get(failure.index), Some(Op::Create(_)));
        match failure.error {
            // The new node's parent is missing, which a retry does not fix.
            ErrorCode::NoNode if is_new_node => Err(Error::Server(ErrorCode::NoNode)),
            ErrorCode::NoNode | ErrorCode::BadVersion | ErrorCode::NodeExists => Ok(WriteAttempt::Conflict),
            code => Err(Error::Server(code)),
        }
    }

    /// Validates a read-only transaction by reading its nodes again, after the server has refused
    /// the `multi`. A read-only server refuses any `multi`, and an ACL may forbid the creates that
    /// check for absence.
    async fn check_by_reading(&self, retries: &RetryLoop<'_>) -> Result<WriteAttempt, Error> {
        let stat = |node: &Node| match node.read {
            Some(State::Present(_, stat)) => Some(stat),
            Some(State::Absent) | None => None,
        };
        let nodes: Vec<_> = self.nodes.iter().map(|(path, node)| (&**path, stat(node))).collect();
        Ok(match retries.retry_step(|| is_unchanged(&self.client, &nodes)).await? {
            Some(true) => WriteAttempt::Applied(()),
            Some(false) => WriteAttempt::Conflict,
            None => WriteAttempt::TimedOut,
        })
    }

    async fn preconditions(&self) -> Result<Preconditions<'_>, Error> {
        let mut must_stay_absent = BTreeSet::new();
        let mut prior_states = Vec::new();
        for (path, node) in &self.nodes {
            match (&node.read, &node.intent) {
                (Some(State::Absent), Intent::Write(_)) => {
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

    /// Returns the highest missing node among `path` and its ancestors. Only that node has a
    /// parent, so only it can be created and deleted to check that `path` is absent.
    ///
    /// Returns `None` if this transaction creates one of these nodes, which is such a check
    /// already.
    async fn highest_missing(&self, path: &str) -> Result<Option<String>, Error> {
        let mut highest = path;
        loop {
            if matches!(self.nodes.get(highest), Some(Node { intent: Intent::Write(_), .. })) {
                return Ok(None);
            }
            let parent = path::parent(highest).ok_or_else(|| Error::NoChroot(self.client.root().clone()))?;
            if self.client.exists(parent).resend().retry_throttled().await?.is_some() {
                return Ok(Some(highest.to_string()));
            }
            highest = parent;
        }
    }

    /// Returns the operations and the number of checks. The checks come first, then writes from the
    /// top down, then deletions from the bottom up.
    fn ops<'a>(&'a self, must_stay_absent: &'a BTreeSet<String>) -> (Vec<Op<'a>>, usize) {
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
        (ops, check_count)
    }

    /// Finds out after a lost reply whether the transaction was applied, by reading its nodes.
    /// Either all were written or none, so one conclusive node is enough.
    async fn check_after_lost_reply(&self, prior_states: &[(&str, PriorState)]) -> Result<Verdict, Error> {
        for (path, before) in prior_states {
            let found = Found::read_after_sync(&self.client, path).await?;
            let parent = match (before, path::parent(path)) {
                (PriorState::Absent(_), Some(parent)) => self.client.exists(parent).resend().retry_throttled().await?,
                (PriorState::Absent(_) | PriorState::Present { .. }, _) => None,
            };
            let written = match self.nodes.get(*path) {
                Some(Node { intent: Intent::Write(data), .. }) => Some(&data[..]),
                _ => None,
            };
            let after = CurrentState::new(found.as_ref(), parent.as_ref());
            // `Shared`: another client may write the same bytes, so finding them proves nothing.
            match evidence::verdict(*before, written, Content::Shared, after) {
                Verdict::Unknown => {}
                verdict => return Ok(verdict),
            }
        }
        Ok(Verdict::Unknown)
    }
}

pub(super) async fn read_state(client: &Client, path: &str) -> Result<State, Error> {
    let found = Found::read(client, path).await?;
    Ok(found.map_or(State::Absent, |found| State::Present(found.data, found.stat)))
}
