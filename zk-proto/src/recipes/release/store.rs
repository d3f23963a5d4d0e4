//! Lists the releases of [`ConfigReleases`](super::ConfigReleases), and switches between them.
//!
//! The *pointer* is the node that names the current release (see [`layout`]). A *switch* sets it by
//! compare-and-set, in one transaction with a write to the release's own node. After a lost reply,
//! either node can show whether the switch was applied.
//!
//! A *release* is one version of a configuration, with a node for each setting. A `Found` is a
//! node's data and `Stat`. `retry_step` retries a read across disconnects, and returns `None` when
//! the call's time limit has passed.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    layout::{self, Part, Paths, ReleaseState},
    read::read,
};
use crate::{
    SessionId,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    recipes::{
        support::{
            cleanup::child,
            futures::{join, join_all},
            guid::Guid,
            lost_write::{
                Verdict,
                conditional::{self, ResendEffect, Transmission},
            },
            parents::ensure_container,
            retry::{
                RetryPolicy,
                attempts::{RetryLoop, WriteAttempt},
            },
            revision::Revision,
            session::ErrorClass,
        },
        update::{
            Found, Outcome, Reason,
            evidence::{self, Children, Content, CurrentState, PriorState},
        },
    },
    record::Acl,
    request::{Create2, Op, SetData, Version},
};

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

/// The state that the pointer must have before it is set.
#[derive(Clone, Copy, Debug)]
pub(super) enum Expected {
    Anything,
    /// The transactions that created the pointer and last set it. `None` for no pointer.
    Exactly(Option<Revision>),
}

impl Expected {
    fn is_met_by(self, found: Option<&Found>) -> bool {
        match self {
            Self::Anything => true,
            Self::Exactly(revision) => found.map(|found| Revision::of(&found.stat)) == revision,
        }
    }
}

/// How the node of the release shows whether the pointer was set.
#[derive(Clone, Copy, Debug)]
pub(super) enum Proof {
    /// The release was published in the same transaction.
    Published,
    /// The node was set in the same transaction, and had this version before.
    Set(i32),
}

/// The node of a release, as it was read.
pub(super) struct StoredRelease {
    number: u64,
    pub(super) name: String,
    pub(super) found: Found,
}

/// How to set the pointer.
pub(super) struct Switch<'a> {
    /// The state that the pointer must still have.
    pub(super) before: PriorState,
    /// The release that becomes current.
    pub(super) name: &'a str,
    pub(super) proof: Proof,
    /// The session to which the transaction is bound, if any.
    pub(super) session: Option<SessionId>,
}

impl Store {
    /// Sets the pointer to an existing release.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server refuses a request.
    pub(super) async fn point_to(&self, expected: Expected, name: &str) -> Result<Outcome<()>, Error> {
        let mut retries = RetryLoop::begin(&self.client, self.retry).await?;
        loop {
            let before = match self.check_pointer(&retries, expected).await? {
                Outcome::Applied(before) => before,
                other => return Ok(other.map(|_| ())),
            };
            let path = self.paths.release(name);
            let Some(found) = retries.retry_step(|| Found::read_after_sync(&self.client, &path)).await? else {
                return Ok(timed_out());
            };
            let Some(Found { data, stat }) = found.filter(is_published) else {
                return Ok(Outcome::NotApplied(Reason::Declined));
            };
            // Read all settings, so that a damaged release does not become current.
            let Some(settings) = retries.retry_step(|| read(&self.client, &path)).await? else {
                return Ok(timed_out());
            };
            if settings.is_err() {
                return Ok(Outcome::NotApplied(Reason::Declined));
            }
            // Set the release's node again, so that a client that is about to delete it as an old
            // one notices the change.
            let touch_release =
                Op::SetData(SetData { path: &path, data: data.into(), version: Version::Exactly(stat.version) });
            let attempt = match before {
                // The pointer's parent was deleted just now. The next attempt creates it again.
                None => WriteAttempt::Conflict,
                Some(before) => {
                    let switch = Switch { before, name, proof: Proof::Set(stat.version), session: None };
                    self.switch(&retries, &switch, &[touch_release]).await?
                }
            };
            if let Some(outcome) = retries.conclude(attempt).await? {
                return Ok(outcome);
            }
        }
    }

