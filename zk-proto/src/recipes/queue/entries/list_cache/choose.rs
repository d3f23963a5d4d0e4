//! Chooses the next *entry* (an item's node) to take from the cached child list of a long queue.
//!
//! Several tasks can share that list. Suppose that it holds A, B and C. If two tasks both chose A,
//! one of them would fail to delete it. So choosing A removes it from the list, and the second task
//! gets B. If the first task is cancelled, A returns to the list.

use std::{sync::Arc, task::Wake, time::Duration};

use super::{
    ListCache,
    list::{CachedList, EntryKey},
};
use crate::{
    SessionId,
    recipes::queue::entries::{name_format::Entry, random::random_below, store::Store},
};

#[derive(Debug)]
pub(crate) enum Choice {
    /// There is no cached list, so the caller must list the queue.
    NoList,
    /// No entry is due yet.
    NotDue {
        until_due: Duration,
        /// The insertion count so far, for [`ListCache::wait_for_insertion`].
        insertions: u64,
    },
    Entry(ChosenEntry),
}

/// An entry that a task is about to take. Dropping this returns the entry to the cached list,
/// unless it is [marked as gone](Self::mark_gone).
#[derive(Debug)]
pub(crate) struct ChosenEntry {
    list_cache: Arc<ListCache>,
    /// Identifies the cached list that the entry came from.
    generation: u64,
    session: SessionId,
    /// `None` only after `mark_gone`, so that `drop` has nothing to reinsert.
    key: Option<EntryKey>,
}

pub(crate) struct ListHead {
    /// The session of the cached list. The names must be used only in this session.
    pub(crate) session: SessionId,
    /// The entries' names, in queue order.
    pub(crate) names: Vec<Arc<str>>,
}

impl Store {
    /// Chooses a random one of the first `head_candidates` (at least 1) entries that are due, so
    /// that consumers collide less often. `until_due` returns an entry's remaining delay, which is
    /// always zero except in a delay queue.
    pub(crate) fn choose_from_cached_list(
        &self,
        head_candidates: usize,
        until_due: impl Fn(&Entry<'_>) -> Duration,
    ) -> Choice {
        // `random_below` locks the client, so call it before `with_updated_list` locks the list.
        let random = random_below(&self.client, head_candidates);
        let delay_of =
            |key: &EntryKey| self.name_format.parse(&key.name).map_or(Duration::ZERO, |entry| until_due(&entry));
        let choice = self.list_cache.with_updated_list(|list| {
            let first_delay = delay_of(list.entries.first()?);
            if !first_delay.is_zero() {
                return Some(Choice::NotDue { until_due: first_delay, insertions: list.insertions });
            }
            let candidates =
                || list.entries.iter().take(head_candidates.max(1)).take_while(|key| delay_of(key).is_zero());
            // Fewer than `head_candidates` entries may be due.
            let index = random % candidates().count().max(1);
            let key = candidates().nth(index)?.clone();
            list.remove(&key);
            Some(Choice::Entry(ChosenEntry {
                list_cache: self.list_cache.clone(),
                generation: list.generation,
                session: list.session,
                key: Some(key),
            }))
        });
        // The outer `None` is a missing list, and the inner an empty one. Both need a new listing.
        choice.flatten().unwrap_or(Choice::NoList)
    }

    /// Returns the first `count` entries of the cached list, or `None` if there is no cached list.
    pub(crate) fn head_of_cached_list(&self, count: usize) -> Option<ListHead> {
        self.head_of_cached_list_except(count, |_| false)
    }

    pub(crate) fn head_of_cached_list_except(
        &self,
        count: usize,
        is_excluded: impl Fn(&str) -> bool,
    ) -> Option<ListHead> {
        self.list_cache.with_updated_list(|list| {
            let included = list.entries.iter().filter(|key| !is_excluded(&key.name));
            let names = included.take(count).map(|key| key.name.clone()).collect();
            ListHead { session: list.session, names }
        })
    }
}

impl ChosenEntry {
    pub(crate) fn session(&self) -> SessionId {
        self.session
    }

    pub(crate) fn name(&self) -> &str {
        self.key.as_ref().map_or("", |key| &key.name)
    }

    /// Returns whether another entry now comes before this one. Also returns true if the cached
    /// list is empty, or was dropped or replaced, so that the caller chooses again.
    ///
    /// Only meaningful if this entry was the first when it was chosen (`head_candidates <= 1`).
    pub(crate) fn is_overtaken(&self) -> bool {
        let is_overtaken = |list: &mut CachedList| {
            let Some(first) = list.entries.first() else { return true };
            let is_replaced = list.generation != self.generation;
            is_replaced || self.key.as_ref().is_some_and(|chosen| first < chosen)
        };
        self.list_cache.with_updated_list(is_overtaken).unwrap_or(true)
    }

    /// Notes that the entry has left the queue, so that it is not inserted into the list again.
    pub(crate) fn mark_gone(mut self) {
        self.key = None;
    }
}

impl Drop for ChosenEntry {
    fn drop(&mut self) {
        let Some(key) = self.key.take() else { return };
        {
            let mut state = self.list_cache.lock();
            // If the list was replaced, the new listing has found the entry if it still exists.
            let Some(list) = state.list.as_mut().filter(|list| list.generation == self.generation) else { return };
            list.insert(key);
            // The entry is available again, so waiting tasks must choose again.
            list.insertions += 1;
        }
        self.list_cache.waiters.wake_by_ref();
    }
}
