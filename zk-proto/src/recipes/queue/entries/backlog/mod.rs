//! Caches the child list of a long queue from one take to the next. This cache is the *kept list*.
//!
//! The longer a queue is, the more each listing costs the server and the client. So a client that
//! takes repeatedly from a long queue lists it once, and a recursive watch reports each entry that
//! is added or removed. The server sends an event before any reply that shows the change. After a
//! reply, the kept list is therefore as current as a child list that was requested at the same
//! time.
//!
//! A short queue is listed for each take, which is cheap and needs no watch events. Servers before
//! 3.6 have no recursive watches, so there every take lists the queue.
//!
//! This module holds the list and applies events to it. [`keep`] starts and drops it.

mod keep;

use core::{
    pin::Pin,
    task::{Context, Poll, Waker},
    time::Duration,
};
use std::{
    collections::BTreeSet,
    future::poll_fn,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Wake,
};

use futures_core::Stream;

use super::name_format::{Entry, Label, NameFormat};
use crate::{
    SessionId,
    client::{WatchEnd, Watcher},
    path,
    recipes::{contention::Number, support::wakers::Wakers},
    record::Stat,
    session::{WatchedEvent, WatchedEventKind},
};

/// The default of `keep_list_above`: the client keeps the list of a queue with more entries.
pub(crate) const DEFAULT_KEEP_LIST_ABOVE: usize = 100;

/// The kept list of a queue's entries, if there is one. Clones of a queue share it.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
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
    list: Option<KeptList>,
    /// The generation of the newest kept list.
    last_generation: u64,
    /// Whether the background task that drops an unused list is running.
    has_background_task: bool,
}

/// The cached entries of a queue, and the watch that keeps them current.
#[derive(Debug)]
struct KeptList {
    /// Distinguishes this list from earlier ones. Their keys are not valid in this list, because
    /// they have another reference number.
    generation: u64,
    session: SessionId,
    /// Reports the entries that are added and removed.
    watcher: Watcher,
    path: Arc<str>,
    name_format: NameFormat,
    /// Sequence numbers can wrap, so entries are sorted by their distance from this number, which
    /// is that of an arbitrary entry.
    reference_number: Option<Number>,
    entries: BTreeSet<EntryKey>,
    /// The same entries by their ids, if the names contain ids.
    by_id: BTreeSet<(Arc<str>, EntryKey)>,
    /// How often an entry was added.
    arrivals: u64,
    /// The `cversion` of the queue's node when it was listed, plus one for each event about a child
    /// since. A higher `cversion` on the server means that an event is missing.
    reported_cversion: i32,
    /// Whether the list was used since [`Backlog::keep_only_if_used`] was last called.
    is_used: bool,
}

/// Whether a kept list is still usable after its pending events were applied.
enum Freshness {
    Current,
    /// An event has invalidated the list, or its watch has ended.
    Outdated,
    /// The watch has ended because the server does not support recursive watches.
    WatchUnsupported,
}

/// An entry's name with its sort key. Keys sort in the order in which entries are taken.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct EntryKey {
    /// The priority or due time.
    rank: i64,
    /// The distance of the sequence number from the list's `reference_number`.
    distance: i32,
    name: Arc<str>,
}

/// The result of choosing an entry from the kept list.
#[derive(Debug)]
pub(crate) enum Choice {
    /// There is no kept list, so the caller must list the queue.
    NoList,
    /// No entry is due yet.
    NotDue {
        until_due: Duration,
        /// The list's count of added entries. Pass it to `Backlog::changed` to wait for another.
        arrivals: u64,
    },
    Entry(Chosen),
}

/// An entry that a task is about to take. It is removed from the kept list meanwhile, so other
/// tasks of this client do not choose it. Dropping this inserts the entry again, unless it is
/// [marked as gone](Self::mark_gone).
#[derive(Debug)]
pub(crate) struct Chosen {
    backlog: Arc<Backlog>,
    generation: u64,
    session: SessionId,
    /// `None` only after `mark_gone`, so that `drop` has nothing to reinsert.
    key: Option<EntryKey>,
}

impl Chosen {
    pub(crate) fn session(&self) -> SessionId {
        self.session
    }

    pub(crate) fn name(&self) -> &str {
        self.key.as_ref().map_or("", |key| &key.name)
    }

