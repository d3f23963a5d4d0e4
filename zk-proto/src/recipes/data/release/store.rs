//! Lists, publishes, rolls back and deletes releases. [`layout`] describes their nodes.
//!
//! A *switch* is the transaction that makes a release current: it writes the release's name to the
//! pointer, with a compare-and-set. It ends in a conflict if another client sets the pointer first.
//! Publishing and rolling back both end with a switch. Pruning deletes old releases.

use core::ops::ControlFlow::Break;
use std::sync::Arc;

use bytes::Bytes;

use super::{
    Settings,
    draft::{Draft, DraftAttempt},
    layout::{self, Manifest, Paths, ReleaseState, SettingNode},
    read::read_settings,
};
use crate::{
    SessionId,
    client::{Client, Error, ErrorKind},
    code::{CreateMode, ErrorCode},
    recipes::{
        data::{
            change::is_placeholder,
            delete::delete_recursive,
            update::{Found, wait_if_transient},
        },
        lost_write::{
            self, ResendEffect, Transmission, Verdict,
            evidence::{self, ChildListState, Content, CurrentState, PriorState},
            retry_loop::{RetryLoop, Timed, WriteAttempt},
        },
        nodes::{
            cleanup::child, guid::Guid, open_node::refuse_if_more_open, parents::ensure_container, revision::Revision,
        },
        requests::{
            backoff::Backoff,
            retry_policy::RetryPolicy,
            session::{is_temporary_refusal, sync_then_read, wait_for_close, wait_for_session, wait_if_retryable},
            write_budget::WriteBudget,
        },
        tasks::futures::{first, join, join_all},
    },
    record::Acl,
    request::{Create2, Delete, Op, SetData, Version},
    session::Sent,
};

/// How many times a prune in the background is retried while an ACL, a quota or a read-only server
/// refuses it.
const RETRIES: usize = 5;

/// The index of the operation that creates `marker`, in the transaction of `try_set_leaving`.
const CREATE_MARKER_INDEX: usize = 2;

/// The nodes of the releases, and the options for writing them.
#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) client: Client,
    pub(super) paths: Arc<Paths>,
    pub(super) acl: Option<Arc<[Acl]>>,
    pub(super) retry: RetryPolicy,
    /// The maximum number of settings in one transaction.
    pub(super) batch: usize,
    /// How many releases a prune keeps.
    pub(super) keep: usize,
}

impl Store {
    pub(super) fn create_op<'a>(&'a self, path: &'a str, data: Bytes, mode: CreateMode) -> Op<'a> {
        Op::Create(Create2 { mode, acl: self.acl.as_deref(), ..Create2::new(path, data) })
    }

