//! Takes an item from a queue: chooses an *entry* (the node that stores an item), waits for one if
//! necessary, and [deletes](one_entry) it. Work queues take their items in a different way.
//!
//! The consumer chooses from one of two lists:
//!
//! * For a short queue, each take reads the child list.
//! * For a long queue, that would be too expensive. The client [caches](super::entries::list_cache)
//!   the child list from one take to the next.

mod delete;
mod delete_with_receipt;
mod one_entry;
mod wait_limit;

use std::{
    fmt,
    future::Future,
    sync::Arc,
    time::{Duration, SystemTime},
};

use super::entries::{
    item::Taken,
    list_cache::choose::Choice,
    name_format::{Entry, Label},
    random::with_random_start,
    store::{Store, TIMED_OUT_UNAPPLIED, WatchedChildren, in_one_session},
};
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::{
        lock::Lock,
        support::{futures::BoxFuture, session::ErrorClass},
    },
};

use one_entry::TakeOutcome;

pub(super) use wait_limit::WaitLimit;

/// The longest time that a consumer waits for an entry to become due before it reads the wall clock
/// again, because the clock may have been set.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct WallClock(pub(super) Arc<dyn Fn() -> SystemTime + Send + Sync>);

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WallClock").finish_non_exhaustive()
    }
}

/// The settings of a queue for its consumers.
#[derive(Clone, Debug)]
pub(super) struct TakeOptions {
    /// The consumer picks at random among this many entries at the head of the queue.
    pub(super) among: usize,
    /// The lock through which waiting consumers take turns, if `in_turn` is set.
    pub(super) consumer_lock: Option<Lock>,
    /// The clock that decides which entries are due, in a delay queue.
    pub(super) clock: Option<WallClock>,
}

impl TakeOptions {
    pub(super) fn new() -> Self {
        Self { among: 1, consumer_lock: None, clock: None }
    }

    fn until_due(&self, entry: &Entry<'_>) -> Duration {
        match (&self.clock, entry.label) {
            (Some(clock), Label::Rank(due)) => time_until(due, (clock.0)()),
            (None, _) | (Some(_), Label::Nothing | Label::Id(_)) => Duration::ZERO,
        }
    }
}

