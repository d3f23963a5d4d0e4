//! Makes an existing *release* (one version of a configuration) current, for example to roll back
//! from release 8 to 7. The *pointer* is the node that names the current release. The client
//! verifies release 7, and then updates the pointer by compare-and-set.

use core::ops::ControlFlow::Break;

use super::{
    read::read_settings,
    store::{Store, is_published},
    switch::{ReleaseWrite, Switch},
};
use crate::{
    client::Error,
    recipes::{
        support::{
            parents::ensure_container,
            retry::attempts::{RetryLoop, Timed, WriteAttempt},
            revision::Revision,
        },
        update::{
            Found, Outcome, Reason,
            evidence::{ChildListState, PriorState},
        },
    },
    request::{Op, SetData, Version},
};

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
            Self::Exactly(revision) => found.map(|found| Revision::of(&found.stat)) == revision,
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum PointerState {
    /// What the compare-and-set of the pointer will expect.
    Known(PriorState),
    /// There is no pointer, and it cannot be created, because its parent was just deleted. Callers
    /// retry as after a conflict: the next `check_pointer` creates the parent again.
    ParentDeleted,
}

pub(super) enum PointerCheck {
    AsExpected(PointerState),
    Failed(Reason),
}

const TIMED_OUT: PointerCheck = PointerCheck::Failed(Reason::GaveUp);

impl Store {
    /// Makes the release `name` current. Declines if the pointer is not as `expected`, or if the
    /// release is missing, unpublished or damaged.
    pub(super) async fn point_to(&self, expected: ExpectedPointer, name: &str) -> Result<Outcome<()>, Error> {
        let mut retries = RetryLoop::begin(&self.client, self.retry).await?;
        loop {
            let pointer = match self.check_pointer(&retries, expected).await? {
                PointerCheck::AsExpected(pointer) => pointer,
                PointerCheck::Failed(reason) => return Ok(Outcome::NotApplied(reason)),
            };

            let path = self.paths.release(name);
            let Timed::Done(found) = retries.retry_step(|| Found::read_after_sync(&self.client, &path)).await? else {
                return Ok(timed_out());
            };
            let Some(Found { data, stat }) = found.filter(is_published) else {
                return Ok(Outcome::NotApplied(Reason::Declined));
            };
            // Reading all settings verifies the release: the inner error means that it is unusable.
            let Timed::Done(verified) = retries.retry_step(|| read_settings(&self.client, &path)).await? else {
                return Ok(timed_out());
            };
            if verified.is_err() {
                return Ok(Outcome::NotApplied(Reason::Declined));
            }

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
            if let Break(outcome) = retries.finish_attempt(attempt).await? {
                return Ok(outcome);
            }
        }
    }

    /// Reads the pointer, and compares it with `expected`.
    pub(super) async fn check_pointer(
        &self,
        retries: &RetryLoop<'_>,
        expected: ExpectedPointer,
    ) -> Result<PointerCheck, Error> {
        let Self { client, paths, .. } = self;
        let Timed::Done(mut pointer) = retries.retry_step(|| Found::read(client, &paths.current)).await? else {
            return Ok(TIMED_OUT);
        };
        if !expected.is_met_by(pointer.as_ref()) {
            // A lagging server may have shown an old pointer. So before declining, read again,
            // after a `sync` if the server can do one.
            match retries.retry_step(|| Found::read_after_sync_if_possible(client, &paths.current)).await? {
                Timed::Done(synced) if expected.is_met_by(synced.as_ref()) => pointer = synced,
                Timed::Done(_) => return Ok(PointerCheck::Failed(Reason::Declined)),
                Timed::Expired => return Ok(TIMED_OUT),
            }
        }
        match pointer {
            Some(pointer) => Ok(PointerCheck::AsExpected(PointerState::Known(PriorState::present(&pointer.stat)))),
            None => self.prepare_missing_pointer(retries).await,
        }
    }

    /// Ensures that the pointer's parent exists, and records its `Stat`. If the reply to the
    /// pointer's create is lost, comparing `Stat`s shows whether a child was created.
    async fn prepare_missing_pointer(&self, retries: &RetryLoop<'_>) -> Result<PointerCheck, Error> {
        let Self { client, paths, .. } = self;
        let stat_parent = || async {
            // Creating `<root>/releases` also creates `root`, the parent of the pointer.
            ensure_container(client, &paths.releases, self.acl.as_deref()).await?;
            client.exists(&paths.root).resend().await
        };
        let Timed::Done(parent) = retries.retry_step(stat_parent).await? else { return Ok(TIMED_OUT) };
        Ok(PointerCheck::AsExpected(match parent {
            Some(stat) => PointerState::Known(PriorState::Absent(ChildListState::of(&stat))),
            None => PointerState::ParentDeleted,
        }))
    }
}

pub(super) fn timed_out<T>() -> Outcome<T> {
    Outcome::NotApplied(Reason::GaveUp)
}
