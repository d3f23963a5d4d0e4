//! Caches the child list of a long queue from one take to the next.
//!
//! Listing 10,000 *entries* (the nodes of items) to take one is expensive. So the client lists a
//! long queue once, and a recursive watch reports each entry that is added or removed. The server
//! sends an event before any reply that shows the change, so the cached list is as current as the
//! latest reply.
//!
//! A short queue is listed for each take, which is cheap and needs no watch events. Servers before
//! 3.6 have no recursive watches, so there every take lists the queue.
//!
//! This file shares the [`list`] between tasks. [`lifecycle`] starts and drops it, and [`choose`]
//! picks entries from it.

pub(crate) mod choose;
mod lifecycle;
mod list;

use std::{
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Wake, Waker},
};

use self::list::{CachedList, Freshness};
use crate::{SessionId, recipes::support::wakers::Wakers, record::Stat};

/// By default, the client caches the list of a queue with more entries than this.
pub(crate) const DEFAULT_CACHE_LIST_ABOVE: usize = 100;

/// The cached list of a queue's entries, if there is one. Clones of a queue share it.
#[derive(Debug, Default)]
pub(crate) struct ListCache {
    state: Mutex<State>,
    /// The tasks that wait for a new entry. A `Watcher` stores only one waker, so it is given this
    /// set, which wakes all of the tasks.
    waiters: Arc<Wakers>,
}

#[derive(Debug, Default)]
struct State {
    /// Whether the queue was long when it was last listed.
    was_long: bool,
    /// The session whose server has turned out not to support recursive watches.
    session_without_recursive_watches: Option<SessionId>,
    list: Option<CachedList>,
    /// The number of the newest list. Lists are numbered to detect when one has been replaced.
    last_generation: u64,
    /// Whether the background task that drops an unused list is running.
    has_background_task: bool,
}

impl ListCache {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_listed_length(&self, entries: usize, cache_list_above: usize) {
        self.lock().was_long = entries > cache_list_above;
    }

    /// Returns whether the next take in this session starts a cached list.
    pub(crate) fn will_start_caching(&self, session: SessionId) -> bool {
        let state = self.lock();
        state.was_long && state.session_without_recursive_watches != Some(session)
    }

    /// Applies all pending events to the cached list, marks it as used, and passes it to
    /// `use_list`. Returns `None` if there is no cached list, or if an event has invalidated it.
    fn with_updated_list<T>(&self, use_list: impl FnOnce(&mut CachedList) -> T) -> Option<T> {
        let mut state = self.lock();
        let list = state.list.as_mut()?;
        let waker = Waker::from(self.waiters.clone());
        match list.apply_pending_events(&mut Context::from_waker(&waker)) {
            Freshness::Current => {
                list.is_used = true;
                return Some(use_list(list));
            }
            Freshness::Outdated => {}
            Freshness::WatchUnsupported => state.session_without_recursive_watches = Some(list.session),
        }
        let outdated = state.list.take();
        drop(state);
        self.discard(outdated);
        None
    }

    /// Drops a list, and wakes the tasks that wait for its events, as none will come. The caller
    /// must have released the lock, because dropping the watcher calls the client.
    fn discard(&self, list: Option<CachedList>) {
        drop(list);
        self.waiters.wake_by_ref();
    }

    pub(crate) fn drop_cached_list(&self) {
        let list = self.lock().list.take();
        self.discard(list);
    }

    /// Removes an entry that a request has found missing. Servers withhold the events of entries
    /// that the client may not read, so no event may ever report this deletion.
    pub(crate) fn remove_entry(&self, name: &str) {
        self.with_updated_list(|list| {
            if let Some(key) = list.name_format.parse(name).map(|entry| list.key_of(&entry)) {
                list.remove(&key);
            }
        });
    }

    /// Returns the list's session and the names of the entries that were put with this `id`, or
    /// `None` if no list is cached.
    pub(crate) fn names_with_id(&self, id: &str) -> Option<(SessionId, Vec<Arc<str>>)> {
        self.with_updated_list(|list| (list.session, list.names_with_id(id)))
    }

    /// Waits until an entry is added, or the list is dropped.
    pub(crate) async fn wait_for_insertion(&self, seen_insertions: u64) {
        let mut wait = self.waiters.registration();
        poll_fn(|cx| {
            wait.register(cx);
            match self.with_updated_list(|list| list.insertions) {
                Some(count) if count == seen_insertions => Poll::Pending,
                Some(_) | None => Poll::Ready(()),
            }
        })
        .await;
    }

    /// Drops the cached list if the queue's `Stat` shows changes that no event has reported.
    fn drop_list_if_outdated(&self, stat: Option<Stat>) {
        let Some(was_used) = self.lock().list.as_ref().map(|list| list.is_used) else { return };
        let is_outdated = self.with_updated_list(|list| {
            // `with_updated_list` has marked the list as used. Undo that, or this periodic check
            // would keep an idle list alive.
            list.is_used = was_used;
            stat.is_none_or(|stat| list.has_missed_events(stat.cversion))
        });
        if is_outdated == Some(true) {
            self.drop_cached_list();
        }
    }

    /// Drops the list if it was not used since the last call. Returns whether a list is left. If
    /// none is, the background task must end.
    fn keep_only_if_used(&self) -> bool {
        let mut state = self.lock();
        if let Some(list) = state.list.as_mut().filter(|list| list.is_used) {
            list.is_used = false;
            return true;
        }
        state.has_background_task = false;
        let unused = state.list.take();
        drop(state);
        self.discard(unused);
        false
    }
}