/// Returns the milliseconds since 1970, as they are written in names.
pub(super) fn unix_millis(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

fn time_until(due_unix_millis: i64, now: SystemTime) -> Duration {
    Duration::from_millis(u64::try_from(due_unix_millis.saturating_sub(unix_millis(now))).unwrap_or(0))
}

/// The result of trying the entries of one list, without waiting for new ones.
enum Search {
    Taken(Taken),
    /// Other consumers were faster, or the session of the list has ended.
    ListAgain,
    /// There is no entry, or none is due before `until_due` has passed.
    NoneDue {
        until_due: Option<Duration>,
        /// The cached list's count of added entries. The take waits for it to change. Without a
        /// cached list, it is 0 and unused.
        insertions: u64,
    },
    TimedOut,
}

/// What follows one attempt to take an entry or to wait for one.
enum NextStep {
    Return(Taken),
    Retry,
    TimeOut,
}

impl Store {
    /// Takes the first entry, waiting for one if necessary. Returns `None` on timeout.
    pub(super) fn take<'a>(
        &'a self,
        options: &'a TakeOptions,
        mut wait_limit: WaitLimit,
    ) -> BoxFuture<'a, Result<Option<Taken>, Error>> {
        Box::pin(async move {
            // `timeout` yields `None` when time is up, and fails only if the driver is gone.
            let _lock_guard = match &options.consumer_lock {
                Some(lock) => match wait_limit.timeout(lock.acquire()).await? {
                    Some(Ok(guard)) => Some(guard),
                    Some(Err(error)) if may_skip_lock(&error) => None,
                    Some(Err(error)) => return Err(error),
                    None => return Ok(None),
                },
                None => None,
            };
            loop {
                let is_cached = match wait_limit.timeout(self.prepare_cached_list()).await? {
                    Some(result) => result?,
                    None => return Ok(None),
                };
                let next = if is_cached {
                    self.take_or_wait_cached(options, &mut wait_limit).await?
                } else {
                    self.take_or_wait_uncached(options, &mut wait_limit).await?
                };
                match next {
                    NextStep::Return(taken) => return Ok(Some(taken)),
                    NextStep::Retry => {}
                    NextStep::TimeOut => return Ok(None),
                }
            }
        })
    }

    /// Takes from the cached list, or waits until an entry is added or due.
    async fn take_or_wait_cached(&self, options: &TakeOptions, limit: &mut WaitLimit) -> Result<NextStep, Error> {
        match self.take_from_cached_list(options, limit).await? {
            Search::Taken(taken) => Ok(NextStep::Return(taken)),
            Search::TimedOut => Ok(NextStep::TimeOut),
            Search::ListAgain => Ok(NextStep::Retry),
            Search::NoneDue { until_due, insertions } => {
                self.wait_until_changed_or_due(self.list_cache.wait_for_insertion(insertions), until_due, limit).await
            }
        }
    }

    /// Lists the queue and takes from that list, or waits until it changes or an entry is due.
    async fn take_or_wait_uncached(&self, options: &TakeOptions, limit: &mut WaitLimit) -> Result<NextStep, Error> {
        let list = in_one_session(&self.client, |session| self.list_and_watch(session, &self.path));
        let Some(listed) = limit.timeout(list).await? else { return Ok(NextStep::TimeOut) };
        let (session, WatchedChildren { names, mut watcher }) = listed?;
        let until_due = match self.take_from_child_list(session, names.iter(), options, limit).await? {
            Search::Taken(taken) => return Ok(NextStep::Return(taken)),
            Search::TimedOut => return Ok(NextStep::TimeOut),
            Search::ListAgain => return Ok(NextStep::Retry),
            Search::NoneDue { until_due, .. } => until_due,
        };
        self.wait_until_changed_or_due(watcher.changed(), until_due, limit).await
    }

    /// Takes the first entry, if there is one.
    pub(super) fn try_take<'a>(&'a self, options: &'a TakeOptions) -> BoxFuture<'a, Result<Option<Taken>, Error>> {
        Box::pin(async move {
            let mut wait_limit = WaitLimit::request_timeout(&self.client);
            loop {
                let is_cached = wait_limit.timeout_as_error(self.prepare_cached_list()).await?;
                let search = if is_cached {
                    self.take_from_cached_list(options, &mut wait_limit).await?
                } else {
                    let list = in_one_session(&self.client, |session| self.list_children(session, &self.path));
                    let (session, Some(names)) = wait_limit.timeout_as_error(list).await? else {
                        return Ok(None);
                    };
                    self.take_from_child_list(session, names.iter(), options, &mut wait_limit).await?
                };
                match search {
                    Search::Taken(taken) => return Ok(Some(taken)),
                    Search::ListAgain => {}
                    Search::NoneDue { .. } => return Ok(None),
                    Search::TimedOut => return Err(TIMED_OUT_UNAPPLIED),
                }
            }
        })
    }

    /// Takes one of the listed entries, in the session of the list.
    async fn take_from_child_list(
        &self,
        session: SessionId,
        names: impl Iterator<Item = &str>,
        options: &TakeOptions,
        wait_limit: &mut WaitLimit,
    ) -> Result<Search, Error> {
        let entries = self.name_format.parse_sorted(names);
        self.list_cache.set_listed_length(entries.len(), self.keep_list_above);
        let Some(first) = entries.first() else { return Ok(Search::NoneDue { until_due: None, insertions: 0 }) };
        let until_due = options.until_due(first);
        if !until_due.is_zero() {
            return Ok(Search::NoneDue { until_due: Some(until_due), insertions: 0 });
        }
        let due_count = entries.partition_point(|entry| options.until_due(entry).is_zero());
        for entry in with_random_start(&self.client, &entries[..due_count], options.among) {
            // Only a choice from the cached list is checked again before the delete.
            let is_overtaken = || false;
            match self.take_entry(session, entry.name, wait_limit, is_overtaken).await {
                Ok(TakeOutcome::Taken(item)) => return Ok(Search::Taken(Taken::Item(item))),
                Ok(TakeOutcome::Unknown(item)) => return Ok(Search::Taken(Taken::Unknown(item))),
                // The queue has changed, so a more urgent entry may have been put.
                Ok(TakeOutcome::Gone) if self.name_format.is_ranked() => return Ok(Search::ListAgain),
                // Switch to a cached list. Working through this outdated list, the consumer would
                // never catch up with the other consumers.
                Ok(TakeOutcome::Gone) if self.list_cache.will_start_caching(session) => return Ok(Search::ListAgain),
                Ok(TakeOutcome::Gone | TakeOutcome::Overtaken) => {}
                Ok(TakeOutcome::TimedOut) => return Ok(Search::TimedOut),
                Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => return Ok(Search::ListAgain),
                Err(error) => return Err(error),
            }
        }
        Ok(Search::ListAgain)
    }

    async fn take_from_cached_list(&self, options: &TakeOptions, wait_limit: &mut WaitLimit) -> Result<Search, Error> {
        // The list may lack an entry that was put just before this take. Its event arrives while
        // `take_entry` reads the chosen entry. If the new entry sorts first, it *overtakes* the
        // choice, and the loop chooses again. With `among`, the order is only approximate anyway.
        let mut must_recheck = options.among <= 1;
        loop {
            let chosen = match self.choose_from_cached_list(options.among, |entry| options.until_due(entry)) {
                Choice::Entry(chosen) => chosen,
                Choice::NotDue { until_due, insertions } => {
                    return Ok(Search::NoneDue { until_due: Some(until_due), insertions });
                }
                Choice::NoList => return Ok(Search::ListAgain),
            };
            let is_overtaken = || must_recheck && chosen.is_overtaken();
            match self.take_entry(chosen.session(), chosen.name(), wait_limit, is_overtaken).await {
                Ok(TakeOutcome::Taken(item)) => {
                    chosen.mark_gone();
                    return Ok(Search::Taken(Taken::Item(item)));
                }
                Ok(TakeOutcome::Unknown(item)) => return Ok(Search::Taken(Taken::Unknown(item))),
                Ok(TakeOutcome::Gone) => chosen.mark_gone(),
                Ok(TakeOutcome::Overtaken) => {}
                Ok(TakeOutcome::TimedOut) => return Ok(Search::TimedOut),
                Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => {
                    self.list_cache.drop_cached_list();
                    return Ok(Search::ListAgain);
                }
                Err(error) => return Err(error),
            }
            must_recheck = false;
        }
    }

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
        match caller_limit.timeout(due_limit.timeout(changed)).await? {
            // If the session has ended, the next listing reports it.
            Some(waited) => waited.map(|_| NextStep::Retry),
            None => Ok(NextStep::TimeOut),
        }
    }
}

/// Returns whether a take continues although it could not acquire the consumer lock, which only
/// spares other consumers a wake-up. Failing would keep consumers from draining a queue that is at
/// its quota, and from waiting for an item on a read-only server.
fn may_skip_lock(error: &Error) -> bool {
    matches!(error, Error::Server(ErrorCode::QuotaExceeded | ErrorCode::NotReadOnly))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_in_the_past_is_due_at_once() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(5_000);
        for (due, expected) in [(0, 0), (4_999, 0), (5_000, 0), (5_001, 1), (65_000, 60_000), (i64::MIN, 0)] {
            assert_eq!(time_until(due, now), Duration::from_millis(expected), "{due}");
        }
        assert_eq!(unix_millis(SystemTime::UNIX_EPOCH - Duration::from_secs(1)), 0, "times before 1970 become 0");
        assert_eq!(unix_millis(now), 5_000);
    }
}
