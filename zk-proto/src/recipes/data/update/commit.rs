//! Commits a [`Transaction`](super::Transaction) as one `multi`, which fails if any node has
//! changed since it was read.
//!
//! For example, a transaction reads `/a` at version 3 and sets `/b`, which is at version 5. Its
//! `multi` is `check(/a, 3)` and `setData(/b, 5)`.
//!
//! If the reply is lost, the client reads `/b`. That can show that the `multi` was not applied so
//! far, but a stalled server may still deliver it. [`lost_write::write`] can then resend the
//! `multi`: both copies expect version 5, so only one succeeds.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Bytes, BytesMut};

use super::{
    Found,
    frame::Frame,
    puts::{PreparedPuts, Put},
    reread::{is_current, is_unchanged},
    witness::{Witness, Witnessed},
};
use crate::{
    client::{Client, Error, ErrorKind},
    code::{CreateMode, ErrorCode, OpCode},
    path,
    recipes::{
        lost_write::{
            self, ResendEffect, Transmission, Verdict,
            evidence::{self, ChildListState, Content, CurrentState, PriorState},
            retry_loop::{RetryLoop, Timed, WriteAttempt},
        },
        nodes::{open_node::refuse_if_more_open, parents::ensure_parent},
        reporting::{refused_write::explain_refused_write, report::warn_if_denied},
        requests::session::{is_temporary_refusal, wait_for_session},
        tasks::futures::join_all,
    },
    record::{Acl, Stat},
    request::{Create2, Delete, InvalidRequest, Multi, Op, OpResult, Request, SetData, Version},
    wire::Encoder,
};

/// An applied `multi` has its results, if a reply has brought them.
type Attempt = WriteAttempt<Vec<OpResult>>;

pub(super) struct Commit<'a> {
    pub(super) frame: Frame<'a>,
    pub(super) client: Client,
    pub(super) nodes: BTreeMap<String, Node>,
    pub(super) puts: Vec<Put>,
}

