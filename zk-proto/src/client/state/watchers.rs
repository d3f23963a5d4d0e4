//! The events that watchers have not read yet.
//!
//! The session keeps track of the watches that are set on servers. This table holds the events that
//! a watcher has not read yet. A one-shot watch has one event. A persistent watch has any number,
//! so its queue is bounded: past the limit, one `Resync` event replaces all of them, and tells the
//! caller to read the nodes again.
//!
//! The table is behind the client's mutex. `DeferredWakes` collects wakers, to call or drop them
//! once that is unlocked.

use core::task::Waker;
use std::collections::VecDeque;

use super::{
    deferred_wakes::DeferredWakes,
    slots::{Key, Slots},
};
use crate::{
    request::Watched,
    session::{End, WatchId, WatchedEvent, WatchedEventKind},
    wire::Text,
};

/// Why a watch delivers no more events.
#[derive(Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum WatchEnd {
    /// The session has ended, and the watch with it. A new session does not inherit the watch: read
    /// the node again and set a new watch.
    #[error("the watch has ended with its session: {0}")]
    Session(End),
    /// The current server cannot set persistent watches: it is older than 3.6.
    #[error("the watch has ended: the server does not know persistent watches")]
    Unsupported,
    /// The one-shot watch has delivered its event.
    #[error("the one-shot watch has fired already")]
    Fired,
}

/// The events that watchers have not read yet.
#[derive(Debug)]
pub(crate) struct Watchers {
    /// `None` until there is a watcher.
    table: Option<Box<Table>>,
    /// How many unread events one watcher may have.
    limit: usize,
}

#[derive(Debug, Default)]
struct Table {
    /// One small entry for each watcher. A `Watcher` holds a key of this table.
    slots: Slots<Slot>,
    /// The full state of the watchers that are persistent, were polled, or got an event.
    active: Slots<ActiveWatcher>,
}

/// There may be a hundred thousand watchers. Most have no event yet, and no task waits for one: for
/// these, the session's id of the watch is all that is kept.
#[derive(Debug)]
enum Slot {
    /// No event, and no waiting task. The id is `None` once the session has forgotten the watch.
    Quiet(Option<WatchId>),
    /// As `Quiet`, but the session has ended.
    Over(End),
    /// The key of the watcher's full state in `Table::active`.
    ActiveWatcher(Key),
}

#[derive(Debug)]
struct ActiveWatcher {
    /// The session's id of the watch, until the session forgets it.
    id: Option<WatchId>,
    waker: Option<Waker>,
    events: EventBuffer,
    end: Option<WatchEnd>,
    /// Whether the stream has returned the end.
    is_end_reported: bool,
}

/// Unread events. `None` for a one-shot watch that has not fired; boxed, so that this common case
/// stays small.
#[derive(Debug)]
pub(crate) struct EventBuffer(Option<Box<BufferedEvents>>);

#[derive(Debug)]
enum BufferedEvents {
    /// The event of a one-shot watch.
    Once(WatchedEvent),
    /// The events of a persistent watch.
    Queue(Queue),
}

#[derive(Debug)]
struct Queue {
    /// The watched path, as its owner named it.
    path: Text,
    events: VecDeque<WatchedEvent>,
    /// Whether `Watchers::limit` applies.
    is_limited: bool,
}

impl EventBuffer {
    /// Returns the empty buffer for the watch that a request sets.
    pub(crate) fn for_request<R: Watched>(request: &R) -> Self {
        if !request.kind().is_persistent() {
            return Self(None);
        }
        let queue = Queue { path: Text::from(request.path()), events: VecDeque::new(), is_limited: true };
        Self(Some(Box::new(BufferedEvents::Queue(queue))))
    }

    fn pop(&mut self) -> Option<WatchedEvent> {
        if let Some(BufferedEvents::Queue(queue)) = self.0.as_deref_mut() {
            return queue.events.pop_front();
        }
        match *self.0.take()? {
            BufferedEvents::Once(event) => Some(event),
            BufferedEvents::Queue(_) => unreachable!("the first match has handled queues"),
        }
    }
}

impl Queue {
    fn push(&mut self, event: WatchedEvent, limit: usize) {
        let is_resync = |event: &WatchedEvent| event.kind == WatchedEventKind::Resync;
        if is_resync(&event) && self.events.back().is_some_and(is_resync) {
            return;
        }
        if self.is_limited && self.events.len() >= limit.max(1) {
            self.events.clear();
            let path = self.path.clone();
            self.events.push_back(WatchedEvent { kind: WatchedEventKind::Resync, path, zxid: None });
        } else {
            self.events.push_back(event);
        }
    }
}

impl Watchers {
    pub(crate) const fn new(limit: usize) -> Self {
        Self { table: None, limit }
    }

    /// Returns the number of watchers.
    pub(crate) fn len(&self) -> usize {
        self.table.as_ref().map_or(0, |table| table.slots.len())
    }

    /// Returns the key that the next watcher will get.
    pub(crate) fn next_key(&mut self) -> Key {
        self.table.get_or_insert_default().slots.next_key()
    }

