//! The requests with which a [`KeptNode`](super::KeptNode) creates and repairs its node, and cleans
//! up after lost creates.
//!
//! One step of the task can send several requests. For example, the `write` step sends a `setData`,
//! and checks the node with an `exists` that sets a watch. This takes one round trip, and the check
//! sees the effect of the write.
//!
//! A write to the node fires the previous watch, so each write needs a new check (CURATOR-258).
//!
//! A node with a TTL has a child named `touch`, as in Curator. Writes to that child keep the node
//! alive without firing the node's watches.

use core::future::Future;
use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use super::{KeptMode, KeptSpec, OnMissingParent, TOUCH};
use crate::recipes::reporting::refused_write::explain_refused_write;
use crate::{
    SessionId, Zxid,
    client::{Background, Client, Error, ErrorKind, for_recipes::NodeReservation},
    code::{CreateMode, ErrorCode},
    path,
    recipes::{
        lost_write::{
            LateWriteTracker, WriteError,
            search::{find_own_ephemeral, find_own_ephemeral_with_stat},
            write_or_find,
        },
        nodes::{
            cleanup::{Removable, child},
            node_to_delete::NodeToDelete,
            open_node::refuse_if_more_open,
            orphans::record_released_node,
            parents::{ensure_parent, with_parents},
            sequence_number::Number,
            unused_container::UnusedContainer,
        },
        reporting::report::warn_of_high_number,
        requests::{recheck::CheckedWatcher, session::retry_throttled},
        tasks::{futures::join, registry::Registry},
    },
    record::{Acl, Stat},
    request::{Create2, OpResult, Request, Version},
};

/// How many lost creates are remembered. Few are needed, as each one means a disconnect.
const MAX_REMEMBERED: usize = 4;

#[derive(Clone, Debug)]
pub(super) struct StepContext {
    pub(super) client: Background,
    pub(super) spec: Arc<KeptSpec>,
    pub(super) session: SessionId,
    /// The node's path, or its prefix while a sequential node has no number yet.
    pub(super) path: Arc<str>,
}

impl StepContext {
    pub(super) async fn check(self) -> Outcome {
        Outcome { effect: Effect::Nothing, check: Some(self.exists_with_watch().await) }
    }

    async fn exists_with_watch(&self) -> CheckResult {
        let (stat, watcher) = self.client.exists(&self.path).watch().in_session(self.session).await?;
        Ok((stat, CheckedWatcher::of_data(&self.client, &self.path, stat, watcher)))
    }

    /// Creates the node, and missing parents.
    pub(super) async fn create(self, desired: DesiredData) -> Outcome {
        let (created, check) = join(self.send_create(&desired), self.exists_with_watch()).await;
        let is_parent_missing = matches!(&created, Err(error) if error.code() == Some(ErrorCode::NoNode));
        if !is_parent_missing || self.spec.on_missing_parent == OnMissingParent::Fail {
            return write_outcome(created, check, &desired, StepKind::Create);
        }
        let parent_guard = self.parent_guard();
        if let Err(error) = self.ensure_parent(&parent_guard).await {
            return Outcome { effect: Effect::Failed { error, step: StepKind::Create }, check: Some(check) };
        }
        let (created, check) = join(self.send_create(&desired), self.exists_with_watch()).await;
        if created.is_ok() {
            parent_guard.mark_used();
        }
        write_outcome(created, check, &desired, StepKind::Create)
    }

    fn parent(&self) -> &str {
        path::parent(&self.path).unwrap_or("/")
    }