    /// Returns whether another entry now comes before this one. Also returns true if the kept list
    /// is empty, or was dropped or replaced, so that the caller chooses again.
    pub(crate) fn is_overtaken(&self) -> bool {
        let is_overtaken = |list: &mut KeptList| {
            let Some(first) = list.entries.first() else { return true };
            let is_replaced = list.generation != self.generation;
            is_replaced || self.key.as_ref().is_some_and(|chosen| first < chosen)
        };
        self.backlog.with_list(is_overtaken).unwrap_or(true)
    }

    /// Notes that the entry has left the queue, so that it is not inserted into the list again.
    pub(crate) fn mark_gone(mut self) {
        self.key = None;
    }
}

impl Drop for Chosen {
    fn drop(&mut self) {
        let Some(key) = self.key.take() else { return };
        {
            let mut state = self.backlog.lock();
            // A newer list contains the entry if it is still in the queue.
            let Some(list) = state.list.as_mut().filter(|list| list.generation == self.generation) else { return };
            list.insert(key);
            // The entry is available again, so waiting tasks must see it as a new arrival.
            list.arrivals += 1;
        }
        self.backlog.waiters.wake_by_ref();
    }
}

impl KeptList {
    fn key_of(&self, entry: &Entry<'_>) -> EntryKey {
        let (rank, distance) = entry.sort_key(self.reference_number);
        EntryKey { rank, distance, name: entry.name.into() }
    }

    /// Adds an entry, and returns whether it is new.
    fn insert(&mut self, key: EntryKey) -> bool {
        if let Some(id) = self.id(&key) {
            self.by_id.insert((id, key.clone()));
        }
        self.entries.insert(key)
    }

    fn remove(&mut self, key: &EntryKey) {
        if let Some(id) = self.id(key) {
            self.by_id.remove(&(id, key.clone()));
        }
        self.entries.remove(key);
    }

    /// Returns the id in an entry's name, by which an `IdQueue` can remove the item.
    fn id(&self, key: &EntryKey) -> Option<Arc<str>> {
        match self.name_format.entry(&key.name)?.label {
            Label::Id(id) => Some(id.into()),
            Label::Nothing | Label::Rank(_) => None,
        }
    }

    /// Returns the names of the entries with an id, in the order in which they are taken.
    fn with_id(&self, id: &str) -> Vec<Arc<str>> {
        // The smallest possible key, so that the range begins at the first entry with this id.
        let first = EntryKey { rank: i64::MIN, distance: i32::MIN, name: "".into() };
        let from_first = self.by_id.range((id.into(), first)..);
        from_first.take_while(|(found, _)| **found == *id).map(|(_, key)| key.name.clone()).collect()
    }

    /// Drains the watcher, until an event invalidates the list.
    fn apply_pending_events(&mut self, cx: &mut Context<'_>) -> Freshness {
        loop {
            let event = match Pin::new(&mut self.watcher).poll_next(cx) {
                Poll::Pending => return Freshness::Current,
                Poll::Ready(Some(Ok(event))) => event,
                Poll::Ready(Some(Err(WatchEnd::Unsupported))) => return Freshness::WatchUnsupported,
                Poll::Ready(_) => return Freshness::Outdated,
            };
            let is_complete = self.apply(&event);
            if !is_complete {
                return Freshness::Outdated;
            }
        }
    }

    /// Applies an event, and returns whether the list is still complete.
    fn apply(&mut self, event: &WatchedEvent) -> bool {
        let is_the_queue = *event.path == *self.path;
        match event.kind {
            // Events may have been missed, for example during a disconnect.
            WatchedEventKind::Resync => false,
            // The sequence numbers restart at zero, so names may repeat.
            WatchedEventKind::NodeDeleted if is_the_queue => false,
            WatchedEventKind::NodeCreated | WatchedEventKind::NodeDeleted => {
                if path::parent(&event.path) != Some(&*self.path) {
                    return true;
                }
                self.reported_cversion = self.reported_cversion.wrapping_add(1);
                let Some(entry) = self.name_format.entry(path::name(&event.path)) else { return true };
                let key = self.key_of(&entry);
                if event.kind == WatchedEventKind::NodeCreated {
                    let is_new = self.insert(key);
                    if is_new {
                        self.arrivals += 1;
                    }
                } else {
                    self.remove(&key);
                }
                true
            }
            WatchedEventKind::NodeDataChanged
            | WatchedEventKind::NodeChildrenChanged
            | WatchedEventKind::Unsupported => true,
        }
    }
}