    pub(super) fn create_setting_op<'a>(&'a self, (path, data): &'a SettingNode<'_>) -> Op<'a> {
        self.create_op(path, Bytes::clone(data), CreateMode::Persistent)
    }

    /// Lists all releases, complete or not, for a caller that is about to add one.
    async fn names_or_create_parent(&self) -> Result<Vec<String>, Error> {
        match self.client.get_children(&self.paths.releases).await {
            Ok((names, _)) => {
                Ok(names.iter().filter(|name| layout::number(name).is_some()).map(str::to_string).collect())
            }
            Err(error) if error.is_server_code(ErrorCode::NoNode) => {
                ensure_container(&self.client, &self.paths.releases, self.acl.as_deref()).await?;
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the releases that can be made current, sorted by number.
    pub(super) async fn published(&self) -> Result<Vec<StoredRelease>, Error> {
        let mut published = self.releases().await?;
        published.retain(|release| is_published(&release.node));
        Ok(published)
    }

    /// Returns all releases, complete or not, sorted by number.
    pub(super) async fn releases(&self) -> Result<Vec<StoredRelease>, Error> {
        let (names, _) = match self.client.get_children(&self.paths.releases).await {
            Err(error) if error.is_server_code(ErrorCode::NoNode) => return Ok(Vec::new()),
            names => names?,
        };
        let numbered = names.iter().filter_map(|name| Some((layout::number(name)?, name)));
        let reads = numbered.map(|(number, name)| async move {
            let node = Found::read(&self.client, &child(&self.paths.releases, name)).await?;
            Ok::<_, Error>(node.map(|node| StoredRelease { number, name: name.to_string(), node }))
        });
        let mut releases = Vec::new();
        for read in join_all(reads).await {
            // Skips a release that was deleted since the listing.
            releases.extend(read?);
        }
        // Concurrent publishers can choose the same number.
        releases.sort_unstable_by(|one, other| (one.number, &one.name).cmp(&(other.number, &other.name)));
        Ok(releases)
    }
}

pub(super) struct StoredRelease {
    number: u64,
    pub(super) name: String,
    pub(super) node: Found,
}

fn is_published(release: &Found) -> bool {
    matches!(ReleaseState::decode(&release.data), Some(ReleaseState::Published(_)))
}

/// Publishing a new release.
///
/// The client creates a node with a child for each setting, and switches to it. For ten small
/// settings, one transaction does both. A thousand are first written in several transactions, as a
/// [`Draft`].
///
/// After a conflict, the retry reuses the draft. A server keeps its last 500 transactions in
/// memory, so rewriting the draft each time would fill its heap.
impl Store {
    /// Publishes `settings` if the pointer is as `expected`, and returns the new release's name.
    pub(super) async fn publish(&self, expected: ExpectedPointer, settings: &Settings) -> Result<String, Error> {
        let mut retries = RetryLoop::begin(&self.client, self.retry).await?;
        let manifest = ReleaseState::Published(Manifest::of(settings)).encode();
        let mut unpublished: Option<UnpublishedDraft<'_>> = None;
        loop {
            let pointer = self.check_pointer(&retries, expected).await?;
            let reused_draft = unpublished.take().and_then(|unpublished| unpublished.reuse(pointer));
            let name = match &reused_draft {
                Some(draft) => draft.name.clone(),
                None => self.next_name(&retries).await?,
            };
            let batches = self.batches(&name, settings);
            let release = NewRelease { name: &name, manifest: &manifest, batches: &batches };

            let attempt = match pointer {
                // Retry: the next `check_pointer` creates the pointer's parent again.
                PointerState::ParentDeleted => WriteAttempt::Conflict,
                PointerState::Known(prior_pointer) if batches.len() <= 1 => {
                    self.publish_in_one_transaction(&retries, prior_pointer, &release).await?
                }
                PointerState::Known(prior_pointer) => {
                    let tried = self.publish_as_draft(&retries, prior_pointer, &release, reused_draft).await?;
                    unpublished = tried.unpublished.map(|draft| UnpublishedDraft { draft, prior_pointer });
                    tried.result
                }
            };
            if let Break(()) = retries.finish_attempt(attempt).await? {
                return Ok(name);
            }
        }
    }

    /// Returns the name for a new release.
    async fn next_name(&self, retries: &RetryLoop<'_>) -> Result<String, Error> {
        let names = retries.retry_step(|| self.names_or_create_parent()).await?.or_gave_up()?;
        let guid = retries.within_deadline(Guid::in_any_session(&self.client)).await?.ok_or(ErrorKind::GaveUp)?;
        Ok(layout::next_name(&names, guid))
    }

    /// Divides the settings of the release `name` into transactions. Each batch uses at most half
    /// of a transaction's size limit, which leaves room for the pointer and the manifest.
    fn batches<'a>(&self, name: &str, settings: &'a Settings) -> Vec<Vec<SettingNode<'a>>> {
        let budget = WriteBudget::new(&self.client);
        let size = |node: &SettingNode<'_>| budget.size(&self.create_setting_op(node));
        layout::batches(&self.paths.release(name), settings, self.batch, budget.limit / 2, size)
    }

    async fn publish_in_one_transaction(
        &self,
        retries: &RetryLoop<'_>,
        prior_pointer: PriorState,
        release: &NewRelease<'_>,
    ) -> Result<WriteAttempt, Error> {
        let NewRelease { name, manifest, batches } = *release;
        let path = self.paths.release(name);
        let create = self.create_op(&path, manifest.clone(), CreateMode::Persistent);
        let settings = batches.iter().flatten().map(|node| self.create_setting_op(node));
        let ops: Vec<_> = core::iter::once(create).chain(settings).collect();
        let switch = Switch { prior_pointer, name, release_write: ReleaseWrite::Publish, required_session: None };
        let attempt = self.apply_switch(retries, &switch, &ops).await?;
        if let WriteAttempt::Applied(()) = attempt {
            // A server keeps its last 500 transactions in memory, so large ones could fill its
            // heap. Padding, if needed, displaces them with tiny ones that change nothing.
            WriteBudget::new(&self.client).send_padding_transactions(&ops, 1);
        }
        Ok(attempt)
    }

    /// Publishes `reused_draft`, or else writes a new draft and publishes that.
    async fn publish_as_draft<'a>(
        &'a self,
        retries: &RetryLoop<'_>,
        prior_pointer: PriorState,
        release: &NewRelease<'_>,
        reused_draft: Option<Draft<'a>>,
    ) -> Result<DraftAttempt<'a>, Error> {
        if let Some(draft) = reused_draft {
            return draft.publish(retries, prior_pointer, release.manifest.clone()).await;
        }
        // A draft belongs to one session. Once that ends, other clients may delete it.
        let Some(session) = retries.within_deadline(wait_for_session(&self.client)).await? else {
            return Ok(DraftAttempt { result: WriteAttempt::TimedOut, unpublished: None });
        };
        let draft = Draft::new(self, session, release.name);
        let written = draft.write(retries, release.batches).await?;
        match written {
            WriteAttempt::Applied(()) => draft.publish(retries, prior_pointer, release.manifest.clone()).await,
            failed => Ok(DraftAttempt { result: failed, unpublished: None }),
        }
    }
}

