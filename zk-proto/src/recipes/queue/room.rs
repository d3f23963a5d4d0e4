//! Makes a producer respect the size limit of a queue.
//!
//! The limit counts only entries. If `/mail` has 99 entries and a foreign child such as
//! `/mail/config`, a limit of 100 leaves room for one more. A put counts the entries, and asks
//! for one of the client's [slots](super::slots). If it has to wait, a background task watches the
//! queue for it, in one of two ways:
//!
//! * **By list:** it lists the children, which also sets a one-shot watch, and counts the entries.
//!   This is expensive for a long queue, because each take wakes every waiting producer.
//! * **By `Stat`:** it sets a persistent watch, which is possible without listing. After each
//!   change, it reads the child count from the `Stat`, and subtracts a cached count of foreign
//!   children. That count rarely changes, so an occasional list is enough to refresh it.

use core::time::Duration;
use std::sync::{Arc, PoisonError};

use super::{
    entries::{
        item::WhenFull,
        store::{ForeignCount, Store, WatchedChildren, in_one_session, num_children},
    },
    slots::{Admission, Count, Slot, Slots},
};
use crate::{
    client::{Error, ErrorKind, Watcher},
    code::AddWatchMode,
    recipes::{
        requests::{
            recheck::next_answered_check,
            session::{client_ended_error, retry_in_session, wait_for_close},
        },
        tasks::futures::{FutureExt, first},
    },
    record::Stat,
};

/// With a limit up to this, a waiting producer simply lists the queue after each change. Such a
/// list is about 1 kB.
const MAX_LIMIT_FOR_LISTING: usize = 20;

/// How long a producer reuses its count of foreign children while the queue changes. Meanwhile, the
/// count can be too high or too low.
const RECOUNT_INTERVAL: Duration = Duration::from_mins(1);

/// How long a put that may not wait for room waits for the client's earlier puts, if the room
/// depends on them. Their replies precede that of its count, so they normally finish at once. But a
/// put whose future is not polled never does.
const WAIT_FOR_EARLIER_PUTS: Duration = Duration::from_secs(1);

impl Store {
    /// Gets room for a put of this many `entries`. The put must keep the slot until it has its
    /// result. Returns `None` if the queue has no limit.
    pub(super) async fn reserve_room(&self, entries: usize) -> Result<Option<Slot>, Error> {
        let Some((limit, when_full)) = self.limit else { return Ok(None) };
        let slots = Slots::of_queue(&self.client, &self.path, limit);
        // The request timeout does not apply to the wait for room. The item has not been sent yet,
        // so a timeout is reported as not applied.
        let slot = self.before_request_timeout(self.try_reserve(&slots, entries, when_full)).await?;
        match (slot, when_full) {
            (Some(slot), _) => Ok(Some(slot)),
            (None, WhenFull::Refuse) => Err(ErrorKind::QueueFull.into()),
            (None, WhenFull::Wait) => {
                slots.wait_for_slot(&self.client, entries, || self.spawn_admission_task(slots.clone())).await.map(Some)
            }
        }
    }

    /// Returns `None` if the queue is full.
    async fn try_reserve(
        &self,
        slots: &Arc<Slots>,
        entries: usize,
        when_full: WhenFull,
    ) -> Result<Option<Slot>, Error> {
        loop {
            let count = if when_full == WhenFull::Wait && slots.limit() > MAX_LIMIT_FOR_LISTING {
                self.count_by_stat(slots).await?
            } else {
                // A stale foreign count could make the queue look full, and fail a producer that
                // does not wait. So count afresh, which is also cheap if the limit is small.
                self.count_afresh(slots).await?
            };
            match (slots.admit(count, entries), when_full) {
                (Admission::Admitted(slot), _) => return Ok(Some(slot)),
                (Admission::Full, _) | (Admission::Uncertain, WhenFull::Wait) => return Ok(None),
                (Admission::Uncertain, WhenFull::Refuse) => first! {
                    () = slots.earlier_puts_finished(count.before) => {},
                    slept = self.client.sleep(WAIT_FOR_EARLIER_PUTS) => return slept.map(|()| None),
                },
            }
        }
    }

    /// Starts the task that admits the waiting puts. If one of them watched the queue itself, the
    /// others would hang whenever its caller stopped polling it.
    fn spawn_admission_task(&self, slots: Arc<Slots>) {
        // The task must not keep the session open, so it shares neither the client nor the cache.
        let mut store = self.with_path_and_format(self.path.clone(), self.name_format);
        store.foreign_count = self.foreign_count.clone();
        self.client.spawn(move |client| {
            store.client = (*client).clone();
            async move {
                let served = first! {
                    () = slots.all_waiters_dropped() => Ok(()),
                    () = wait_for_close(&store.client) => Err(client_ended_error(&store.client)),
                    served = store.serve_waiters(&slots) => served,
                };
                if let Err(error) = served {
                    slots.fail_waiting(error);
                }
            }
        });
    }

