//! Keeps the list of a long queue from one take to the next.
//!
//! Listing a queue costs the server and the client more the longer the queue is. A client that
//! takes several times from a long queue therefore lists it once, and a recursive watch names each
//! entry that comes or goes. The server sends an event before any reply that shows the change. So
//! after a reply, the kept list is as new as a list that was requested together with it.
//!
//! Short queues are listed for each take: that is cheap, and needs no watch events. Queues on
//! servers before 3.6 are too, because these servers have no recursive watches.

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

/// The client keeps a list of more entries than this, unless the caller sets another limit.
pub(crate) const LONG_LIST: usize = 100;

/// How long a list is kept after the last take. Longer than the pause between two takes of a busy
/// consumer, and short enough that an idle consumer stops receiving an event for each change.
const KEEP: Duration = Duration::from_secs(10);

/// The kept list of a queue's entries, if there is one. Clones of a queue share it.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    state: Mutex<State>,
    /// The tasks that wait for a new entry: a watcher has only one waker.
    waiters: Arc<Wakers>,
}

#[derive(Debug, Default)]
struct State {
    /// Whether the queue was long when it was last listed.
    is_long: bool,
    /// The session, if its server has no recursive watches.
    unsupported: Option<SessionId>,
    list: Option<List>,
    /// How many lists were kept so far.
    lists: u64,
    /// Whether a background task runs that drops the list when it is unused.
    is_supervised: bool,
}

#[derive(Debug)]
struct List {
    /// Distinguishes this list from earlier ones, which compare places with another number.
    id: u64,
    session: SessionId,
    /// Reports the entries that are added and removed.
    watcher: Watcher,
    path: Arc<str>,
    form: NameFormat,
    /// The number that the others are compared with.
    reference: Option<Number>,
    entries: BTreeSet<Place>,
    /// The same entries by their ids, if the names contain ids.
    by_id: BTreeSet<(Arc<str>, Place)>,
    /// How often an entry was added.
    arrivals: u64,
    /// The `cversion` that the queue's node has at least, by the events since it was listed.
    reported_cversion: i32,
    /// Whether the list was used since [`Backlog::is_still_used`] was last called.
    is_used: bool,
}

/// An entry, in the order in which entries are taken.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    rank: i64,
    behind: i32,
    name: Arc<str>,
}

/// What the kept list offers.
#[derive(Debug)]
pub(crate) enum Choice {
    /// No list is kept: the queue is to be listed.
    NoList,
    /// No entry is due yet.
    NotDue {
        until_due: Duration,
        arrivals: u64,
    },
    Entry(Chosen),
}

/// An entry that a task is about to take. Other tasks of this client do not choose it meanwhile.
/// Dropping this offers the entry again, unless it has [left the queue](Self::leave).
#[derive(Debug)]
pub(crate) struct Chosen {
    backlog: Arc<Backlog>,
    list: u64,
    session: SessionId,
    place: Option<Place>,
}

impl Chosen {
    pub(crate) fn session(&self) -> SessionId {
        self.session
    }

    pub(crate) fn name(&self) -> &str {
        self.place.as_ref().map_or("", |place| &place.name)
    }

    /// Returns whether another entry now comes before this one.
    pub(crate) fn is_overtaken(&self) -> bool {
        let is_overtaken = |list: &mut List| list.id != self.list || list.entries.first() < self.place.as_ref();
        self.backlog.with_list(is_overtaken).unwrap_or(true)
    }

    /// Notes that the entry has left the queue, so it is not offered again.
    pub(crate) fn leave(mut self) {
        self.place = None;
    }
}

impl Drop for Chosen {
    fn drop(&mut self) {
        let Some(place) = self.place.take() else { return };
        {
            let mut state = self.backlog.lock();
            // A newer list contains the entry if it is still in the queue.
            let Some(list) = state.list.as_mut().filter(|list| list.id == self.list) else { return };
            list.insert(place);
            list.arrivals += 1;
        }
        self.backlog.waiters.wake_by_ref();
    }
}

impl List {
    fn place(&self, entry: &Entry<'_>) -> Place {
        let (rank, behind) = entry.place(self.reference);
        Place { rank, behind, name: entry.name.into() }
    }

    /// Adds an entry, and returns whether it is new.
    fn insert(&mut self, place: Place) -> bool {
        if let Some(id) = self.id(&place) {
            self.by_id.insert((id, place.clone()));
        }
        self.entries.insert(place)
    }

    fn remove(&mut self, place: &Place) {
        if let Some(id) = self.id(place) {
            self.by_id.remove(&(id, place.clone()));
        }
        self.entries.remove(place);
    }

    fn id(&self, place: &Place) -> Option<Arc<str>> {
        match self.form.entry(&place.name)?.label {
            Label::Id(id) => Some(id.into()),
            Label::Nothing | Label::Rank(_) => None,
        }
    }

