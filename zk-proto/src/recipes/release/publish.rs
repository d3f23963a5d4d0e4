//! Publishes a new *release*, a version of a [`ConfigReleases`](super::ConfigReleases)
//! configuration.
//!
//! The client creates a node with a child for each setting. A [`Switch`] makes that release current
//! by writing its name to the *pointer* node, with a compare-and-set. For ten small settings, one
//! transaction does both. A thousand are first written in several transactions, as a [`Draft`].
//!
//! If another publisher sets the pointer first (a *conflict*), the retry reuses the draft. A server
//! keeps its last 500 transactions in memory, so rewriting the draft each time would fill its heap.

use core::ops::ControlFlow::Break;

use bytes::Bytes;

use super::{
    Settings,
    draft::{Draft, DraftAttempt},
    layout::{self, Manifest, ReleaseState, SettingNode},
    pointer::{ExpectedPointer, PointerCheck, PointerState, timed_out},
    store::Store,
    switch::{ReleaseWrite, Switch},
};
use crate::{
    client::Error,
    code::CreateMode,
    recipes::{
        support::{
            guid::Guid,
            retry::attempts::{RetryLoop, Timed, WriteAttempt},
            session::wait_for_session,
            write_budget::WriteBudget,
        },
        update::{Outcome, evidence::PriorState},
    },
};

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

impl Store {
    /// Publishes `settings` if the pointer is as `expected`, and returns the new release's name.
    pub(super) async fn publish(
        &self,
        expected: ExpectedPointer,
        settings: &Settings,
    ) -> Result<Outcome<String>, Error> {
        let mut retries = RetryLoop::begin(&self.client, self.retry).await?;
        let manifest = ReleaseState::Published(Manifest::of(settings)).encode();
        let mut unpublished: Option<UnpublishedDraft<'_>> = None;
        loop {
            let pointer = match self.check_pointer(&retries, expected).await? {
                PointerCheck::AsExpected(pointer) => pointer,
                PointerCheck::Failed(reason) => return Ok(Outcome::NotApplied(reason)),
            };
            let reused_draft = unpublished.take().and_then(|unpublished| unpublished.reuse(pointer));
            let name = match &reused_draft {
                Some(draft) => draft.name.clone(),
                None => match self.next_name(&retries).await? {
                    Timed::Done(name) => name,
                    Timed::Expired => return Ok(timed_out()),
                },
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
            if let Break(outcome) = retries.finish_attempt(attempt).await? {
                return Ok(outcome.map(|()| name));
            }
        }
    }

    /// Returns the name for a new release.
    async fn next_name(&self, retries: &RetryLoop<'_>) -> Result<Timed<String>, Error> {
        let Timed::Done(names) = retries.retry_step(|| self.names_or_create_parent()).await? else {
            return Ok(Timed::Expired);
        };
        let guid = retries.within_deadline(Guid::in_any_session(&self.client)).await?;
        Ok(guid.map_or(Timed::Expired, |guid| Timed::Done(layout::next_name(&names, guid))))
    }

    /// Divides the settings of the release `name` into transactions. Each batch uses at most half
    /// of a transaction's size limit, which leaves room for the pointer and the manifest.
    fn batches<'a>(&self, name: &str, settings: &'a Settings) -> Vec<Vec<SettingNode<'a>>> {
        let budget = WriteBudget::new(&self.client);
        let size = |node: &SettingNode<'_>| budget.size(&self.create_setting_op(node));
        layout::batches(&self.paths.release(name), settings, self.batch, budget.limit / 2, size)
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
            let applied_transactions = 1;
            WriteBudget::new(&self.client).send_padding_transactions(&ops, applied_transactions);
        }
        Ok(attempt)
    }
}
