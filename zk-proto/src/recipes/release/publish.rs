//! Publishes a release of [`ConfigReleases`](super::ConfigReleases): writes its settings, and sets
//! the *pointer*, the node that names the current release.
//!
//! A *release* is a node with a set of settings below it. Its data is the *manifest*: the number of
//! settings and their checksum.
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
            // `Applied` means that the pointer is as expected. Other outcomes contain no value, so
            // `map` only converts their type.
            let pointer = match self.check_pointer(&retries, expected).await? {
                Outcome::Applied(pointer) => pointer,
                other => return Ok(other.map(|_| String::new())),
            };
            // Reuse the draft only if the pointer has changed. Otherwise the draft itself has
            // caused the conflict, for example because it was pruned, and a new one is needed.
            let reused_draft = match last_draft.take() {
                Some((draft, previous_pointer)) if pointer != Some(previous_pointer) => Some(draft),
                Some(_) | None => None,
            };
            let name = match &reused_draft {
                Some(draft) => draft.name.clone(),
                None => match self.next_name(&retries).await? {
                    Some(name) => name,
                    None => return Ok(timed_out()),
                },
            };
            let batches = self.batches(&name, settings);
            let attempt = match (pointer, &batches[..]) {
                // The pointer's parent was deleted just now. The next attempt creates it again.
                (None, _) => WriteAttempt::Conflict,
                (Some(pointer), [] | [_]) => {
                    self.publish_in_one_transaction(&retries, pointer, &name, &manifest, &batches).await?
                }
                // Several batches: write them as a draft, and then set the pointer.
                (Some(pointer), _) => {
                    let written_draft = match reused_draft {
                        Some(draft) => Ok(draft),
                        None => Draft::begin(self, &retries, &name, &batches).await?,
                    };
                    let (attempt, unpublished_draft) = match written_draft {
                        Ok(draft) => draft.publish(&retries, pointer, manifest.clone()).await?,
                        Err(failed_attempt) => (failed_attempt, None),
                    };
                    last_draft = unpublished_draft.map(|draft| (draft, pointer));
                    attempt
                }
            };
            // `None` asks for another attempt. After a conflict, `conclude` backs off first.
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

    /// Divides the settings of the release `name` into transactions. Each batch uses at most half
    /// of a transaction's size limit, which leaves room for the pointer and the manifest (the
    /// number of settings and their checksum).
    fn batches<'a>(&self, name: &str, settings: &'a Settings) -> Vec<Vec<Part<'a>>> {
        let budget = WriteBudget::new(&self.client);
        let size = |part: &Part<'_>| budget.size(&self.setting(part));
        layout::batches(&self.paths.release(name), settings, self.batch, budget.limit / 2, size)
    }

    /// Writes the release `name` and sets the pointer to it, if the pointer is still in the state
    /// `pointer`.
    async fn publish_in_one_transaction(
        &self,
        retries: &RetryLoop<'_>,
        pointer: PriorState,
        name: &str,
        manifest: &Bytes,
        batches: &[Vec<Part<'_>>],
    ) -> Result<WriteAttempt, Error> {
        let path = self.paths.release(name);
        let release = self.create(&path, manifest.clone(), CreateMode::Persistent);
        let settings = batches.iter().flatten().map(|part| self.setting(part));
        let ops: Vec<_> = core::iter::once(release).chain(settings).collect();
        // Send `ops` and the pointer's update in one multi. If the reply is lost, the published
        // release proves that the multi was applied.
        let switch = Switch { before: pointer, name, proof: Proof::Published, session: None };
        let attempt = self.switch(retries, &switch, &ops).await?;
        if let WriteAttempt::Applied(()) = attempt {
            // Charge this one transaction to the budget that limits the average size of
            // transactions.
            let transactions = 1;
            WriteBudget::new(&self.client).settle(&ops, transactions);
        }
        Ok(attempt)
    }
}