struct NewRelease<'a> {
    name: &'a str,
    /// The data of the release's node, with the number of settings and their checksum.
    manifest: &'a Bytes,
    batches: &'a [Vec<SettingNode<'a>>],
}

/// A complete draft that met a conflict when it was published.
struct UnpublishedDraft<'a> {
    draft: Draft<'a>,
    /// The state of the pointer on which that attempt was based.
    prior_pointer: PriorState,
}

impl<'a> UnpublishedDraft<'a> {
    /// Returns the draft if a change of the pointer explains the conflict. Otherwise the draft
    /// itself was the cause, for example because another client has deleted it.
    fn reuse(self, pointer: PointerState) -> Option<Draft<'a>> {
        let has_pointer_changed = pointer != PointerState::Known(self.prior_pointer);
        has_pointer_changed.then_some(self.draft)
    }
}

/// Rolling back, and checking the pointer before any switch.
impl Store {
    /// Makes the existing release `name` current, for example to roll back from release 8 to 7.
    /// Declines if the pointer is not as `expected`, or if the release is missing, unpublished or
    /// damaged.
    pub(super) async fn point_to(&self, expected: ExpectedPointer, name: &str) -> Result<(), Error> {
        // A name that does not begin with a number cannot be that of a release.
        layout::number(name).ok_or(ErrorKind::Declined)?;
        let mut retries = RetryLoop::begin(&self.client, self.retry).await?;
        loop {
            let pointer = self.check_pointer(&retries, expected).await?;

            let path = self.paths.release(name);
            let found = retries.retry_step(|| Found::read_after_sync(&self.client, &path)).await?.or_gave_up()?;
            let Found { data, stat } = found.filter(is_published).ok_or(ErrorKind::Declined)?;
            // Reading all settings verifies the release: the inner error means that it is unusable.
            let verified = retries.retry_step(|| read_settings(&self.client, &path)).await?.or_gave_up()?;
            verified.map_err(|_| ErrorKind::Declined)?;

            let attempt = match pointer {
                PointerState::ParentDeleted => WriteAttempt::Conflict,
                PointerState::Known(prior_pointer) => {
                    // Another client may be about to flag this release for deletion. Rewriting its
                    // node unchanged raises the version, so that client gets `BadVersion`.
                    let rewrite = SetData { path: &path, data: data.into(), version: Version::Exactly(stat.version) };
                    let release_write = ReleaseWrite::BumpVersion { from: stat.version };
                    let switch = Switch { prior_pointer, name, release_write, required_session: None };
                    self.apply_switch(&retries, &switch, &[Op::SetData(rewrite)]).await?
                }
            };
            if let Break(()) = retries.finish_attempt(attempt).await? {
                return Ok(());
            }
        }
    }