    /// Checks that the pointer is in the expected state. If so, returns `Applied` with that state,
    /// or with `None` if the pointer's parent is missing. `Applied` means only that the check has
    /// passed. Any other outcome is the final result of the caller's operation.
    pub(super) async fn check_pointer(
        &self,
        retries: &RetryLoop<'_>,
        expected: Expected,
    ) -> Result<Outcome<Option<PriorState>>, Error> {
        let client = &self.client;
        let current = &*self.paths.current;
        for syncs_first in [false, true] {
            // The server may lag behind the leader. Before the caller is told that the pointer has
            // changed, sync and read again.
            let read_pointer = || async {
                if syncs_first { Found::read_latest(client, current).await } else { Found::read(client, current).await }
            };
            let Some(found) = retries.retry_step(read_pointer).await? else { return Ok(timed_out()) };
            if !expected.is_met_by(found.as_ref()) {
                continue;
            }
            if let Some(found) = found {
                let before = PriorState::Present { created: found.stat.czxid, version: found.stat.version };
                return Ok(Outcome::Applied(Some(before)));
            }
            // There is no pointer yet. Record its parent's `Stat`: after a lost reply, that shows
            // whether a child was created since.
            let stat_parent = || async {
                ensure_container(&self.client, &self.paths.releases, self.acl.as_deref()).await?;
                self.client.exists(&self.paths.root).resend().await
            };
            let Some(stat) = retries.retry_step(stat_parent).await? else { return Ok(timed_out()) };
            return Ok(Outcome::Applied(stat.as_ref().map(|stat| PriorState::Absent(Children::of(stat)))));
        }
        Ok(Outcome::NotApplied(Reason::Declined))
    }

    /// Returns an operation that creates a node with the configured ACL.
    pub(super) fn create<'a>(&'a self, path: &'a str, data: Bytes, mode: CreateMode) -> Op<'a> {
        Op::Create(Create2 { mode, acl: self.acl.as_deref(), ..Create2::new(path, data) })
    }

