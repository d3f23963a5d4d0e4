//! Takes an item from a queue: chooses an *entry* (the node that stores an item), waits for one if
//! necessary, and [deletes](one_entry) it. A delayed entry can be taken only once it is *due*.
//!
//! * For a short queue, each take [reads the child list](uncached).
//! * For a long queue, that would be too expensive. The client [caches](cached)
//!   the child list from one take to the next.

mod cached;
mod delete;
mod delete_with_receipt;
mod one_entry;
mod options;
mod uncached;
mod wait_limit;

use std::time::Duration;

use self::wait_limit::Waited;
use super::entries::{
    item::Taken,
    store::{Store, TIMED_OUT_UNAPPLIED, in_one_session},
};
use crate::{client::Error, code::ErrorCode, recipes::support::futures::BoxFuture};

pub(super) use options::{TakeOptions, WallClock, unix_millis};
pub(super) use wait_limit::WaitLimit;

/// The longest time that a consumer waits for an entry to become due before it reads the wall clock
/// again, because the clock may have jumped.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The result of trying the entries of one list, without waiting for new ones.
enum Search<WaitFor> {
    Taken(Taken),
    /// Other consumers were faster, or the session has ended.
    ListAgain,
    /// The queue is empty, or no entry is due yet.
    NoneDue(WaitFor),
    TimedOut,
}

impl<WaitFor> Search<WaitFor> {
    /// Returns the next step of `try_take`, for which a timeout is an error.
    fn without_waiting(self) -> Result<NextStep, Error> {
        match self {
            Self::Taken(taken) => Ok(NextStep::Return(taken)),
            Self::ListAgain => Ok(NextStep::Retry),
            Self::NoneDue(_) => Ok(NextStep::ReturnNothing),
            Self::TimedOut => Err(TIMED_OUT_UNAPPLIED),
        }
    }
}

enum NextStep {
    Return(Taken),
    Retry,
    ReturnNothing,
}

impl Store {
    /// Takes the first entry, waiting for one if necessary. Returns `None` on timeout.
    pub(super) fn take<'a>(
        &'a self,
        options: &'a TakeOptions,
        mut wait_limit: WaitLimit,
    ) -> BoxFuture<'a, Result<Option<Taken>, Error>> {
        Box::pin(async move {
            // The optional lock lets one consumer wait at a time, so that a new item does not wake
            // them all. Dropping the guard gives the next consumer its turn.
            let _lock_guard = match &options.consumer_lock {
                Some(lock) => match wait_limit.timeout(lock.acquire()).await {
                    Waited::Ready(Ok(guard)) => Some(guard),
                    Waited::Ready(Err(error)) if may_skip_lock(&error) => None,
                    Waited::Ready(Err(error)) | Waited::DriverGone(error) => return Err(error),
                    Waited::TimedOut => return Ok(None),
                },
                None => None,
            };
            loop {
                let has_cached_list = match wait_limit.timeout(self.prepare_cached_list()).await {
                    Waited::Ready(prepared) => prepared?,
                    Waited::TimedOut => return Ok(None),
                    Waited::DriverGone(error) => return Err(error),
                };
                let next = if has_cached_list {
                    self.take_or_wait_cached(options, &mut wait_limit).await?
                } else {
                    self.take_or_wait_uncached(options, &mut wait_limit).await?
                };
                match next {
                    NextStep::Return(taken) => return Ok(Some(taken)),
                    NextStep::Retry => {}
                    NextStep::ReturnNothing => return Ok(None),
                }
            }
        })
    }

    /// Takes the first entry, if there is one. It awaits no item, so it needs no consumer lock.
    pub(super) fn try_take<'a>(&'a self, options: &'a TakeOptions) -> BoxFuture<'a, Result<Option<Taken>, Error>> {
        Box::pin(async move {
            let mut wait_limit = WaitLimit::request_timeout(&self.client);
            loop {
                let has_cached_list = wait_limit.timeout_as_error(self.prepare_cached_list()).await?;
                let next = if has_cached_list {
                    self.take_from_cached_list(options, &mut wait_limit).await?.without_waiting()?
                } else {
                    let list = in_one_session(&self.client, |session| self.children_if_exists(session, &self.path));
                    let (session, Some(names)) = wait_limit.timeout_as_error(list).await? else {
                        return Ok(None);
                    };
                    self.take_from_child_list(session, names.iter(), options, &mut wait_limit)
                        .await?
                        .without_waiting()?
                };
                match next {
                    NextStep::Return(taken) => return Ok(Some(taken)),
                    NextStep::Retry => {}
                    NextStep::ReturnNothing => return Ok(None),
                }
            }
        })
    }

    /// Waits until the queue has `changed`, an entry may be due, or the caller's time is up.
    async fn wait_until_changed_or_due(
        &self,
        changed: impl Future,
        until_due: Option<Duration>,
        caller_limit: &mut WaitLimit,
    ) -> Result<NextStep, Error> {
        let mut due_limit = match until_due {
            Some(until_due) => WaitLimit::after(&self.client, until_due.min(CLOCK_CHECK_INTERVAL)),
            None => WaitLimit::unlimited(),
        };
        match caller_limit.timeout(due_limit.timeout(changed)).await {
            Waited::DriverGone(error) | Waited::Ready(Waited::DriverGone(error)) => Err(error),
            // The retry lists the queue again, which also detects the end of the session.
            Waited::Ready(_changed_or_due) => Ok(NextStep::Retry),
            Waited::TimedOut => Ok(NextStep::ReturnNothing),
        }
    }
}

/// Returns whether a take continues after it has failed to acquire the consumer lock.
///
/// A full quota or a read-only server prevents creating the lock's node, but consumers must still
/// drain the queue or wait for items. The lock only avoids needless wake-ups, so they skip it.
fn may_skip_lock(error: &Error) -> bool {
    matches!(error, Error::Server(ErrorCode::QuotaExceeded | ErrorCode::NotReadOnly))
}