    /// Returns a guard that cleans up a container parent which this step creates but leaves empty.
    /// By default, servers before 3.10 keep a container that never had a child.
    fn parent_guard(&self) -> UnusedContainer<'_> {
        UnusedContainer::new(&self.client, self.parent())
    }

    async fn ensure_parent(&self, parent_guard: &UnusedContainer<'_>) -> Result<(), Error> {
        if self.spec.parent_mode == CreateMode::Container {
            // Arms the guard, until `mark_used` disarms it.
            parent_guard.mark_missing();
        }
        ensure_parent(&self.client, self.parent(), self.spec.acl.as_deref(), self.spec.parent_mode).await
    }

    /// Creates the node, with its `touch` child if it has a TTL. Returns the node's `czxid`, if the
    /// reply contains it.
    async fn send_create(&self, desired: &DesiredData) -> Result<Option<Zxid>, Error> {
        if let KeptMode::Ttl(_) = self.spec.mode {
            // A stalled server may apply this create after the program has removed the node. The
            // new nodes then expire by their TTL, so they need no cleanup through `track_create`.
            let touch = child(&self.path, TOUCH);
            let multi = self.client.multi().create_with(self.create_request(&self.path, &desired.data));
            let results = multi.create_with(self.create_request(&touch, b"")).in_session(self.session).await?;
            return Ok(results.first().and_then(creation_zxid));
        }
        let create = self.client.create(&self.path, &desired.data[..]).mode(self.create_mode());
        let acl = self.acl();
        let create = create.optional_acl(acl.as_deref());
        // If the reply is lost, `track_create` remembers that the node may still appear.
        let (_, stat) = self.track_create(&desired.data, create.in_session(self.session)).await?;
        Ok(Some(stat.czxid))
    }

    fn create_request<'a>(&'a self, path: &'a str, data: &'a [u8]) -> Create2<'a> {
        let mut node = Create2::new(path, data);
        node.acl = self.spec.acl.as_deref();
        node.mode = self.create_mode();
        if let KeptMode::Ttl(ttl) = self.spec.mode {
            node.ttl = Some(ttl);
        }
        node
    }

    /// Returns the ACL for a create at the node's full path. The client chose a sequential node's
    /// default ACL by the path without the number, so this does the same.
    fn acl(&self) -> Option<Arc<[Acl]>> {
        if self.spec.acl.is_some() || self.spec.mode != KeptMode::EphemeralSequential {
            return self.spec.acl.clone();
        }
        let prefix = self.client.root().to_server_sequential(&self.spec.path);
        self.client.default_acl()?.for_node(&prefix).map(Arc::from)
    }

    fn create_mode(&self) -> CreateMode {
        match self.spec.mode {
            // A sequential node gets here only to be recreated, with its number already in `path`.
            KeptMode::Ephemeral | KeptMode::EphemeralSequential => CreateMode::Ephemeral,
            KeptMode::Persistent => CreateMode::Persistent,
            KeptMode::Ttl(_) => CreateMode::PersistentWithTtl,
        }
    }

    /// Replaces the node by one of this session, in one transaction.
    pub(super) async fn take_over(self, current: Stat, desired: DesiredData) -> Outcome {
        let replace = async {
            let multi = self.client.multi().delete(&self.path, expected_version(&current));
            let touch = child(&self.path, TOUCH);
            let acl = self.acl();
            let mut node = self.create_request(&self.path, &desired.data);
            node.acl = acl.as_deref();
            let mut multi = multi.create_with(node);
            if let KeptMode::Ttl(_) = self.spec.mode {
                multi = multi.create_with(self.create_request(&touch, b""));
            }
            let results = multi.in_session(self.session).await?;
            // Result 0 belongs to the delete, and result 1 to the create.
            Ok(results.get(1).and_then(creation_zxid))
        };
        let (replaced, check) = join(replace, self.exists_with_watch()).await;
        write_outcome(replaced, check, &desired, StepKind::TakeOver)
    }

    /// Writes to the node, if it has not changed since the last check.
    pub(super) async fn write(self, current: Stat, desired: DesiredData) -> Outcome {
        // An ephemeral node is this session's own. Any client may have created another kind.
        let acl = self.spec.acl.as_deref().filter(|_| !self.spec.mode.is_ephemeral());
        if let Err(error) = refuse_if_more_open(&self.client, &self.path, acl).await {
            return Outcome { effect: Effect::Failed { error, step: StepKind::Write }, check: None };
        }
        let write = async {
            let write = self.client.set_data(&self.path, &desired.data).expecting(expected_version(&current));
            match write.in_session(self.session).owed().await {
                Ok(stat) => Ok(Some(stat.mzxid)),
                Err(error) => Err(explain_refused_write(&self.client, &self.path, error, None).await),
            }
        };
        let (written, check) = join(write, self.exists_with_watch()).await;
        write_outcome(written, check, &desired, StepKind::Write)
    }

    /// Reads the node's data. The watch of the last check is still set.
    pub(super) async fn read(self) -> Outcome {
        let effect = match self.client.get_data(&self.path).copied().in_session(self.session).await {
            Ok((data, stat)) => Effect::Read { data, stat },
            Err(error) => Effect::Failed { error, step: StepKind::Read },
        };
        Outcome { effect, check: None }
    }

    /// Creates a sequential node. There is no check yet, because only the reply reveals the path.
    pub(super) async fn create_sequential(self, desired: DesiredData) -> Outcome {
        let effect = match self.send_sequential_create(&desired).await {
            Ok((path, stat)) => Effect::SequentialCreated { path, stat, generation: Some(desired.generation) },
            Err(WriteError::Failed(error)) => Effect::Failed { error, step: StepKind::Create },
            // The reply was lost, and the search for the node has failed.
            Err(WriteError::InDoubt(error)) => Effect::Failed { error, step: StepKind::FindSequential },
        };
        Outcome { effect, check: None }
    }

    /// As `create_sequential`, but first looks for the node that a lost create may have left.
    pub(super) async fn find_or_create_sequential(self, desired: DesiredData) -> Outcome {
        let effect = match retry_throttled(&self.client, || self.find_sequential()).await {
            Ok(Some((path, stat))) => Effect::SequentialCreated { path, stat, generation: None },
            Ok(None) => return self.create_sequential(desired).await,
            Err(error) => Effect::Failed { error, step: StepKind::FindSequential },
        };
        Outcome { effect, check: None }
    }

    async fn send_sequential_create(&self, desired: &DesiredData) -> Result<(String, Stat), WriteError> {
        let acl = self.spec.acl.as_deref();
        let parent_guard = self.parent_guard();
        let create_parent = || self.ensure_parent(&parent_guard);
        let create_node = || {
            let create = self.client.create(&self.path, &desired.data).mode(CreateMode::EphemeralSequential);
            self.track_create(&desired.data, create.optional_acl(acl).in_session(self.session))
        };
        let attempt = || async {
            let reply = match self.spec.on_missing_parent {
                OnMissingParent::Create => with_parents(create_parent, create_node).await,
                OnMissingParent::Fail => create_node().await,
            };
            // `Some` means that the reply identifies the node, so no search is needed.
            reply.map(Some)
        };
        // After a lost reply, `write_or_find` searches for the node before it sends another create.
        let created = write_or_find(&self.client, attempt, || self.find_sequential()).await;
        if let Ok((path, _)) = &created {
            warn_of_high_number(&self.client, path);
            parent_guard.mark_used();
            // A stalled server may still apply a lost create, which would add a duplicate node.
            // Delete such nodes in the background, except the one at `path`.
            self.sweep_late_creates(Naming::Sequential { kept_path: Some(path.clone()) });
        }
        created
    }

    /// Looks for a sequential node of this session after the reply with its number was lost.
    pub(super) async fn find_sequential(&self) -> Result<Option<(String, Stat)>, Error> {
        let parent = self.parent();
        let prefix = path::name(&self.path);
        let is_number = |rest: &str| Number::parse(rest).is_some();
        find_own_ephemeral_with_stat(&self.client, self.session, parent, prefix, is_number).await
    }

    /// Writes to the `touch` child, or recreates it if it is missing. If another client recreates
    /// it first, that renews the TTL too.
    pub(super) async fn renew_ttl(self) -> Outcome {
        let touch = child(&self.path, TOUCH);
        // If the node exists, no create has checked the TTL. One of zero would be renewed in a
        // loop.
        if let Err(invalid) = self.create_request(&touch, b"").validate() {
            let error = ErrorKind::Invalid(Box::new(invalid)).into();
            return Outcome { effect: Effect::Failed { error, step: StepKind::RenewTtl }, check: None };
        }
        let touched = match self.client.set_data(&touch, b"").in_session(self.session).await {
            Err(error) if error.is_server_code(ErrorCode::NoNode) => {
                // Only TTL nodes are touched. The `else` merely avoids a panic.
                let KeptMode::Ttl(ttl) = self.spec.mode else { return self.check().await };
                let create = self.client.create(&touch, b"").ttl(ttl).optional_acl(self.spec.acl.as_deref());
                create.in_session(self.session).await.map(|_| ())
            }
            touched => touched.map(|_| ()),
        };
        let effect = match touched {
            Ok(()) => Effect::Touched,
            Err(error) if error.is_server_code(ErrorCode::NodeExists) => Effect::Touched,
            Err(error) => Effect::Failed { error, step: StepKind::RenewTtl },
        };
        Outcome { effect, check: None }
    }
}