    /// Returns an operation that creates the node of one setting.
    pub(super) fn setting<'a>(&'a self, (path, data): &'a Part<'_>) -> Op<'a> {
        self.create(path, Bytes::clone(data), CreateMode::Persistent)
    }

    /// Sets the pointer and runs `ops` in one transaction.
    pub(super) async fn switch(
        &self,
        retries: &RetryLoop<'_>,
        switch: &Switch<'_>,
        ops: &[Op<'_>],
    ) -> Result<WriteAttempt, Error> {
        let Some(guid) = retries.in_time(Guid::in_any_session(&self.client)).await? else {
            return Ok(WriteAttempt::TimedOut);
        };
        // The `guid` makes the pointer's data unique, so that it identifies this write.
        let pointer = layout::pointer(switch.name, guid);
        let send = |transmission| self.send_switch(retries, switch, &pointer, ops, transmission);
        let check = || async {
            match retries.retry_step(|| self.check_effect(switch, &pointer)).await {
                Ok(Some(verdict)) => verdict.into_attempt(()),
                // The time limit has passed, the nodes cannot be read, or the client has ended.
                Ok(None) | Err(_) => WriteAttempt::Unknown,
            }
        };
        loop {
            // Calls `send`, and after a lost reply `check`. `Permanent` says that a successful
            // resend makes the lost copy fail for ever, even if a stalled server delivers it.
            match conditional::write(&self.client, ResendEffect::Permanent, send, check).await? {
                // Retry here, unless the transaction is bound to a session that has ended.
                WriteAttempt::Retry if switch.session.is_none() || switch.session == self.client.session() => {}
                attempt => return Ok(attempt),
            }
        }
    }

    async fn send_switch(
        &self,
        retries: &RetryLoop<'_>,
        switch: &Switch<'_>,
        pointer: &Bytes,
        ops: &[Op<'_>],
        transmission: Transmission,
    ) -> Result<WriteAttempt, Error> {
        let current = &*self.paths.current;
        let set_pointer = match switch.before {
            PriorState::Absent(_) => self.create(current, pointer.clone(), CreateMode::Persistent),
            PriorState::Present { version, .. } => {
                let version = Version::Exactly(version);
                Op::SetData(SetData { path: current, data: pointer.clone().into(), version })
            }
        };
        let mut multi = self.client.multi().op(set_pointer).ops(ops.iter().cloned());
        // A resend need not be bound to the session. Its `ops` delete an ephemeral node of that
        // session (see `draft`), so it fails anyway if the session has ended.
        if let (Transmission::First, Some(session)) = (transmission, switch.session) {
            multi = multi.in_session(session);
        }
        if let Some(limit) = retries.limit() {
            multi = multi.timeout(limit);
        }
        let error = match multi.await {
            Ok(_) => return Ok(WriteAttempt::Applied(())),
            Err(error) => error,
        };
        if !error.is_certainly_not_applied() {
            return Ok(WriteAttempt::Unknown);
        }
        match &error {
            Error::TimedOut { .. } => Ok(WriteAttempt::TimedOut),
            // Another client has written first, or the server has deleted a parent that was an
            // empty container.
            Error::Multi(failure)
                if matches!(failure.error, ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NoNode) =>
            {
                Ok(WriteAttempt::Conflict)
            }
            _ if ErrorClass::of(&error) == ErrorClass::SessionOver => retries.next_session().await,
            _ if ErrorClass::of(&error) == ErrorClass::Throttled => retries.throttled().await,
            Error::Multi(failure) => Err(Error::Server(failure.error)),
            _ => Err(error),
        }
    }

    /// Finds out whether the pointer was set, after the reply was lost.
    async fn check_effect(&self, switch: &Switch<'_>, pointer: &Bytes) -> Result<Verdict, Error> {
        let release = self.paths.release(switch.name);
        let reads = join(
            Found::read_after_sync(&self.client, &self.paths.current),
            Found::read_after_sync(&self.client, &release),
        );
        let (current, release) = reads.await;
        let current = current?;
        let release = release?;
        if let Some(release) = release {
            // The release and the pointer were written in one transaction.
            match (switch.proof, ReleaseState::read(&release.data)) {
                (Proof::Published, Some(ReleaseState::Published(_))) => return Ok(Verdict::Applied(())),
                (Proof::Published, Some(ReleaseState::Writing)) => return Ok(Verdict::NotApplied),
                (Proof::Set(version), _) if release.stat.version == version => return Ok(Verdict::NotApplied),
                (Proof::Published | Proof::Set(_), _) => {}
            }
        }
        // The release's node proves nothing, so decide by the pointer, whose data is unique.
        let parent = match switch.before {
            PriorState::Absent(_) => self.client.exists(&self.paths.root).resend().await?,
            PriorState::Present { .. } => None,
        };
        let node = current.as_ref().map(evidence::NodeState::of);
        let after = CurrentState { node, parent: parent.as_ref().map(Children::of) };
        Ok(evidence::verdict(switch.before, Some(pointer), Content::Unique, after))
    }

    /// Returns the names of all releases, complete or not. Creates their parent if it is missing.
    pub(super) async fn names(&self) -> Result<Vec<String>, Error> {
        match self.client.get_children(&self.paths.releases).resend().await {
            Ok((names, _)) => {
                Ok(names.iter().filter(|name| layout::number(name).is_some()).map(str::to_string).collect())
            }
            Err(Error::Server(ErrorCode::NoNode)) => {
                ensure_container(&self.client, &self.paths.releases, self.acl.as_deref()).await?;
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the releases that can be made current, sorted by number.
    ///
    /// # Errors
    ///
    /// Those of the client and of the server.
    pub(super) async fn published(&self) -> Result<Vec<StoredRelease>, Error> {
        let mut published = self.releases().await?;
        published.retain(|release| is_published(&release.found));
        Ok(published)
    }

    /// Returns all releases, complete or not, sorted by number.
    pub(super) async fn releases(&self) -> Result<Vec<StoredRelease>, Error> {
        let (names, _) = match self.client.get_children(&self.paths.releases).resend().await {
            Err(Error::Server(ErrorCode::NoNode)) => return Ok(Vec::new()),
            names => names?,
        };
        let numbered = names.iter().filter_map(|name| Some((layout::number(name)?, name)));
        let reads = numbered.map(|(number, name)| async move {
            let found = Found::read(&self.client, &child(&self.paths.releases, name)).await?;
            Ok::<_, Error>(found.map(|found| StoredRelease { number, name: name.to_string(), found }))
        });
        let mut releases = Vec::new();
        for read in join_all(reads).await {
            releases.extend(read?);
        }
        releases.sort_unstable_by(|one, other| (one.number, &one.name).cmp(&(other.number, &other.name)));
        Ok(releases)
    }
}

fn is_published(release: &Found) -> bool {
    matches!(ReleaseState::read(&release.data), Some(ReleaseState::Published(_)))
}

pub(super) fn timed_out<T>() -> Outcome<T> {
    Outcome::NotApplied(Reason::GaveUp)
}
