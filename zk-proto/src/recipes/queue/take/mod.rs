//! Takes an item from a queue: chooses an *entry* (the node that stores an item), waits for one if
//! necessary, and [deletes](one_entry) it. Work queues take their items in a different way.
//!
//! The consumer chooses from one of two lists:
//!
//! * For a short queue, each take reads the child list.
//! * For a long queue, that would be too expensive. The client caches the child list from one take
//!   to the next, as the [*kept list*](super::entries::backlog).
//!
//! `Store::backlog` holds the kept list. A chosen entry is *overtaken* if another must be taken
//! first. An entry's *rank* is the priority or due time in its name.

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
    backlog::Choice,
    item::Taken,
    name_format::{Entry, Label},
    random::with_random_start,
    store::{Store, TIMED_OUT_UNAPPLIED, WatchedChildren, in_one_session},
};
use crate::{
    SessionId,
    client::{Error, WatchEnd},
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

/// A function that returns the wall-clock time.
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

    /// Returns the time until an entry is due.
    fn until_due(&self, entry: &Entry<'_>) -> Duration {
        match (&self.clock, entry.label) {
            (Some(clock), Label::Rank(due)) => until(due, (clock.0)()),
            (None, _) | (Some(_), Label::Nothing | Label::Id(_)) => Duration::ZERO,
        }
    }
}

/// Returns the milliseconds since 1970, as they are written in names.
pub(super) fn millis(time: SystemTime) -> i64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the time from `now` to `due`, which is in milliseconds since 1970. Zero if it has
/// passed.
fn until(due: i64, now: SystemTime) -> Duration {
    Duration::from_millis(u64::try_from(due.saturating_sub(millis(now))).unwrap_or(0))
}

/// The result of taking from a list of entries.
enum Search {
    Taken(Taken),
    /// Other consumers were faster, or the session of the list has ended. List again.
    Stale,
    /// There is no entry, or none is due before `until_due` has passed.
    Nothing {
        until_due: Option<Duration>,
        /// The kept list's count of added entries. The take waits for it to change. Without a kept
        /// list, it is 0 and unused.
        arrivals: u64,
    },
    TimedOut,
}