/// Cleaning up after creates that [land late](crate::recipes::lost_write).
///
/// A stalled server can still apply a lost create after the client has moved on. The resulting
/// ephemeral node is unwanted in two cases:
///
/// * The kept node is sequential. A resend has created `worker-0000000007`, and the late create
///   adds the duplicate `worker-0000000008`.
/// * The program has removed the kept node, and the late create brings it back.
///
/// So the client remembers each create that got no reply, and looks for its node for as long as it
/// can land. The name alone does not identify that node, since the program may have created a node
/// with the same name on purpose. [`LateNode::remove_if_late`] has the exact conditions.
impl StepContext {
    /// Awaits `create`, whose data is `data`, and remembers it if its outcome stays unknown.
    async fn track_create<T>(
        &self,
        data: &Bytes,
        create: impl IntoFuture<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        // Record the create before sending it. `sweep_late_creates` needs the tracker later, even
        // if this future is dropped.
        let tracker = LateWriteTracker::begin(&self.client);
        self.spec.lost_creates.lock().push(LostCreate { tracker, data: data.clone() });
        let result = create.await;

        let is_outcome_known = match &result {
            Ok(_) => true,
            Err(error) => error.is_certainly_not_applied(),
        };
        let mut lost = self.spec.lost_creates.lock();
        if is_outcome_known {
            // A kept node runs one step at a time, so the last entry is this create.
            lost.pop();
        }
        let excess = lost.len().saturating_sub(MAX_REMEMBERED);
        lost.drain(..excess);
        result
    }

