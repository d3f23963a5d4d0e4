//! Sets the *pointer*, the node that names the current release of a configuration (see [`layout`]).
//!
//! A *switch* sets it by compare-and-set, in one transaction with a write to the release's own
//! node. After a lost reply, either node can show whether the switch was applied.
//!
//! Reads go through `retry_step`, which returns `None` when the call has timed out.

use bytes::Bytes;

use super::{
    layout::{self, ReleaseState},
    read::read_settings,
    store::{Store, is_published},
};
use crate::{
    SessionId,
    client::Error,
    code::{CreateMode, ErrorCode},
    recipes::{
        support::{
            futures::join,
            guid::Guid,
            lost_write::{
                Verdict,
                conditional::{self, ResendEffect, Transmission},
            },
            parents::ensure_container,
            retry::attempts::{RetryLoop, WriteAttempt},
            revision::Revision,
        },
        update::{
            Found, Outcome, Reason,
            evidence::{self, ChildListState, Content, CurrentState, PriorState},
            wait_if_transient,
        },
    },
    request::{Op, SetData, Version},
};

/// The state that the pointer must have before it is set.
#[derive(Clone, Copy, Debug)]
pub(super) enum ExpectedPointer {
    Anything,
    /// `None` expects that there is no pointer.
    Exactly(Option<Revision>),
}

impl ExpectedPointer {
    fn is_met_by(self, found: Option<&Found>) -> bool {
        match self {
            Self::Anything => true,
            Self::Exactly(revision) => found.map(|found| Revision::of(&found.stat)) == revision,
        }
    }
}

pub(super) enum PointerCheck {
    /// The pointer is as expected. Contains its state, or `None` if its parent was just deleted.
    Passed(Option<PriorState>),
    Failed(Reason),
}

/// What a switch does to the release's own node.
#[derive(Clone, Copy, Debug)]
pub(super) enum ReleaseWrite {
    /// Marks a new release as published.
    Publish,
    /// Rewrites an existing release unchanged, which stops a client that is about to prune it.
    BumpVersion { from: i32 },
}

impl ReleaseWrite {
    /// Returns whether this write was applied, if the release's node shows that.
    fn verdict(self, release: &Found) -> Option<Verdict> {
        match self {
            Self::Publish => match ReleaseState::decode(&release.data)? {
                ReleaseState::Published(_) => Some(Verdict::Applied(())),
                ReleaseState::Writing => Some(Verdict::NotApplied),
                ReleaseState::Leaving => None,
            },
            Self::BumpVersion { from } => (release.stat.version == from).then_some(Verdict::NotApplied),
        }
    }
}

pub(super) struct Switch<'a> {
    /// The state that the pointer must still have.
    pub(super) before: PriorState,
    /// The release that becomes current.
    pub(super) name: &'a str,
    pub(super) release_write: ReleaseWrite,
    /// The session to which the transaction is bound, if any.
    pub(super) session: Option<SessionId>,
}

impl Store {
    /// Sets the pointer to an existing release.
    pub(super) async fn point_to(&self, expected: ExpectedPointer, name: &str) -> Result<Outcome<()>, Error> {
        let mut retries = RetryLoop::begin(&self.client, self.retry).await?;
        loop {
            let before = match self.check_pointer(&retries, expected).await? {
                PointerCheck::Passed(before) => before,
                PointerCheck::Failed(reason) => return Ok(Outcome::NotApplied(reason)),
            };

            let path = self.paths.release(name);
            let Some(found) = retries.retry_step(|| Found::read_after_sync(&self.client, &path)).await? else {
                return Ok(timed_out());
            };
            let Some(Found { data, stat }) = found.filter(is_published) else {
                return Ok(Outcome::NotApplied(Reason::Declined));
            };
            // Read all settings, so that a damaged release does not become current.
            let Some(settings) = retries.retry_step(|| read_settings(&self.client, &path)).await? else {
                return Ok(timed_out());
            };
            if settings.is_err() {
                return Ok(Outcome::NotApplied(Reason::Declined));
            }

            let bump_version =
                Op::SetData(SetData { path: &path, data: data.into(), version: Version::Exactly(stat.version) });
            let attempt = match before {
                // The pointer's parent was deleted just now. The next attempt creates it again.
                None => WriteAttempt::Conflict,
                Some(before) => {
                    let release_write = ReleaseWrite::BumpVersion { from: stat.version };
                    let switch = Switch { before, name, release_write, session: None };
                    self.switch(&retries, &switch, &[bump_version]).await?
                }
            };
            if let Some(outcome) = retries.outcome_or_retry(attempt).await? {
                return Ok(outcome);
            }
        }
    }