impl Store {
    /// Takes the first entry, waiting for one if necessary. Returns `None` on timeout.
    pub(super) fn take<'a>(
        &'a self,
        options: &'a TakeOptions,
        wait_limit: WaitLimit,
    ) -> BoxFuture<'a, Result<Option<Taken>, Error>> {
        Box::pin(self.take_or_wait(options, wait_limit))
    }

    /// The body of `take`. Each `wait_limit.wait_for` returns `None` when the caller's time is up.
    async fn take_or_wait(&self, options: &TakeOptions, mut wait_limit: WaitLimit) -> Result<Option<Taken>, Error> {
        let consumer_lock = match &options.consumer_lock {
            Some(lock) => match wait_limit.wait_for(lock.acquire()).await? {
                // Continue without the lock, which only spares other consumers a wake-up. Failing
                // would keep consumers from draining a queue that is at its quota, and from waiting
                // for an item on a read-only server.
                Some(Err(Error::Server(ErrorCode::QuotaExceeded | ErrorCode::NotReadOnly))) => None,
                Some(guard) => Some(guard?),
                None => return Ok(None),
            },
            None => None,
        };
        let taken = loop {
            let Some(keeps_list) = wait_limit.wait_for(self.start_or_reuse_kept_list()).await? else { return Ok(None) };
            // A long queue: take from the kept list, or wait until it changes.
            if keeps_list? {
                match self.take_from_kept_list(options, &mut wait_limit).await? {
                    Search::Taken(taken) => break taken,
                    Search::TimedOut => return Ok(None),
                    Search::Stale => {}
                    Search::Nothing { until_due, arrivals } => {
                        let changed = async {
                            self.backlog.changed(arrivals).await;
                            Ok(())
                        };
                        match wait_limit.wait_for(self.changed_or_due(until_due, changed)).await? {
                            Some(waited) => waited?,
                            None => return Ok(None),
                        }
                    }
                }
                continue;
            }
            // A short queue: list it, and take from that list or wait for its watch.
            let list = in_one_session(&self.client, |session| self.list_and_watch(session, &self.path));
            let Some(listed) = wait_limit.wait_for(list).await? else { return Ok(None) };
            let (session, WatchedChildren { names, mut watcher }) = listed?;
            let until_due = match self.take_from_child_list(session, names.iter(), options, &mut wait_limit).await? {
                Search::Taken(taken) => break taken,
                Search::TimedOut => return Ok(None),
                Search::Stale => continue,
                Search::Nothing { until_due, .. } => until_due,
            };
            let changed = self.changed_or_due(until_due, watcher.changed());
            match wait_limit.wait_for(changed).await? {
                Some(waited) => waited?,
                None => return Ok(None),
            }
        };
        // Releases the lock in the background, so that the next consumer gets its turn.
        drop(consumer_lock);
        Ok(Some(taken))
    }

    /// Takes the first entry, if there is one.
    pub(super) fn try_take<'a>(&'a self, options: &'a TakeOptions) -> BoxFuture<'a, Result<Option<Taken>, Error>> {
        Box::pin(async move {
            let mut wait_limit = WaitLimit::request_timeout(&self.client);
            loop {
                let keeps_list = wait_limit.wait_or_fail(self.start_or_reuse_kept_list()).await?;
                let search = if keeps_list {
                    self.take_from_kept_list(options, &mut wait_limit).await?
                } else {
                    let list = in_one_session(&self.client, |session| self.list_children(session, &self.path));
                    let (session, Some(names)) = wait_limit.wait_or_fail(list).await? else {
                        return Ok(None);
                    };
                    self.take_from_child_list(session, names.iter(), options, &mut wait_limit).await?
                };
                match search {
                    Search::Taken(taken) => return Ok(Some(taken)),
                    Search::Stale => {}
                    Search::Nothing { .. } => return Ok(None),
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
        let entries = self.name_format.in_order(names);
        self.backlog.note_length(entries.len(), self.keep_list_above);
        let Some(first) = entries.first() else { return Ok(Search::Nothing { until_due: None, arrivals: 0 }) };
        let until_due = options.until_due(first);
        if !until_due.is_zero() {
            return Ok(Search::Nothing { until_due: Some(until_due), arrivals: 0 });
        }
        let due_count = entries.partition_point(|entry| options.until_due(entry).is_zero());
        for entry in with_random_start(&self.client, &entries[..due_count], options.among) {
            // Only a choice from the kept list is checked again before the delete.
            let is_overtaken = || false;
            match self.take_entry(session, entry.name, wait_limit, is_overtaken).await {
                Ok(TakeOutcome::Ours(item)) => return Ok(Search::Taken(Taken::Item(item))),
                Ok(TakeOutcome::Unknown(item)) => return Ok(Search::Taken(Taken::Unknown(item))),
                // The queue has changed, so a more urgent entry may have been put.
                Ok(TakeOutcome::Gone) if self.name_format.is_ranked() => return Ok(Search::Stale),
                // Switch to a kept list. Working through this outdated list, the consumer would
                // never catch up with the other consumers.
                Ok(TakeOutcome::Gone) if self.backlog.wants_list(session) => return Ok(Search::Stale),
                Ok(TakeOutcome::Gone | TakeOutcome::Overtaken) => {}
                Ok(TakeOutcome::TimedOut) => return Ok(Search::TimedOut),
                Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => return Ok(Search::Stale),
                Err(error) => return Err(error),
            }
        }
        Ok(Search::Stale)
    }

    /// Takes an entry from the kept list: the client's cached list of a long queue.
    async fn take_from_kept_list(&self, options: &TakeOptions, wait_limit: &mut WaitLimit) -> Result<Search, Error> {
        // The event for an entry that was put just before this take may not have arrived yet. It
        // arrives before the reply to the take's first read, so the first choice is checked again
        // after that read. With `among`, the order is approximate, and no check is needed.
        let mut is_first_choice = true;
        loop {
            let chosen = match self.choose_from_kept_list(options.among, |entry| options.until_due(entry)) {
                Choice::Entry(chosen) => chosen,
                Choice::NotDue { until_due, arrivals } => {
                    return Ok(Search::Nothing { until_due: Some(until_due), arrivals });
                }
                Choice::NoList => return Ok(Search::Stale),
            };
            let must_recheck = is_first_choice && options.among <= 1;
            is_first_choice = false;
            let is_overtaken = || must_recheck && chosen.is_overtaken();
            match self.take_entry(chosen.session(), chosen.name(), wait_limit, is_overtaken).await {
                Ok(TakeOutcome::Ours(item)) => {
                    chosen.mark_gone();
                    return Ok(Search::Taken(Taken::Item(item)));
                }
                Ok(TakeOutcome::Unknown(item)) => return Ok(Search::Taken(Taken::Unknown(item))),
                Ok(TakeOutcome::Gone) => chosen.mark_gone(),
                Ok(TakeOutcome::Overtaken) => {}
                Ok(TakeOutcome::TimedOut) => return Ok(Search::TimedOut),
                Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => {
                    self.backlog.drop_kept_list();
                    return Ok(Search::Stale);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until the list changes, or an entry of it is due.
    async fn changed_or_due<T>(
        &self,
        until_due: Option<Duration>,
        changed: impl Future<Output = Result<T, WatchEnd>>,
    ) -> Result<(), Error> {
        let mut wait_limit = match until_due {
            Some(until_due) => WaitLimit::after(&self.client, until_due.min(CLOCK_CHECK_INTERVAL)),
            None => WaitLimit::unlimited(),
        };
        // If the session has ended, the next list reports it.
        wait_limit.wait_for(changed).await.map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_in_the_past_is_due_at_once() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(5_000);
        for (due, expected) in [(0, 0), (4_999, 0), (5_000, 0), (5_001, 1), (65_000, 60_000), (i64::MIN, 0)] {
            assert_eq!(until(due, now), Duration::from_millis(expected), "{due}");
        }
        assert_eq!(millis(SystemTime::UNIX_EPOCH - Duration::from_secs(1)), 0, "times before 1970 become 0");
        assert_eq!(millis(now), 5_000);
    }
}