    /// Starts a [sweep](LateWriteTracker::remove_if_created_late) for each lost create, which
    /// deletes its node if it appears.
    pub(super) fn sweep_late_creates(&self, naming: Naming) {
        let lost = match naming {
            // This sweep spares `kept_path`, so keep the list for another sweep after that node is
            // removed. A late create can get the same path, because sequence numbers restart if
            // the parent is recreated.
            Naming::Sequential { kept_path: Some(_) } => self.spec.lost_creates.lock().clone(),
            Naming::Sequential { kept_path: None } | Naming::Fixed => {
                std::mem::take(&mut *self.spec.lost_creates.lock())
            }
        };
        for LostCreate { tracker, data } in lost {
            let node = LateNode { path: self.path.clone(), naming: naming.clone(), data };
            tracker.remove_if_created_late(&self.client, self.session, &node);
        }
    }
}

/// A step that is under way.
pub(super) type StepFuture = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// The node's `Stat`, or `None` when it is missing, and a watch on it.
pub(super) type CheckResult = Result<(Option<Stat>, CheckedWatcher), Error>;

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) effect: Effect,
    /// The result of the check, or `None` if the step had no check.
    pub(super) check: Option<CheckResult>,
}

/// What a step did, besides the check.
#[derive(Debug)]
pub(super) enum Effect {
    Nothing,
    /// The step has written the [`DesiredData`] of this `generation`. `mzxid` is the zxid of the
    /// write, if the server has returned it.
    Wrote {
        generation: u64,
        mzxid: Option<Zxid>,
    },
    /// A sequential node now exists at `path`. `generation` is `None` if the node was found after a
    /// lost reply, so that its data is not known.
    SequentialCreated {
        path: String,
        stat: Stat,
        generation: Option<u64>,
    },
    Read {
        data: Bytes,
        stat: Stat,
    },
    /// The step has renewed the TTL.
    Touched,
    Failed {
        error: Error,
        step: StepKind,
    },
}

