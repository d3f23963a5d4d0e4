//! Publishes a release of [`ConfigReleases`](super::ConfigReleases): writes its settings, and sets
//! the *pointer*, the node that names the current release.
//!
//! A small release takes one transaction. A large one is first written as a [`Draft`], in several.

use bytes::Bytes;

use super::{
    Settings,
    draft::Draft,
    layout::{self, Manifest, Part, ReleaseState},
    store::{Expected, Proof, Store, Switch, timed_out},
};
use crate::{
    client::Error,
    code::CreateMode,
    recipes::{
        support::{
            guid::Guid,
            retry::attempts::{RetryLoop, WriteAttempt},
            write_budget::WriteBudget,
        },
        update::{Outcome, evidence::PriorState},
    },
};

impl Store {
    /// Publishes settings as a new release, and returns its name.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server refuses a request.
    pub(super) async fn publish(&self, expected: Expected, settings: &Settings) -> Result<Outcome<String>, Error> {
        let mut retries = RetryLoop::begin(&self.client, self.retry).await?;
        let manifest = ReleaseState::Published(Manifest::of(settings)).write();
        // The draft of the last attempt, and the pointer state that it expected. It is reused,
        // because writing a large release again after each lost race would fill the server's heap.
        let mut last_draft: Option<(Draft<'_>, PriorState)> = None;
        loop {
            let before = match self.check_pointer(&retries, expected).await? {
                Outcome::Applied(before) => before,
                other => return Ok(other.map(|_| String::new())),
            };
            // If the pointer is as it was, the conflict was about the draft.
            let draft = last_draft.take().filter(|(_, tried)| before != Some(*tried)).map(|(draft, _)| draft);
            let name = match &draft {
                Some(draft) => draft.name.clone(),
                None => match self.next_name(&retries).await? {
                    Some(name) => name,
                    None => return Ok(timed_out()),
                },
            };
            let batches = self.batches(&name, settings);
            let attempt = match (before, &batches[..]) {
                (None, _) => WriteAttempt::Conflict,
                (Some(before), [] | [_]) => self.publish_at_once(&retries, before, &name, &manifest, &batches).await?,
                (Some(before), _) => {
                    let draft = match draft {
                        Some(draft) => Ok(draft),
                        None => Draft::begin(self, &retries, &name, &batches).await?,
                    };
                    let (attempt, draft) = match draft {
                        Ok(draft) => draft.publish(&retries, before, manifest.clone()).await?,
                        Err(attempt) => (attempt, None),
                    };
                    last_draft = draft.map(|draft| (draft, before));
                    attempt
                }
            };
            if let Some(outcome) = retries.conclude(attempt).await? {
                return Ok(outcome.map(|()| name));
            }
        }
    }

    /// Returns the name for a new release, or `None` when the time is up.
    async fn next_name(&self, retries: &RetryLoop<'_>) -> Result<Option<String>, Error> {
        let Some(names) = retries.retry_step(|| self.names()).await? else { return Ok(None) };
        let guid = retries.in_time(Guid::in_any_session(&self.client)).await?;
        Ok(guid.map(|guid| layout::next_name(&names, guid)))
    }

    /// Divides the settings of the release `name` into transactions. They take half of the budget,
    /// which leaves room for the pointer and the manifest.
    fn batches<'a>(&self, name: &str, settings: &'a Settings) -> Vec<Vec<Part<'a>>> {
        let budget = WriteBudget::new(&self.client);
        let size = |part: &Part<'_>| budget.size(&self.setting(part));
        layout::batches(&self.paths.release(name), settings, self.batch, budget.limit / 2, size)
    }

    /// Writes the release `name` and sets the pointer to it, if the pointer is still in the state
    /// `before`.
    async fn publish_at_once(
        &self,
        retries: &RetryLoop<'_>,
        before: PriorState,
        name: &str,
        manifest: &Bytes,
        batches: &[Vec<Part<'_>>],
    ) -> Result<WriteAttempt, Error> {
        let path = self.paths.release(name);
        let release = self.create(&path, manifest.clone(), CreateMode::Persistent);
        let settings = batches.iter().flatten().map(|part| self.setting(part));
        let ops: Vec<_> = core::iter::once(release).chain(settings).collect();
        let switch = Switch { before, name, proof: Proof::Published, session: None };
        let attempt = self.switch(retries, &switch, &ops).await?;
        if let WriteAttempt::Applied(()) = attempt {
            WriteBudget::new(&self.client).settle(&ops, 1);
        }
        Ok(attempt)
    }
}