    /// Returns the names of the entries with an id, in the order in which they are taken.
    fn with_id(&self, id: &str) -> Vec<Arc<str>> {
        let first = Place { rank: i64::MIN, behind: i32::MIN, name: "".into() };
        let from_first = self.by_id.range((id.into(), first)..);
        from_first.take_while(|(found, _)| **found == *id).map(|(_, place)| place.name.clone()).collect()
    }

    /// Applies an event, and returns whether the list is still complete.
    fn apply(&mut self, event: &WatchedEvent) -> bool {
        let is_the_queue = *event.path == *self.path;
        match event.kind {
            WatchedEventKind::Resync => false,
            // The numbers start from zero, so names repeat.
            WatchedEventKind::NodeDeleted if is_the_queue => false,
            WatchedEventKind::NodeCreated | WatchedEventKind::NodeDeleted => {
                if path::parent(&event.path) != Some(&*self.path) {
                    return true;
                }
                self.reported_cversion = self.reported_cversion.wrapping_add(1);
                let Some(entry) = self.form.entry(path::name(&event.path)) else { return true };
                let place = self.place(&entry);
                if event.kind == WatchedEventKind::NodeCreated {
                    self.arrivals += u64::from(self.insert(place));
                } else {
                    self.remove(&place);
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

    /// Notes how long the queue is.
    pub(crate) fn note_length(&self, entries: usize, long: usize) {
        self.lock().is_long = entries > long;
    }

    /// Returns whether the next take in this session begins to keep a list.
    pub(crate) fn wants_list(&self, session: SessionId) -> bool {
        let state = self.lock();
        state.is_long && state.unsupported != Some(session)
    }

    /// Updates the list and passes it to `look`. Returns `None` when no list is kept.
    fn with_list<T>(&self, look: impl FnOnce(&mut List) -> T) -> Option<T> {
        let (result, outdated) = {
            let mut state = self.lock();
            let list = state.list.as_mut()?;
            let waker = Waker::from(self.waiters.clone());
            let mut cx = Context::from_waker(&waker);
            let end = loop {
                match Pin::new(&mut list.watcher).poll_next(&mut cx) {
                    Poll::Pending => break None,
                    Poll::Ready(Some(Ok(event))) if list.apply(&event) => {}
                    Poll::Ready(Some(Err(end))) => break Some(Some(end)),
                    Poll::Ready(Some(Ok(_)) | None) => break Some(None),
                }
            };
            match end {
                None => {
                    list.is_used = true;
                    (Some(look(list)), None)
                }
                Some(end) => {
                    if end == Some(WatchEnd::Unsupported) {
                        state.unsupported = Some(list.session);
                    }
                    (None, state.list.take())
                }
            }
        };
        if outdated.is_some() {
            self.discard(outdated);
        }
        result
    }

    /// Drops a list. The caller has released the lock, because dropping the watcher calls the
    /// client.
    fn discard(&self, list: Option<List>) {
        drop(list);
        self.waiters.wake_by_ref();
    }

    /// Stops keeping the list.
    pub(crate) fn forget(&self) {
        let list = self.lock().list.take();
        self.discard(list);
    }

    /// Removes an entry that has left the queue.
    pub(crate) fn remove(&self, name: &str) {
        self.with_list(|list| {
            if let Some(place) = list.form.entry(name).map(|entry| list.place(&entry)) {
                list.remove(&place);
            }
        });
    }

    /// Returns the names of the kept entries with an id, and the session of the list. Returns
    /// `None` when no list is kept.
    pub(crate) fn with_id(&self, id: &str) -> Option<(SessionId, Vec<Arc<str>>)> {
        self.with_list(|list| (list.session, list.with_id(id)))
    }

    /// Waits until an entry is added after the first `arrivals`, or no list is kept any more.
    pub(crate) async fn changed(&self, arrivals: u64) {
        let mut wait = self.waiters.wait();
        poll_fn(|cx| {
            wait.register(cx);
            match self.with_list(|list| list.arrivals) {
                Some(now) if now == arrivals => Poll::Pending,
                Some(_) | None => Poll::Ready(()),
            }
        })
        .await;
    }

    /// Stops keeping the list if the queue's node shows changes of which no event has told: servers
    /// withhold the events of entries that the client may not read.
    fn check(&self, now: Option<Stat>) {
        let Some(was_used) = self.lock().list.as_ref().map(|list| list.is_used) else { return };
        let is_complete = self.with_list(|list| {
            list.is_used = was_used;
            now.is_some_and(|now| now.cversion.wrapping_sub(list.reported_cversion) <= 0)
        });
        if is_complete == Some(false) {
            self.forget();
        }
    }

    /// Stops keeping the list if it was not used since the last call. Returns whether it is still
    /// kept.
    fn is_still_used(&self) -> bool {
        let unused = {
            let mut state = self.lock();
            if state.list.as_mut().is_some_and(|list| std::mem::take(&mut list.is_used)) {
                return true;
            }
            state.is_supervised = false;
            state.list.take()
        };
        self.discard(unused);
        false
    }
}