impl Effect {
    pub(super) fn may_have_written(&self) -> bool {
        match self {
            Self::Nothing | Self::Read { .. } => false,
            Self::Wrote { .. } | Self::SequentialCreated { .. } | Self::Touched => true,
            // `FindSequential` follows a lost create, which may have been applied.
            Self::Failed { error, step } => *step == StepKind::FindSequential || !error.is_certainly_not_applied(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepKind {
    Create,
    /// To find a sequential node after the reply to its create was lost. The node may exist.
    FindSequential,
    TakeOver,
    Write,
    Read,
    /// To read the node's `Stat`, and watch it.
    Check,
    RenewTtl,
}

#[derive(Clone, Debug)]
pub(super) struct DesiredData {
    pub(super) data: Bytes,
    pub(super) generation: u64,
}

/// Returns the version for a write that must fail if the node has changed since `stat`.
pub(super) fn expected_version(stat: &Stat) -> Version {
    // Before ZOOKEEPER-4743 a version could become -1. That means "any" in a request, so such a
    // write cannot be conditional.
    if stat.version == -1 { Version::Any } else { Version::Exactly(stat.version) }
}

fn write_outcome(
    written: Result<Option<Zxid>, Error>,
    check: CheckResult,
    desired: &DesiredData,
    step: StepKind,
) -> Outcome {
    let effect = match written {
        Ok(mzxid) => Effect::Wrote { generation: desired.generation, mzxid },
        Err(error) => Effect::Failed { error, step },
    };
    Outcome { effect, check: Some(check) }
}

fn creation_zxid(result: &OpResult) -> Option<Zxid> {
    match result {
        OpResult::Created { czxid, .. } => *czxid,
        OpResult::Deleted | OpResult::DataSet(_) | OpResult::Checked => None,
    }
}

/// The latest creates of one kept node that got no reply, oldest first.
#[derive(Debug, Default)]
pub(super) struct LostCreates(Mutex<Vec<LostCreate>>);

/// A clone starts empty, because a cloned [`KeptNode`](super::KeptNode) keeps a node of its own.
impl Clone for LostCreates {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl LostCreates {
    /// Returns the tracker of the oldest lost create. A tracker also covers all later writes.
    pub(super) fn oldest_tracker(&self) -> Option<LateWriteTracker> {
        self.lock().first().map(|create| create.tracker)
    }

    pub(super) fn has_data(&self, data: &Bytes) -> bool {
        self.lock().iter().any(|create| create.data == *data)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<LostCreate>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A create that is in flight, or whose reply was lost.
#[derive(Clone, Debug)]
struct LostCreate {
    /// Knows for how long a stalled server could still apply this create.
    tracker: LateWriteTracker,
    data: Bytes,
}

/// Which paths a late create can have used.
#[derive(Clone)]
pub(super) enum Naming {
    /// Exactly the path in the request.
    Fixed,
    /// The path in the request, followed by any sequence number.
    Sequential {
        /// The path of the node that is being kept, which must stay.
        kept_path: Option<String>,
    },
}

/// The node that one lost create would leave.
#[derive(Clone)]
struct LateNode {
    /// The path in the request.
    path: Arc<str>,
    naming: Naming,
    data: Bytes,
}

impl Removable for LateNode {
    fn path(&self) -> String {
        self.path.to_string()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        match &self.naming {
            Naming::Fixed => self.remove_if_late(client, session, &self.path).await,
            Naming::Sequential { kept_path } => self.remove_sequential(client, session, kept_path.as_deref()).await,
        }
    }
}

impl LateNode {
    /// Checks each node of the session that has this path and a sequence number.
    async fn remove_sequential(
        &self,
        client: &Client,
        session: SessionId,
        kept_path: Option<&str>,
    ) -> Result<(), Error> {
        let parent = path::parent(&self.path).unwrap_or("/");
        let prefix = path::name(&self.path);
        let mut skipped = Vec::from_iter(kept_path.map(str::to_owned));
        loop {
            // `find_own_ephemeral` passes in the part of each name that follows `prefix`.
            let needs_check = |number: &str| {
                let path = [&self.path, number].concat();
                Number::parse(number).is_some() && !skipped.contains(&path) && !is_kept(client, &path)
            };
            let Some(path) = find_own_ephemeral(client, session, parent, prefix, &needs_check).await? else {
                return Ok(());
            };
            self.remove_if_late(client, session, &path).await?;
            skipped.push(path);
        }
    }

    /// Deletes the node at `path` if all of these hold:
    ///
    /// * The node belongs to `session`, and has the data of the lost create.
    /// * No caller of this client has received a successful reply for creating it.
    /// * The client does not currently keep a node at this path.
    async fn remove_if_late(&self, client: &Client, session: SessionId, path: &str) -> Result<(), Error> {
        let (data, stat) = match client.get_data(path).in_session(session).await {
            Err(error) if error.is_server_code(ErrorCode::NoNode) => return Ok(()),
            read => read?,
        };
        let matches_create = stat.ephemeral_owner == session && data == self.data;
        let is_wanted = client.has_created(path, stat.czxid) || is_kept(client, path);
        if !matches_create || is_wanted {
            return Ok(());
        }
        // The search for orphans or another sweep may be deleting this node. A second delete could
        // hit the next node at the path.
        let Some(_reservation) = NodeReservation::new(client, session, stat.czxid) else { return Ok(()) };
        // Record it first, because the delete may be applied even if its reply is lost.
        record_released_node(client, session, path, stat.czxid);
        NodeToDelete::AtPath { path: path.to_owned() }.try_remove(client, session).await
    }
}

/// Marks a path in the client's [`Registry`] as that of a kept node, so that sweeps spare it.
#[derive(Clone)]
pub(super) struct KeptPath;

fn is_kept(client: &Client, path: &str) -> bool {
    Registry::<KeptPath>::values_at(client, path).next().is_some()
}