impl Commit<'_> {
    /// Makes one attempt to commit.
    pub(super) async fn run(mut self, retries: &RetryLoop<'_>) -> Result<WriteAttempt, Error> {
        self.leave_nodes_to_finisher()?;
        // Read the nodes that were only written, to learn whether they exist and at what version.
        let unread: Vec<String> =
            self.nodes.iter().filter(|(_, node)| node.read.is_none()).map(|(path, _)| path.clone()).collect();
        let client = self.client.clone();
        for path in &unread {
            match retries.retry_step(|| read_state(&client, path)).await? {
                Timed::Done(state) => self.nodes.entry(path.clone()).or_default().read = Some(state),
                Timed::Expired => return Ok(WriteAttempt::TimedOut),
            }
        }
        let Timed::Done(()) = retries.retry_step(|| self.refuse_open_nodes()).await? else {
            return Ok(WriteAttempt::TimedOut);
        };
        // Collect the nodes whose absence the `multi` must check, and the old states to compare
        // with after a lost reply.
        let Timed::Done(Preconditions { must_stay_absent, prior_states }) =
            retries.retry_step(|| self.preconditions()).await?
        else {
            return Ok(WriteAttempt::TimedOut);
        };
        let to_witness = self.nodes_to_witness(&unread);
        self.refuse_if_too_large(&must_stay_absent, &to_witness)?;
        let witnesses = match retries.retry_step(|| self.create_witnesses(&to_witness)).await? {
            Timed::Done(Some(witnesses)) => witnesses,
            Timed::Done(None) => return Ok(WriteAttempt::Conflict),
            Timed::Expired => return Ok(WriteAttempt::TimedOut),
        };
        let plan = self.plan(&must_stay_absent, &witnesses);
        if plan.ops.is_empty() && self.frame.is_empty() && self.puts.is_empty() {
            return Ok(WriteAttempt::Applied(()));
        }
        let send = |transmission| self.send(retries, &plan, None, transmission);
        let check = || async {
            match retries.retry_step(|| self.check_after_lost_reply(&prior_states)).await {
                Ok(Timed::Done(verdict)) => verdict.into_attempt(Vec::new()),
                // A check that times out or fails says nothing about the write.
                Ok(Timed::Expired) | Err(_) => WriteAttempt::Unknown,
            }
        };
        // If the `multi` raises no version, a late copy could succeed even after a resend.
        // `ResendEffect` tells `write` not to resend while such a copy can arrive.
        // But no copy can succeed once a witness is deleted.
        let resend_effect = if witnesses.is_empty() { ResendEffect::of(&plan.ops) } else { ResendEffect::Permanent };
        let attempt = if !self.puts.is_empty() {
            Box::pin(self.send_with_puts(retries, &plan)).await?
        } else if self.frame.finisher.is_some() {
            self.ask_finisher_if_unknown(send(Transmission::First).await?).await?
        } else {
            lost_write::write(&client, resend_effect, send, check).await?
        };
        Ok(match attempt {
            WriteAttempt::Applied(results) => {
                let has_set_other_node = self.has_set_other_node(&plan, &results, &unread);
                witnesses.into_iter().for_each(Witness::forget);
                if has_set_other_node { WriteAttempt::Unknown } else { WriteAttempt::Applied(()) }
            }
            WriteAttempt::Conflict => WriteAttempt::Conflict,
            WriteAttempt::NotApplied => WriteAttempt::NotApplied,
            WriteAttempt::TimedOut => WriteAttempt::TimedOut,
            WriteAttempt::Unknown => WriteAttempt::Unknown,
        })
    }

    async fn ask_finisher_if_unknown(&self, attempt: Attempt) -> Result<Attempt, Error> {
        Ok(match (attempt, self.frame.finisher) {
            (WriteAttempt::Unknown, Some(finisher)) if finisher.resolve_lost_reply().await? => {
                WriteAttempt::Applied(Vec::new())
            }
            (WriteAttempt::Unknown, Some(_)) => WriteAttempt::NotApplied,
            (attempt, _) => attempt,
        })
    }

    /// Sends the plan together with the puts, and finds out the result after a lost reply.
    async fn send_with_puts(&self, retries: &RetryLoop<'_>, plan: &Plan<'_>) -> Result<Attempt, Error> {
        let session = match self.frame.session(Transmission::First) {
            Some(session) => Some(session),
            None => retries.within_deadline(wait_for_session(&self.client)).await?,
        };
        let Some(session) = session else { return Ok(WriteAttempt::TimedOut) };
        let puts = PreparedPuts::new(&self.client, session, &self.puts, self.frame.finisher.is_none());
        let sent = self.send(retries, plan, Some(&puts), Transmission::First).await;
        match sent {
            Ok(WriteAttempt::Applied(ref results)) => {
                puts.check_numbers(&results[plan.ops.len().min(results.len())..])?
            }
            Ok(WriteAttempt::Unknown) if self.frame.finisher.is_some() => {
                return self.ask_finisher_if_unknown(WriteAttempt::Unknown).await;
            }
            Ok(WriteAttempt::Unknown) => {
                // A check that times out or fails says nothing about the write.
                let verdict = retries.within_deadline(puts.resolve_lost_reply()).await.ok().flatten();
                return Ok(verdict.map_or(WriteAttempt::Unknown, |verdict| verdict.into_attempt(Vec::new())));
            }
            Ok(_) | Err(_) => puts.forget(),
        }
        sent
    }

    /// Returns whether the nodes are still as the function has read them. Writes nothing.
    pub(super) async fn are_reads_current(&self, retries: &RetryLoop<'_>) -> Result<bool, Error> {
        let reads = self.reads();
        if reads.is_empty() {
            return Ok(true);
        }
        retries.retry_step(|| is_current(&self.client, reads.clone())).await?.or_gave_up()
    }

    /// Returns the nodes that were read, with `None` for a missing one.
    fn reads(&self) -> Vec<(&str, Option<Stat>)> {
        self.nodes.iter().filter_map(|(path, node)| Some((&**path, node.read.as_ref()?.stat()))).collect()
    }

    /// Forgets the reads of nodes that the finisher deletes. It does so first, so any further
    /// operation on them would look like a conflict, for ever.
    fn leave_nodes_to_finisher(&mut self) -> Result<(), Error> {
        let Some(finisher) = self.frame.finisher else { return Ok(()) };
        self.nodes.retain(|path, node| !(finisher.deletes(path) && matches!(node.intent, Intent::ReadOnly)));
        if self.nodes.keys().any(|path| finisher.deletes(path)) {
            return Err(ErrorKind::Invalid(Box::new(InvalidRequest::ChangesAckedItem)).into());
        }
        Ok(())
    }

    /// Fails if a write would set the data of a node that is more open than the write's ACL.
    async fn refuse_open_nodes(&self) -> Result<(), Error> {
        let checks = self.nodes.iter().filter_map(|(path, node)| match (&node.read, &node.intent, &node.acl) {
            (Some(ReadState::Present(..)), Intent::Write(_), Some(acl)) => {
                Some(refuse_if_more_open(&self.client, path, Some(acl)))
            }
            _ => None,
        });
        join_all(checks.collect::<Vec<_>>()).await.into_iter().collect()
    }

    /// Returns whether the `multi` has set a node that replaced one that the function has read. The
    /// server allows that if the versions are equal. `unread` is as for `nodes_to_witness`.
    fn has_set_other_node(&self, plan: &Plan<'_>, results: &[OpResult], unread: &[String]) -> bool {
        plan.ops.iter().zip(results).any(|(op, result)| {
            let (OpResult::DataSet(written), Some((path, node))) = (result, self.nodes.get_key_value(op.path())) else {
                return false;
            };
            let is_other_node = matches!(node.read, Some(ReadState::Present(_, read)) if read.czxid != written.czxid);
            is_other_node && unread.binary_search(path).is_err()
        })
    }

    /// `unread` is sorted, and lists the nodes that the function has changed without reading them.
    fn nodes_to_witness(&self, unread: &[String]) -> Vec<(&String, &Stat)> {
        let deletes = self.nodes.iter().filter_map(|(path, node)| match (&node.read, &node.intent) {
            (Some(ReadState::Present(_, stat)), Intent::Delete) => Some((path, stat)),
            _ => None,
        });
        // An unread node needs a witness only to remove those of other clients.
        deletes.filter(|(path, stat)| unread.binary_search(path).is_err() || stat.num_children > 0).collect()
    }

    /// Fails if the session would refuse the `multi`, before its witnesses cost many writes.
    /// Leaves out the frame, which only a send may build.
    fn refuse_if_too_large(
        &self,
        must_stay_absent: &BTreeSet<String>,
        to_witness: &[(&String, &Stat)],
    ) -> Result<(), Error> {
        /// The request's xid and opcode.
        const HEADER_BYTES: usize = 8;
        if to_witness.is_empty() {
            return Ok(());
        }
        let mut ops = self.plan(must_stay_absent, &[]).ops;
        ops.extend(Witness::predict_ops(&self.client, to_witness));
        let mut encoded = BytesMut::new();
        let default_acl = self.client.default_acl();
        let mut encoder =
            Encoder::new(&mut encoded).with_root(self.client.root()).with_default_acl(default_acl.as_deref());
        Multi { ops }.encode(&mut encoder);
        let bytes = HEADER_BYTES + encoded.len();
        let (limit, _) = self.client.write_sizes();
        if bytes <= limit {
            return Ok(());
        }
        Err(Error::from(ErrorKind::TooLarge { bytes, limit }).with_message(format!(
            "not applied: with the pins of its deletes, the transaction has {bytes} bytes, above the limit of \
             {limit}; split it, or use `BulkWrites` or `delete_recursive` if it need not be atomic"
        )))
    }

    /// Returns `None` if a node has changed.
    async fn create_witnesses(&self, nodes: &[(&String, &Stat)]) -> Result<Option<Vec<Witness>>, Error> {
        /// Between batches, a changed node ends the attempt, and unused room is free again.
        const BATCH: usize = 64;
        let mut witnesses = Vec::new();
        for batch in nodes.chunks(BATCH) {
            let creates: Vec<_> =
                batch.iter().map(|(path, stat)| Witness::create(&self.client, path, stat, None)).collect();
            for witnessed in join_all(creates).await {
                match witnessed? {
                    Witnessed::Yes(witness) => witnesses.push(witness),
                    Witnessed::Changed => return Ok(None),
                    Witnessed::No => {}
                }
            }
        }
        Ok(Some(witnesses))
    }

    async fn preconditions(&self) -> Result<Preconditions<'_>, Error> {
        let mut must_stay_absent = BTreeSet::new();
        let mut prior_states = Vec::new();
        for (path, node) in &self.nodes {
            match (&node.read, &node.intent) {
                (Some(ReadState::Absent), Intent::Write(_)) => {
                    // A create changes the parent's child list, so an unchanged list proves that it
                    // was not applied. A missing parent has no list to record.
                    let parent = path::parent(path).unwrap_or("/");
                    let mut parent_stat = self.client.exists(parent).retry_throttled().await?;
                    if let (None, Some(mode)) = (parent_stat, node.ancestor_mode) {
                        ensure_parent(&self.client, parent, node.acl.as_deref(), mode).await?;
                        parent_stat = self.client.exists(parent).retry_throttled().await?;
                    }
                    if let Some(stat) = parent_stat {
                        prior_states.push((&**path, PriorState::Absent(ChildListState::of(&stat))));
                    }
                }
                (Some(ReadState::Absent), Intent::ReadOnly | Intent::Delete) => {
                    if let Some(highest) = self.highest_missing(path).await? {
                        must_stay_absent.insert(highest);
                    }
                }
                (Some(ReadState::Present(_, stat)), Intent::Write(_) | Intent::Delete) => {
                    prior_states.push((path, PriorState::present(stat)));
                }
                (Some(ReadState::Present(..)), Intent::ReadOnly) | (None, _) => {}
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
            let parent = path::parent(highest).ok_or_else(|| ErrorKind::NoChroot(self.client.root().clone()))?;
            if self.client.exists(parent).retry_throttled().await?.is_some() {
                return Ok(Some(highest.to_string()));
            }
            highest = parent;
        }
    }

    /// Turns the nodes that a transaction has read and written into the operations of one `multi`.
    ///
    /// | node | only read | to write | to delete |
    /// |---|---|---|---|
    /// | present | `check` | `setData` | `delete` |
    /// | absent | absence check | `create` | absence check |
    ///
    /// ZooKeeper has no absence check, so the `multi` creates the node and deletes it again.
    ///
    /// Checks come first, then writes from the top down, then deletions from the bottom up.
    fn plan<'a>(&'a self, must_stay_absent: &'a BTreeSet<String>, witnesses: &'a [Witness]) -> Plan<'a> {
        // `nodes` is sorted by path, so parents come first. `node.read` is the state that the
        // transaction has read, and is `Some` for every node by now.
        let mut ops = Vec::new();
        for path in must_stay_absent {
            ops.push(Op::Create(Create2::new(path, b"")));
            ops.push(Op::Delete(Delete { path, version: Version::Any }));
        }
        for (path, node) in &self.nodes {
            if let (Some(ReadState::Present(_, stat)), Intent::ReadOnly) = (&node.read, &node.intent) {
                ops.push(Op::Check { path, version: Version::Exactly(stat.version) });
            }
        }
        ops.extend(witnesses.iter().flat_map(Witness::ops));
        let check_count = ops.len();
        for (path, node) in &self.nodes {
            let (Some(state), Intent::Write(data)) = (&node.read, &node.intent) else { continue };
            ops.push(match state {
                ReadState::Present(_, stat) => {
                    Op::SetData(SetData { path, data: data.into(), version: Version::Exactly(stat.version) })
                }
                ReadState::Absent => {
                    Op::Create(Create2 { acl: node.acl.as_deref(), ..Create2::new(path.as_str(), data) })
                }
            });
        }
        for (path, node) in self.nodes.iter().rev() {
            if let (Some(ReadState::Present(_, stat)), Intent::Delete) = (&node.read, &node.intent) {
                ops.push(Op::Delete(Delete { path, version: Version::Exactly(stat.version) }));
            }
        }
        Plan { ops, check_count }
    }

    /// Sends the frame, the plan and the puts. An applied attempt has the results of the last two.
    async fn send(
        &self,
        retries: &RetryLoop<'_>,
        plan: &Plan<'_>,
        puts: Option<&PreparedPuts<'_>>,
        transmission: Transmission,
    ) -> Result<Attempt, Error> {
        let frame = self.frame.ops(&self.client).await?;
        let frame_len = frame.len();
        // The session limits the `AtMostOnce` writes in flight, because a disconnect can leave all
        // their results unknown.
        let mut multi = self.client.multi().at_most_once().ops(frame).ops(plan.ops.iter().cloned());
        multi = multi.ops(puts.map(PreparedPuts::ops).unwrap_or_default());
        if let Some(session) = self.frame.session(transmission).or(puts.and_then(PreparedPuts::session)) {
            multi = multi.in_session(session);
        }
        if let Some(limit) = retries.time_left() {
            multi = multi.timeout(limit);
        }
        // Reads cannot take the place of a fence.
        let is_read_only = plan.is_read_only() && puts.is_none();
        let may_reread = is_read_only && self.frame.is_empty();
        if may_reread {
            multi = multi.expect_acl_error();
        }
        let error = match multi.await {
            Ok(results) => return Ok(WriteAttempt::Applied(results.into_iter().skip(frame_len).collect())),
            Err(error) => error,
        };
        if !error.is_certainly_not_applied() {
            // No usable reply has arrived. A `multi` that changes nothing can simply be run again.
            let changes_nothing = is_read_only && self.frame.finisher.is_none();
            return Ok(if changes_nothing { WriteAttempt::NotApplied } else { WriteAttempt::Unknown });
        }
        if may_reread && is_temporary_refusal(&error) {
            return self.check_by_reading(retries).await;
        }
        let (index, code) = match error.kind() {
            ErrorKind::Multi(failure) if failure.index >= frame_len => (failure.index - frame_len, failure.error),
            _ => return self.frame.handle_failure(retries, transmission, error).await,
        };
        if let Some((puts, index)) = puts.zip(index.checked_sub(plan.ops.len())) {
            if code != ErrorCode::NoNode {
                return Err(error.into_single());
            }
            return Ok(match retries.retry_step(|| puts.create_parent(index)).await? {
                Timed::Done(()) => WriteAttempt::NotApplied,
                Timed::Expired => WriteAttempt::TimedOut,
            });
        }
        // The request has not logged an `InvalidAcl`, which ends the call.
        if let Some(op) = plan.ops.get(index).filter(|_| may_reread) {
            warn_if_denied(&self.client, OpCode::Create, op.path(), &ErrorKind::Server(code).into());
        }
        match code {
            // A node that the caller writes has no parent, which a retry does not fix.
            ErrorCode::NoNode if plan.is_callers_create(index) && !self.creates_ancestors(&plan.ops[index]) => {
                Err(error.into_single())
            }
            ErrorCode::NoNode | ErrorCode::BadVersion | ErrorCode::NodeExists => Ok(WriteAttempt::Conflict),
            _ => match plan.ops.get(index) {
                Some(Op::Delete(Delete { path, .. })) if code == ErrorCode::NotEmpty && !plan.writes_child_of(path) => {
                    // The new child may be another client's witness.
                    if self.had_no_child(plan, path) {
                        return Ok(WriteAttempt::Conflict);
                    }
                    Witness::remove_for_retry(&self.client, path, error.into_single(), retries).await
                }
                Some(Op::SetData(write)) => {
                    Err(explain_refused_write(&self.client, write.path, error.into_single(), retries.time_left()).await)
                }
                _ => Err(error.into_single()),
            },
        }
    }

    /// Returns whether the next attempt would create a parent that the server has just deleted.
    fn creates_ancestors(&self, op: &Op<'_>) -> bool {
        self.nodes.get(op.path()).is_some_and(|node| node.ancestor_mode.is_some())
    }

    /// Returns whether the node had no children but the witnesses that `plan` deletes.
    fn had_no_child(&self, plan: &Plan<'_>, path: &str) -> bool {
        let is_own_witness = |op: &Op<'_>| path::parent(op.path()) == Some(path) && Witness::is_at(op.path());
        let read = self.nodes.get(path).and_then(|node| node.read.as_ref());
        let was_empty = matches!(read, Some(ReadState::Present(_, stat)) if stat.num_children == 0);
        was_empty || plan.ops[..plan.check_count].iter().any(is_own_witness)
    }

    /// Validates a read-only transaction by reading its nodes again, after the server has refused
    /// the `multi`. A read-only server refuses any `multi`. An ACL can also forbid it, because the
    /// `multi` checks that a node is absent by creating and deleting it.
    async fn check_by_reading(&self, retries: &RetryLoop<'_>) -> Result<Attempt, Error> {
        let nodes = self.reads();
        Ok(match retries.retry_step(|| is_unchanged(&self.client, &nodes)).await? {
            Timed::Done(true) => WriteAttempt::Applied(Vec::new()),
            Timed::Done(false) => WriteAttempt::Conflict,
            Timed::Expired => WriteAttempt::TimedOut,
        })
    }

    /// Looks for proof that a transaction whose reply was lost has not been applied. Either all
    /// nodes were written or none, so one node that lacks the write is enough.
    ///
    /// Never returns `Applied`: another client may have written the same data (`Content::Shared`).
    async fn check_after_lost_reply(&self, prior_states: &[(&str, PriorState)]) -> Result<Verdict, Error> {
        for (path, before) in prior_states {
            let found = Found::read_after_sync(&self.client, path).await?;
            // A node that is still missing may have been created and deleted again. An unchanged
            // child list of its parent rules that out.
            let parent = match (before, path::parent(path)) {
                (PriorState::Absent(_), Some(parent)) => self.client.exists(parent).retry_throttled().await?,
                (PriorState::Absent(_), None) | (PriorState::Present { .. }, _) => None,
            };
            let written = match self.nodes.get(*path) {
                Some(Node { intent: Intent::Write(data), .. }) => Some(&data[..]),
                _ => None,
            };
            let after = CurrentState::new(found.as_ref(), parent.as_ref());
            match evidence::verdict(*before, written, Content::Shared, after) {
                Verdict::Unknown => {}
                verdict => return Ok(verdict),
            }
        }
        Ok(Verdict::Unknown)
    }
}

