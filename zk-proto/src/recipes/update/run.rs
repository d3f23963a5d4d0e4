//! The loop of an [`Update`]: reads the node, calls `change`, writes, and retries after a conflict.
//!
//! If `change` returns an error or has nothing to write, it may have seen old data on a lagging
//! server. So the loop rereads the node after a `sync`, and calls `change` again before it stops.

use core::ops::ControlFlow::Break;

use super::{Change, Effect, Found, Outcome, Reason, Update, send::Mutation};
use crate::{
    client::Error,
    recipes::support::{
        futures::BoxFuture,
        retry::attempts::{RetryLoop, Timed, WriteAttempt},
    },
    record::Stat,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadMode {
    Plain,
    /// After a `sync`, unless the server is read-only.
    Synced,
}

impl Update {
    /// Runs the update. An applied outcome has the node's new `Stat`, if there is one.
    ///
    /// Calls `on_not_applied` after a failed write, if no earlier write can have been applied
    /// either. A caller that cancels the update in its back-off then knows that it had no effect.
    pub(super) async fn run_with_retries<E: From<Error>>(
        &self,
        retries: RetryLoop<'_>,
        change: impl FnMut(Option<&Found>) -> Result<Change, E>,
        on_not_applied: Option<&(dyn Fn() + Sync)>,
    ) -> Result<Outcome<Option<Stat>>, E> {
        let mut may_be_applied = false;
        let result = self.read_modify_write(retries, change, on_not_applied, &mut may_be_applied).await;
        match result {
            // The last attempt was not applied, but an earlier one may have been.
            Ok(Outcome::NotApplied(_)) | Err(_) if may_be_applied => Ok(Outcome::Unknown),
            result => result,
        }
    }

    /// Sets `may_be_applied` once the result of any write is unknown.
    async fn read_modify_write<E: From<Error>>(
        &self,
        mut retries: RetryLoop<'_>,
        mut change: impl FnMut(Option<&Found>) -> Result<Change, E>,
        mut on_not_applied: Option<&(dyn Fn() + Sync)>,
        may_be_applied: &mut bool,
    ) -> Result<Outcome<Option<Stat>>, E> {
        let mut read_mode = ReadMode::Plain;
        loop {
            let Timed::Done(found) = retries.retry_step(|| self.read(read_mode)).await? else {
                return Ok(Outcome::NotApplied(Reason::GaveUp));
            };
            let mutation = match change(found.as_ref()) {
                Ok(Change::Set(data)) => Mutation::Set(data),
                Ok(Change::Delete) if found.is_some() => Mutation::Delete,
                // Nothing to write, but perhaps only because the data was old: read it again.
                Ok(_) | Err(_) if read_mode == ReadMode::Plain => {
                    read_mode = ReadMode::Synced;
                    continue;
                }
                Ok(_) => return Ok(Outcome::NotApplied(Reason::Declined)),
                Err(error) => return Err(error),
            };
            // A retry needs no `sync`: a write that is based on old data fails as a conflict.
            read_mode = ReadMode::Plain;
            let mut attempt = self.write(&retries, found.as_ref(), &mutation, on_not_applied).await?;
            if matches!(attempt, WriteAttempt::Unknown) {
                *may_be_applied = true;
                // The failure of a later write proves nothing now.
                on_not_applied = None;
                if self.effect == Effect::AtLeastOnce {
                    // The change may be applied twice, so retry as after a conflict.
                    attempt = WriteAttempt::Conflict;
                }
            }
            if let Break(outcome) = retries.finish_attempt(attempt).await? {
                return Ok(outcome);
            }
        }
    }

    /// Reads the node after a `sync`. A missing node is `None`.
    pub(in crate::recipes) async fn read_node(&self) -> Result<Timed<Option<Found>>, Error> {
        let retries = RetryLoop::begin(&self.client, self.retry).await?;
        retries.retry_step(|| self.read(ReadMode::Synced)).await
    }

    fn read(&self, mode: ReadMode) -> BoxFuture<'_, Result<Option<Found>, Error>> {
        Box::pin(async move {
            match mode {
                ReadMode::Plain => Found::read(&self.client, &self.path).await,
                ReadMode::Synced => Found::read_after_sync_if_possible(&self.client, &self.path).await,
            }
        })
    }
}