    /// Reads the pointer, and declines if it is not as `expected`.
    async fn check_pointer(&self, retries: &RetryLoop<'_>, expected: ExpectedPointer) -> Result<PointerState, Error> {
        let Self { client, paths, .. } = self;
        let mut pointer = retries.retry_step(|| Found::read(client, &paths.current)).await?.or_gave_up()?;
        if !expected.is_met_by(pointer.as_ref()) {
            // A lagging server may have shown an old pointer. So before declining, read again,
            // after a `sync` if the server can do one.
            let read = || Found::read_after_sync_if_possible(client, &paths.current);
            pointer = retries.retry_step(read).await?.or_gave_up()?;
        }
        match pointer {
            _ if !expected.is_met_by(pointer.as_ref()) => Err(ErrorKind::Declined.into()),
            Some(pointer) => {
                let check_acl = || refuse_if_more_open(client, &paths.current, self.acl.as_deref());
                retries.retry_step(check_acl).await?.or_gave_up()?;
                Ok(PointerState::Known(PriorState::present(&pointer.stat)))
            }
            None => self.prepare_missing_pointer(retries).await,
        }
    }

    /// Ensures that the pointer's parent exists, and records its `Stat`. If the reply to the
    /// pointer's create is lost, comparing `Stat`s shows whether a child was created.
    async fn prepare_missing_pointer(&self, retries: &RetryLoop<'_>) -> Result<PointerState, Error> {
        let Self { client, paths, .. } = self;
        let stat_parent = || async {
            // Creating `<root>/releases` also creates `root`, the parent of the pointer.
            ensure_container(client, &paths.releases, self.acl.as_deref()).await?;
            client.exists(&paths.root).await
        };
        Ok(match retries.retry_step(stat_parent).await?.or_gave_up()? {
            Some(stat) => PointerState::Known(PriorState::Absent(ChildListState::of(&stat))),
            None => PointerState::ParentDeleted,
        })
    }
}

/// The state that the pointer must have before it is set.
#[derive(Clone, Copy, Debug)]
pub(super) enum ExpectedPointer {
    Anything,
    /// A `Revision` identifies one write of the pointer. `None` expects no pointer.
    Exactly(Option<Revision>),
}