    /// Adds a watcher for the watch that the session knows by this id.
    pub(crate) fn insert(&mut self, events: EventBuffer, id: WatchId) -> Key {
        let table = self.table.get_or_insert_default();
        let slot = match events {
            EventBuffer(None) => Slot::Quiet(Some(id)),
            events => {
                Slot::ActiveWatcher(table.active.insert(ActiveWatcher { events, ..ActiveWatcher::new(Some(id), None) }))
            }
        };
        table.slots.insert(slot)
    }

    /// Removes a watcher. Returns the session's id of its watch, if there still is one.
    pub(crate) fn remove(&mut self, key: Key, wakes: &mut DeferredWakes) -> Option<WatchId> {
        let table = self.table.as_mut()?;
        match table.slots.remove(key)? {
            Slot::Quiet(id) => id,
            Slot::Over(_) => None,
            Slot::ActiveWatcher(key) => {
                let active = table.active.remove(key)?;
                wakes.discard(active.waker);
                active.id
            }
        }
    }

    /// Adds an event to its watcher's buffer, and wakes the task that waits for it.
    pub(crate) fn deliver(&mut self, key: Key, event: WatchedEvent, wakes: &mut DeferredWakes) {
        let limit = self.limit;
        let Some(active) = self.activate(key) else { return };
        if event.kind == WatchedEventKind::Unsupported {
            active.end = Some(WatchEnd::Unsupported);
        } else {
            // The buffer or the caller may keep the event for long. A shared path would keep a
            // whole read buffer alive.
            let event = WatchedEvent { path: event.path.detach(), ..event };
            match active.events.0.as_deref_mut() {
                Some(BufferedEvents::Queue(queue)) => queue.push(event, limit),
                Some(BufferedEvents::Once(_)) | None => {
                    active.events = EventBuffer(Some(Box::new(BufferedEvents::Once(event))));
                    active.end = Some(WatchEnd::Fired);
                    active.id = None;
                }
            }
        }
        wakes.wake(active.waker.take());
    }

    /// Lets a watcher have any number of unread events.
    #[cfg(feature = "recipes")]
    pub(crate) fn lift_limit(&mut self, key: Key) {
        let Some(active) = self.activate(key) else { return };
        if let Some(BufferedEvents::Queue(queue)) = active.events.0.as_deref_mut() {
            queue.is_limited = false;
        }
    }

    /// Ends all watches, because their session has ended.
    pub(crate) fn end(&mut self, end: End, wakes: &mut DeferredWakes) {
        let Some(table) = &mut self.table else { return };
        for slot in table.slots.values_mut() {
            if let Slot::Quiet(_) = slot {
                *slot = Slot::Over(end);
            }
        }
        for active in table.active.values_mut() {
            active.id = None;
            active.end.get_or_insert(WatchEnd::Session(end));
            wakes.wake(active.waker.take());
        }
    }

    /// Polls for `Watcher::changed`. The outer `Result` stands for `Poll`: `Ok` is ready, and `Err`
    /// is pending, with the place where the caller stores its waker.
    pub(crate) fn changed(&mut self, key: Key) -> Result<Result<WatchedEvent, WatchEnd>, &mut Option<Waker>> {
        let active = self.activate(key).expect("a watcher keeps its slot");
        match (active.events.pop(), active.end) {
            (Some(event), _) => Ok(Ok(event)),
            (None, Some(end)) => Ok(Err(end)),
            (None, None) => Err(&mut active.waker),
        }
    }

    /// Polls for `Watcher::next`, with the outer `Result` of `changed`. Yields the reason for the
    /// watch's end once, unless it is `Fired`, and then `None`.
    pub(crate) fn next(&mut self, key: Key) -> Result<Option<Result<WatchedEvent, WatchEnd>>, &mut Option<Waker>> {
        let active = self.activate(key).expect("a watcher keeps its slot");
        match (active.events.pop(), active.end) {
            (Some(event), _) => Ok(Some(Ok(event))),
            (None, Some(WatchEnd::Fired)) => Ok(None),
            (None, Some(_)) if active.is_end_reported => Ok(None),
            (None, Some(end)) => {
                active.is_end_reported = true;
                Ok(Some(Err(end)))
            }
            (None, None) => Err(&mut active.waker),
        }
    }

    /// Returns the full state of a watcher. Creates it first if the slot is `Quiet` or `Over`.
    fn activate(&mut self, key: Key) -> Option<&mut ActiveWatcher> {
        let Table { slots, active } = self.table.as_deref_mut()?;
        let slot = slots.get_mut(key)?;
        let key = match *slot {
            Slot::Quiet(id) => active.insert(ActiveWatcher::new(id, None)),
            Slot::Over(end) => active.insert(ActiveWatcher::new(None, Some(WatchEnd::Session(end)))),
            Slot::ActiveWatcher(key) => key,
        };
        *slot = Slot::ActiveWatcher(key);
        active.get_mut(key)
    }
}

impl ActiveWatcher {
    fn new(id: Option<WatchId>, end: Option<WatchEnd>) -> Self {
        Self { id, waker: None, events: EventBuffer(None), end, is_end_reported: false }
    }
}
