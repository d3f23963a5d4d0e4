//! Makes a producer respect the size limit of a queue.
//!
//! The limit counts only entries. If `/mail` has 99 entries and a foreign child such as
//! `/mail/config`, a limit of 100 leaves room for one more. A producer can wait for room in two
//! ways:
//!
//! * *By list:* it lists the children, which also sets a one-shot watch, and counts the entries.
//!   This is expensive for a long queue, because each take wakes every waiting producer.
//! * *By `Stat`:* it sets a persistent watch, which is possible without listing. After each change,
//!   it reads the child count from the `Stat`, and subtracts a cached count of foreign children.
//!   That count rarely changes, so an occasional list is enough to refresh it.

use core::time::Duration;
use std::sync::PoisonError;

use super::entries::{
    item::WhenFull,
    store::{ForeignCount, Store, TIMED_OUT_UNAPPLIED, WatchedChildren, in_one_session, num_children},
};
use crate::{
    client::{Error, ErrorKind, Watcher},
    code::AddWatchMode,
    recipes::support::{
        futures::{FutureExt, first},
        recheck::next_answered_check,
        session::retry_in_session,
    },
    record::Stat,
};

/// With a limit up to this, a waiting producer simply lists the queue after each change. Such a
/// list is about 1 kB.
const MAX_LIMIT_FOR_LISTING: usize = 20;

/// How long a producer reuses its count of foreign children while the queue changes. Meanwhile, the
/// count can be too high or too low.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(60);

impl Store {
    /// Waits until there is room. Returns false when the queue is full and the caller does not want
    /// to wait.
    pub(super) async fn wait_for_room(&self) -> Result<bool, Error> {
        let Some((limit, when_full)) = self.limit else { return Ok(true) };
        let may_wait = when_full == WhenFull::Wait;
        let waits_by_stat = may_wait && limit > MAX_LIMIT_FOR_LISTING;
        let check_room = async {
            if waits_by_stat {
                self.has_room_by_stat(self.stat().await?, limit).await
            } else {
                // A stale foreign count could make the queue look full, and fail a producer that
                // does not wait. So count afresh, which is also cheap if the limit is small.
                self.has_fewer_entries_than(limit).await
            }
        };
        // The request timeout applies only to this first check. The item has not been sent yet, so
        // a timeout is reported as not applied.
        let has_room = match self.client.with_request_timeout(check_room).await {
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => return Err(TIMED_OUT_UNAPPLIED.into()),
            result => result?,
        };
        if has_room || !may_wait {
            return Ok(has_room);
        }
        loop {
            let watcher = if waits_by_stat { self.add_persistent_watch().await? } else { None };
            let has_room = match watcher {
                Some(watcher) => self.wait_by_stat(watcher, limit).await?,
                None => self.wait_by_list(limit).await?,
            };
            if has_room {
                return Ok(true);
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

    /// Reads the `Stat` after each change. Returns true when there is room, and false when the
    /// watch has ended.
    async fn wait_by_stat(&self, mut watcher: Watcher, limit: usize) -> Result<bool, Error> {
        let mut stat = self.stat().await?;
        while !self.has_room_by_stat(stat, limit).await? {
            stat = first! {
                event = watcher.changed() => {
                    if event.is_err() {
                        return Ok(false);
                    }
                    // Skip the other events that have arrived: one read covers all of them.
                    while let Some(Ok(_)) = watcher.changed().now_or_never() {}
                    self.stat().await?
                },
                // A server drops the event if an ACL denies reading the node at that moment. So
                // also poll the `Stat` periodically.
                checked = next_answered_check(&self.client, &self.path) => checked?,
            };
        }
        Ok(true)
    }

    /// Lists and watches the queue. If it is full, waits for the next change. Returns true if there
    /// is certainly room.
    async fn wait_by_list(&self, limit: usize) -> Result<bool, Error> {
        let listed = in_one_session(&self.client, |session| self.list_and_watch(session, &self.path));
        let (_session, WatchedChildren { names, mut watcher }) = listed.await?;
        if self.count_entries(&names) < limit {
            return Ok(true);
        }
        drop(names);
        // Ignore the error: if the session has ended, the queue must be checked again too.
        _ = watcher.changed().await;
        // A `Stat` is cheaper than another list, but counts foreign children too. If those make the
        // queue look full, the next call's list finds the room.
        Ok(num_children(self.stat().await?) < limit)
    }

    /// Returns whether a queue with this `Stat` has fewer entries than `limit`. Lists the queue if
    /// that depends on the foreign children and their cached count is out of date.
    async fn has_room_by_stat(&self, stat: Option<Stat>, limit: usize) -> Result<bool, Error> {
        let children = num_children(stat);
        let Some(Stat { pzxid, .. }) = stat else { return Ok(true) };
        if children < limit {
            return Ok(true);
        }
        let lock_count = || self.foreign_count.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.client.driver_time();
        // Reuse the cached count if no child has changed since (same `pzxid`), or if it is recent.
        let reusable = lock_count()
            .filter(|known| known.pzxid == pzxid || now.saturating_since(known.counted_at) < RECOUNT_INTERVAL);
        if let Some(foreign) = reusable {
            let entries = children.saturating_sub(foreign.children);
            return Ok(entries < limit);
        }
        let counts = self.count_or_estimate(children).await?;
        *lock_count() = Some(ForeignCount { children: counts.foreign, pzxid, counted_at: now });
        Ok(counts.entries < limit)
    }
}