pub(super) async fn read_state(client: &Client, path: &str) -> Result<ReadState, Error> {
    let found = Found::read(client, path).await?;
    Ok(found.map_or(ReadState::Absent, |found| ReadState::Present(found.data, found.stat)))
}

#[derive(Debug, Default)]
pub(super) struct Node {
    /// The node as it was when it was first read. `None` if it has not been read.
    pub(super) read: Option<ReadState>,
    pub(super) intent: Intent,
    /// The ACL if the node is created. An existing node must not be more open. `None` means the
    /// client's default.
    pub(super) acl: Option<Vec<Acl>>,
    /// Set if the commit first creates the missing ancestors, for a handle's `set_in`.
    pub(super) ancestor_mode: Option<CreateMode>,
}

#[derive(Debug, Default)]
pub(super) enum Intent {
    #[default]
    ReadOnly,
    Write(Bytes),
    Delete,
}

#[derive(Clone, Debug)]
pub(super) enum ReadState {
    Absent,
    Present(Bytes, Stat),
}

impl ReadState {
    fn stat(&self) -> Option<Stat> {
        match self {
            Self::Present(_, stat) => Some(*stat),
            Self::Absent => None,
        }
    }

    pub(super) fn data(&self) -> Option<Bytes> {
        match self {
            Self::Present(data, _) => Some(data.clone()),
            Self::Absent => None,
        }
    }
}

/// What a commit looks up before it makes its [`Plan`].
struct Preconditions<'a> {
    /// The nodes that get an absence check.
    must_stay_absent: BTreeSet<String>,
    /// The old states of the nodes to be changed. After a lost reply, they are compared with the
    /// current ones: a single node without its write proves that the `multi` has not been applied.
    prior_states: Vec<(&'a str, PriorState)>,
}

struct Plan<'a> {
    ops: Vec<Op<'a>>,
    /// `ops[..check_count]` are the checks. An absence check counts as two operations.
    check_count: usize,
}

impl Plan<'_> {
    fn is_read_only(&self) -> bool {
        self.ops.len() == self.check_count
    }

    /// Returns whether the caller creates or sets a child of `path`, which then cannot be deleted.
    fn writes_child_of(&self, path: &str) -> bool {
        let is_child_write = |op: &Op<'_>| !matches!(op, Op::Delete(_)) && path::parent(op.path()) == Some(path);
        self.ops[self.check_count..].iter().any(is_child_write)
    }

    /// Returns whether operation `index` is a create that does not belong to an absence check.
    fn is_callers_create(&self, index: usize) -> bool {
        index >= self.check_count && matches!(self.ops.get(index), Some(Op::Create(_)))
    }
}