impl ExpectedPointer {
    fn is_met_by(self, found: Option<&Found>) -> bool {
        match self {
            Self::Anything => true,
            Self::Exactly(revision) => {
                // Views show a placeholder as no pointer.
                let found = found.filter(|found| !is_placeholder(&found.data, &found.stat));
                found.map(|found| Revision::of(&found.stat)) == revision
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum PointerState {
    /// What the compare-and-set of the pointer will expect.
    Known(PriorState),
    /// There is no pointer, and it cannot be created, because its parent was just deleted. Callers
    /// retry as after a conflict: the next `check_pointer` creates the parent again.
    ParentDeleted,
}

/// Switching to a release.
///
/// To publish release 8, the transaction sets the pointer to 8, and marks the release's own node as
/// published.
///
/// If the reply is lost, the client reads both nodes. Another client may have set the pointer to 9
/// by then, but the mark on release 8 still proves that the transaction was applied. If it was not
/// applied but may still arrive, `lost_write::write` resends it. Once a copy has passed the
/// compare-and-set, the other fails for ever (`ResendEffect::Permanent`).
impl Store {
    /// Sets the pointer in one transaction with `ops`, which carry out the `release_write`.
    ///
    /// Returns `NotApplied` only if the required session has ended. The caller must then write the
    /// release again.
    pub(super) async fn apply_switch(
        &self,
        retries: &RetryLoop<'_>,
        switch: &Switch<'_>,
        ops: &[Op<'_>],
    ) -> Result<WriteAttempt, Error> {
        // The `guid` makes the pointer's data unique, so that it identifies this write. Generating
        // it may wait for a session.
        let Some(guid) = retries.within_deadline(Guid::in_any_session(&self.client)).await? else {
            return Ok(WriteAttempt::TimedOut);
        };
        let new_data = layout::pointer(switch.name, guid);
        let send = |transmission| self.send_switch(retries, switch, &new_data, ops, transmission);
        let check = || async {
            match retries.retry_step(|| self.check_after_lost_reply(switch, &new_data)).await {
                Ok(Timed::Done(verdict)) => verdict.into_attempt(()),
                Ok(Timed::Expired) | Err(_) => WriteAttempt::Unknown,
            }
        };
        loop {
            match lost_write::write(&self.client, ResendEffect::Permanent, send, check).await? {
                // Retry at once: `send` has already waited for any back-off or new session.
                WriteAttempt::NotApplied if switch.is_session_usable(&self.client) => {}
                attempt => return Ok(attempt),
            }
        }
    }

    async fn send_switch(
        &self,
        retries: &RetryLoop<'_>,
        switch: &Switch<'_>,
        new_data: &Bytes,
        ops: &[Op<'_>],
        transmission: Transmission,
    ) -> Result<WriteAttempt, Error> {
        let pointer_path = &*self.paths.current;
        let set_pointer = match switch.prior_pointer {
            PriorState::Absent(_) => self.create_op(pointer_path, new_data.clone(), CreateMode::Persistent),
            PriorState::Present { version, .. } => {
                let version = Version::Exactly(version);
                Op::SetData(SetData { path: pointer_path, data: new_data.clone().into(), version })
            }
        };
        let mut multi = self.client.multi().op(set_pointer).ops(ops.iter().cloned());
        // Bind only the first copy to the session. A resend has to reach a server even in a later
        // session, because its reply helps to decide whether the first copy was applied. That is
        // safe: without the marker, the resend fails.
        if let (Transmission::First, Some(session)) = (transmission, switch.required_session) {
            multi = multi.in_session(session);
        }
        if let Some(limit) = retries.time_left() {
            multi = multi.timeout(limit);
        }
        let error = match multi.await {
            Ok(_) => return Ok(WriteAttempt::Applied(())),
            Err(error) => error,
        };
        if !error.is_certainly_not_applied() {
            return Ok(WriteAttempt::Unknown);
        }
        // After throttling or the end of a session, wait and return `NotApplied` or `TimedOut`.
        let ErrorKind::Multi(failure) = error.kind() else { return wait_if_transient(retries, error).await };
        match failure.error {
            // Another client has written first, or the server has deleted an empty container node.
            ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NoNode => Ok(WriteAttempt::Conflict),
            _ => Err(error.into_single()),
        }
    }

    async fn check_after_lost_reply(&self, switch: &Switch<'_>, new_data: &Bytes) -> Result<Verdict, Error> {
        let release_path = self.paths.release(switch.name);
        let (pointer_node, release_node) = join(
            Found::read_after_sync(&self.client, &self.paths.current),
            Found::read_after_sync(&self.client, &release_path),
        )
        .await;
        let pointer_node = pointer_node?;
        let release_node = release_node?;
        if let Some(verdict) = release_node.and_then(|node| switch.release_write.verdict(&node)) {
            return Ok(verdict);
        }
        // The release's node proves nothing, so look for `new_data` in the pointer. If the switch
        // was to create the pointer, a missing pointer may have been created and deleted again.
        // That would change the parent's `pzxid`, so read the parent too.
        let parent = match switch.prior_pointer {
            PriorState::Absent(_) => self.client.exists(&self.paths.root).await?,
            PriorState::Present { .. } => None,
        };
        let after = CurrentState::new(pointer_node.as_ref(), parent.as_ref());
        Ok(evidence::verdict(switch.prior_pointer, Some(new_data), Content::Unique, after))
    }
}

pub(super) struct Switch<'a> {
    /// The state that the pointer must still have.
    pub(super) prior_pointer: PriorState,
    /// The release that becomes current.
    pub(super) name: &'a str,
    pub(super) release_write: ReleaseWrite,
    /// Set for a release that was written in several transactions, under an ephemeral marker node.
    /// The switch deletes the marker, so it fails once the marker's session has expired.
    pub(super) required_session: Option<SessionId>,
}

impl Switch<'_> {
    fn is_session_usable(&self, client: &Client) -> bool {
        self.required_session.is_none() || self.required_session == client.session()
    }
}

/// What a switch does to the release's own node, and so what to look for after a lost reply.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReleaseWrite {
    /// Marks a new release as published.
    Publish,
    /// Returns to an existing release, and raises its node's version. A client that is about to
    /// delete the release then gets `BadVersion`.
    BumpVersion { from: i32 },
}

impl ReleaseWrite {
    /// Returns whether this write was applied, or `None` if the release's node proves nothing.
    fn verdict(self, release: &Found) -> Option<Verdict> {
        match self {
            Self::Publish => match ReleaseState::decode(&release.data)? {
                ReleaseState::Published(_) => Some(Verdict::Applied(())),
                ReleaseState::Writing => Some(Verdict::NotApplied),
                // A client has flagged the release for deletion, which overwrites its state.
                ReleaseState::Leaving => None,
            },
            // A higher version proves nothing: another client may have raised it.
            Self::BumpVersion { from } => (release.stat.version == from).then_some(Verdict::NotApplied),
        }
    }
}

/// Pruning, which keeps the newest published releases, those still being written, and the current
/// one.
impl Store {
    /// Prunes after a publish. If the server refuses all retries, the old releases stay until the
    /// next publish prunes again.
    pub(super) async fn prune_in_background(&self) {
        // The slow back-off, because each attempt may send a request for each of many nodes.
        let mut backoff = Backoff::LONG;
        for retries_left in (0..=RETRIES).rev() {
            let was_refused = self.prune().await.is_err_and(|error| is_temporary_refusal(&error));
            if !was_refused || retries_left == 0 {
                return;
            }
            first! {
                () = wait_for_close(&self.client) => return,
                _ = backoff.wait(&self.client) => {},
            }
        }
    }

    /// Deletes old releases, and incomplete ones whose writer is gone. Returns how many.
    pub(super) async fn prune(&self) -> Result<usize, Error> {
        let retries = RetryLoop::begin(&self.client, self.retry).await?;
        let mut deleted = 0;
        loop {
            // Pruning is idempotent, so it simply starts over after a connection loss.
            match retries.within_deadline(self.prune_once(&mut deleted)).await {
                Ok(Some(())) => return Ok(deleted),
                // The deadline of the retry policy has passed, perhaps after some deletes.
                Ok(None) => return Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into()),
                // If the deadline passes during this wait, the next iteration reports it.
                Err(error) => _ = retries.within_deadline(wait_if_retryable(&self.client, error)).await?,
            }
        }
    }

    async fn prune_once(&self, deleted: &mut usize) -> Result<(), Error> {
        let releases = self.releases().await?;
        // `try_set_leaving` checks the pointer's version, in case another client makes an old
        // release current after this read. Without a pointer to check, nothing is safe to delete.
        let Some(pointer) = Found::read(&self.client, &self.paths.current).await? else { return Ok(()) };
        // A malformed pointer gives "", which matches no release.
        let current_name = layout::parse_pointer(&pointer.data).unwrap_or_default();
        // Making a release current writes its node, so the latest of the others was current before.
        let others = releases.iter().filter(|release| is_published(&release.node) && release.name != current_name);
        let previous = others.max_by_key(|release| release.node.stat.mzxid).filter(|_| self.keep > 1);
        let mut published_seen = 0;
        // Newest first, so that the newest `self.keep` published releases stay.
        for StoredRelease { name, node, .. } in releases.iter().rev() {
            // Skip nodes that this recipe has not written.
            let Some(state) = ReleaseState::decode(&node.data) else { continue };
            let is_published = matches!(state, ReleaseState::Published(_));
            if is_published {
                published_seen += 1;
            }
            let is_recent = is_published && published_seen <= self.keep;
            if is_recent || name == current_name || previous.is_some_and(|previous| previous.name == *name) {
                continue;
            }
            let is_leaving = matches!(state, ReleaseState::Leaving);
            // Flagging fails if the release or the pointer has changed, or the writer is alive.
            if is_leaving || self.try_set_leaving(name, node, &pointer).await? {
                delete_recursive(&self.client, &self.paths.release(name)).await?;
                *deleted += 1;
            }
        }
        Ok(())
    }

    /// Flags a release for deletion, and returns whether the flag was set. `node` (the release) and
    /// `pointer` are earlier reads.
    ///
    /// Deleting a release takes several requests, and meanwhile another client could set the
    /// pointer back to it. To forbid that, a transaction first sets the release's state to
    /// `Leaving`. That transaction fails if the release or the pointer has changed since it was
    /// read, or if a client is still writing the release.
    async fn try_set_leaving(&self, name: &str, node: &Found, pointer: &Found) -> Result<bool, Error> {
        let is_draft = matches!(ReleaseState::decode(&node.data), Some(ReleaseState::Writing));
        let release = self.paths.release(name);
        let marker = self.paths.marker(name);
        let exactly = |found: &Found| Version::Exactly(found.stat.version);
        let leaving = SetData { path: &release, data: ReleaseState::Leaving.encode().into(), version: exactly(node) };
        let mut ops = vec![Op::Check { path: &self.paths.current, version: exactly(pointer) }, Op::SetData(leaving)];
        if is_draft {
            // The release is incomplete. A live writer has an ephemeral node at `marker`. A multi
            // cannot check that a node is absent, so create that node and delete it again.
            ops.push(self.create_op(&marker, Bytes::new(), CreateMode::Ephemeral));
            ops.push(Op::Delete(Delete { path: &marker, version: Version::Any }));
        }
        let mut result = self.send_transaction(&ops).await?;
        if result == TxnResult::MarkerParentMissing {
            // The parent is a container, which the server deletes when it is empty.
            result = match ensure_container(&self.client, &self.paths.writing, self.acl.as_deref()).await {
                Ok(()) => self.send_transaction(&ops).await?,
                Err(error) if error.code() == Some(ErrorCode::QuotaExceeded) => TxnResult::MarkerOverQuota,
                Err(error) => return Err(error),
            };
        }
        if result == TxnResult::MarkerOverQuota {
            // The release may have filled the quota, so look for the marker with a read instead.
            // There is no race: a writer creates its marker only once, together with the release.
            let is_writer_alive =
                sync_then_read(self.client.sync(&marker), self.client.exists(&marker)).await?.is_some();
            if is_writer_alive {
                return Ok(false);
            }
            let without_marker = &ops[..CREATE_MARKER_INDEX];
            result = self.send_transaction(without_marker).await?;
        }
        Ok(result == TxnResult::Applied)
    }

    async fn send_transaction(&self, ops: &[Op<'_>]) -> Result<TxnResult, Error> {
        let Err(error) = self.client.multi().ops(ops.iter().cloned()).retry_throttled().await else {
            return Ok(TxnResult::Applied);
        };
        let ErrorKind::Multi(failure) = error.kind() else { return Err(error) };
        match (failure.error, failure.index) {
            (ErrorCode::NoNode, CREATE_MARKER_INDEX) => Ok(TxnResult::MarkerParentMissing),
            (ErrorCode::QuotaExceeded, CREATE_MARKER_INDEX) => Ok(TxnResult::MarkerOverQuota),
            (ErrorCode::BadVersion | ErrorCode::NoNode | ErrorCode::NodeExists, _) => Ok(TxnResult::Conflict),
            _ => Err(error.into_single()),
        }
    }
}

#[derive(PartialEq, Eq)]
enum TxnResult {
    Applied,
    /// The pointer or the release has changed, or the release's writer is alive.
    Conflict,
    MarkerParentMissing,
    MarkerOverQuota,
}