    pub(super) async fn check_pointer(
        &self,
        retries: &RetryLoop<'_>,
        expected: ExpectedPointer,
    ) -> Result<PointerCheck, Error> {
        const TIMED_OUT: PointerCheck = PointerCheck::Failed(Reason::GaveUp);
        let Self { client, paths, .. } = self;
        let Some(mut pointer) = retries.retry_step(|| Found::read(client, &paths.current)).await? else {
            return Ok(TIMED_OUT);
        };
        if !expected.is_met_by(pointer.as_ref()) {
            // The server may lag behind the leader, so sync and read again.
            match retries.retry_step(|| Found::read_latest(client, &paths.current)).await? {
                Some(synced) if expected.is_met_by(synced.as_ref()) => pointer = synced,
                Some(_) => return Ok(PointerCheck::Failed(Reason::Declined)),
                None => return Ok(TIMED_OUT),
            }
        }
        if let Some(pointer) = pointer {
            return Ok(PointerCheck::Passed(Some(PriorState::present(&pointer.stat))));
        }
        // There is no pointer yet. Record its parent's `Stat`: after a lost reply, that shows
        // whether a child was created since.
        let stat_parent = || async {
            ensure_container(client, &paths.releases, self.acl.as_deref()).await?;
            client.exists(&paths.root).resend().await
        };
        let Some(parent) = retries.retry_step(stat_parent).await? else { return Ok(TIMED_OUT) };
        Ok(PointerCheck::Passed(parent.map(|stat| PriorState::Absent(ChildListState::of(&stat)))))
    }

    /// Sets the pointer in one transaction with `ops`, which carry out the `release_write`.
    pub(super) async fn switch(
        &self,
        retries: &RetryLoop<'_>,
        switch: &Switch<'_>,
        ops: &[Op<'_>],
    ) -> Result<WriteAttempt, Error> {
        let Some(guid) = retries.within_deadline(Guid::in_any_session(&self.client)).await? else {
            return Ok(WriteAttempt::TimedOut);
        };
        // The `guid` makes the pointer's data unique, so that it identifies this write.
        let pointer = layout::pointer(switch.name, guid);
        let send = |transmission| self.send_switch(retries, switch, &pointer, ops, transmission);
        let check = || async {
            match retries.retry_step(|| self.check_after_lost_reply(switch, &pointer)).await {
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
            PriorState::Absent(_) => self.create_op(current, pointer.clone(), CreateMode::Persistent),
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
        let Error::Multi(failure) = error else { return wait_if_transient(retries, error).await };
        match failure.error {
            // Another client has written first, or the server has deleted an empty container.
            ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NoNode => Ok(WriteAttempt::Conflict),
            code => Err(Error::Server(code)),
        }
    }

    async fn check_after_lost_reply(&self, switch: &Switch<'_>, pointer: &Bytes) -> Result<Verdict, Error> {
        let release = self.paths.release(switch.name);
        let reads = join(
            Found::read_after_sync(&self.client, &self.paths.current),
            Found::read_after_sync(&self.client, &release),
        );
        let (current, release) = reads.await;
        let current = current?;
        let release = release?;
        if let Some(verdict) = release.and_then(|release| switch.release_write.verdict(&release)) {
            return Ok(verdict);
        }
        // The release's node proves nothing, so decide by the pointer, whose data is unique.
        let parent = match switch.before {
            PriorState::Absent(_) => self.client.exists(&self.paths.root).resend().await?,
            PriorState::Present { .. } => None,
        };
        let after = CurrentState::new(current.as_ref(), parent.as_ref());
        Ok(evidence::verdict(switch.before, Some(pointer), Content::Unique, after))
    }
}

pub(super) fn timed_out<T>() -> Outcome<T> {
    Outcome::NotApplied(Reason::GaveUp)
}