    /// Counts the entries after each change, until it has admitted all waiting puts.
    async fn serve_waiters(&self, slots: &Slots) -> Result<(), Error> {
        loop {
            let watcher = if slots.limit() > MAX_LIMIT_FOR_LISTING { self.add_persistent_watch().await? } else { None };
            let has_waiters = match watcher {
                Some(watcher) => self.admit_by_stat(watcher, slots).await?,
                None => self.admit_by_list(slots).await?,
            };
            if !has_waiters {
                return Ok(());
            }
        }
    }

    /// Sets a persistent watch on the queue's node. Returns `None` if the server does not support
    /// such watches, or refuses this one.
    async fn add_persistent_watch(&self) -> Result<Option<Watcher>, Error> {
        let client = &self.client;
        let watch = |session| {
            retry_in_session(client, move || client.add_watch(&self.path, AddWatchMode::Persistent).in_session(session))
        };
        match in_one_session(client, watch).await {
            Ok((_session, watcher)) => Ok(Some(watcher)),
            Err(error) if matches!(error.kind(), ErrorKind::Server(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reads the `Stat` after each change, until the watch ends. Returns whether puts still wait.
    async fn admit_by_stat(&self, mut watcher: Watcher, slots: &Slots) -> Result<bool, Error> {
        let mut count = self.count_by_stat(slots).await?;
        while slots.admit_waiting(count) {
            count = first! {
                event = watcher.changed() => {
                    if event.is_err() {
                        return Ok(true);
                    }
                    // Skip the other events that have arrived: one read covers all of them.
                    while let Some(Ok(_)) = watcher.changed().now_or_never() {}
                    self.count_by_stat(slots).await?
                },
                () = slots.any_put_finished(count.before) => self.count_by_stat(slots).await?,
                // A server drops the event if an ACL denies reading the node at that moment. So
                // also poll the `Stat` periodically. No put has finished since the last count.
                checked = next_answered_check(&self.client, &self.path) => {
                    Count { entries: self.entries_by_stat(checked?, slots.limit()).await?, ..count }
                },
            };
        }
        Ok(false)
    }

    /// Lists and watches the queue. If puts still wait then, waits for the next change and returns
    /// true.
    async fn admit_by_list(&self, slots: &Slots) -> Result<bool, Error> {
        let before = slots.totals();
        let listed = in_one_session(&self.client, |session| self.list_and_watch(session, &self.path));
        let (_session, WatchedChildren { names, mut watcher }) = listed.await?;
        let count = Count { entries: self.count_entries(&names), before };
        drop(names);
        if !slots.admit_waiting(count) {
            return Ok(false);
        }
        first! {
            // Ignore the error: if the session has ended, the queue must be checked again too.
            _ = watcher.changed() => {},
            () = slots.any_put_finished(before) => {},
        }
        // A `Stat` is cheaper than another list, but counts foreign children too. If those make the
        // queue look full, the next call's list finds the room.
        let before = slots.totals();
        Ok(slots.admit_waiting(Count { entries: num_children(self.stat().await?), before }))
    }

    /// Counts the entries. Counts all children instead, without a list, if they are below the
    /// limit.
    async fn count_afresh(&self, slots: &Slots) -> Result<Count, Error> {
        let before = slots.totals();
        let children = num_children(self.stat().await?);
        if children < slots.limit() {
            return Ok(Count { entries: children, before });
        }
        let before = slots.totals();
        Ok(Count { entries: self.count_or_estimate(children).await?.entries, before })
    }

    async fn count_by_stat(&self, slots: &Slots) -> Result<Count, Error> {
        let before = slots.totals();
        let stat = self.stat().await?;
        Ok(Count { entries: self.entries_by_stat(stat, slots.limit()).await?, before })
    }

    /// Returns the entries of a queue with this `Stat`, or all its children if they are fewer than
    /// `limit`. Lists the queue if the cached count of foreign children is needed and out of date.
    async fn entries_by_stat(&self, stat: Option<Stat>, limit: usize) -> Result<usize, Error> {
        let children = num_children(stat);
        let Some(Stat { pzxid, .. }) = stat.filter(|_| children >= limit) else { return Ok(children) };
        let lock_count = || self.foreign_count.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.client.driver_time();
        // Reuse the cached count if no child has changed since (same `pzxid`), or if it is recent.
        let reusable = lock_count()
            .filter(|known| known.pzxid == pzxid || now.saturating_since(known.counted_at) < RECOUNT_INTERVAL);
        if let Some(foreign) = reusable {
            return Ok(children.saturating_sub(foreign.children));
        }
        let counts = self.count_or_estimate(children).await?;
        *lock_count() = Some(ForeignCount { children: counts.foreign, pzxid, counted_at: now });
        Ok(counts.entries)
    }
}