impl Backlog {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records whether the queue, which was just listed, is long enough for a kept list.
    pub(crate) fn note_length(&self, entries: usize, keep_list_above: usize) {
        self.lock().was_long = entries > keep_list_above;
    }

    /// Returns whether the next take in this session begins to keep a list.
    pub(crate) fn wants_list(&self, session: SessionId) -> bool {
        let state = self.lock();
        state.was_long && state.session_without_recursive_watches != Some(session)
    }

    /// Applies all pending events to the kept list, and passes the list to `use_list`. Returns
    /// `None` if there is no kept list, or if an event has invalidated it.
    fn with_list<T>(&self, use_list: impl FnOnce(&mut KeptList) -> T) -> Option<T> {
        let (result, outdated) = {
            let mut state = self.lock();
            let list = state.list.as_mut()?;
            let waker = Waker::from(self.waiters.clone());
            match list.apply_pending_events(&mut Context::from_waker(&waker)) {
                Freshness::Current => {
                    list.is_used = true;
                    (Some(use_list(list)), None)
                }
                Freshness::Outdated => (None, state.list.take()),
                Freshness::WatchUnsupported => {
                    state.session_without_recursive_watches = Some(list.session);
                    (None, state.list.take())
                }
            }
        };
        if outdated.is_some() {
            self.discard(outdated);
        }
        result
    }

    /// Drops a list, and wakes the waiting tasks. The caller must have released the lock, because
    /// dropping the watcher calls the client.
    fn discard(&self, list: Option<KeptList>) {
        drop(list);
        self.waiters.wake_by_ref();
    }

    /// Drops the kept list and its watch, if there is one.
    pub(crate) fn drop_kept_list(&self) {
        let list = self.lock().list.take();
        self.discard(list);
    }

    /// Removes an entry that has left the queue.
    pub(crate) fn remove_entry(&self, name: &str) {
        self.with_list(|list| {
            if let Some(key) = list.name_format.entry(name).map(|entry| list.key_of(&entry)) {
                list.remove(&key);
            }
        });
    }

    /// Returns the names of the kept entries with an id, and the session of the list. Returns
    /// `None` when no list is kept.
    pub(crate) fn with_id(&self, id: &str) -> Option<(SessionId, Vec<Arc<str>>)> {
        self.with_list(|list| (list.session, list.with_id(id)))
    }

    /// Waits until the list's count of added entries differs from `arrivals`, or the list is
    /// dropped.
    pub(crate) async fn changed(&self, arrivals: u64) {
        let mut wait = self.waiters.wait();
        poll_fn(|cx| {
            wait.register(cx);
            match self.with_list(|list| list.arrivals) {
                Some(count) if count == arrivals => Poll::Pending,
                Some(_) | None => Poll::Ready(()),
            }
        })
        .await;
    }

    /// Drops the kept list if the current `Stat` of the queue's node shows changes that no event
    /// has reported. Servers withhold the events of entries that the client may not read.
    fn drop_list_if_outdated(&self, stat: Option<Stat>) {
        let Some(was_used) = self.lock().list.as_ref().map(|list| list.is_used) else { return };
        let is_complete = self.with_list(|list| {
            // `with_list` has marked the list as used, but this check must not keep it alive.
            list.is_used = was_used;
            let Some(stat) = stat else { return false };
            let unreported_changes = stat.cversion.wrapping_sub(list.reported_cversion);
            unreported_changes <= 0
        });
        if is_complete == Some(false) {
            self.drop_kept_list();
        }
    }

    /// Stops keeping the list if it was not used since the last call. Returns whether it is still
    /// kept.
    fn keep_only_if_used(&self) -> bool {
        let unused = {
            let mut state = self.lock();
            if let Some(list) = state.list.as_mut().filter(|list| list.is_used) {
                list.is_used = false;
                return true;
            }
            state.has_background_task = false;
            state.list.take()
        };
        self.discard(unused);
        false
    }
}
