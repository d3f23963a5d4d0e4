//! Counts one client's puts into a queue with a limit, so that together they respect it.
//!
//! A count of the server's entries misses the puts that are in flight. So a put first gets a
//! *slot*, which it keeps until it has its result. The client admits a put only if the counted
//! entries, and the slots that the count may have missed, are below the limit.
//!
//! A session's requests execute in order. So a count includes every put that had finished when the
//! count was requested, and none that was admitted later. It may or may not include the others.
//!
//! Puts that wait for room are admitted in order of arrival. One background task watches the queue
//! for all of these waiters.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use crate::{
    client::{Client, Error},
    recipes::{
        requests::session::or_client_ended,
        tasks::observable::{Observable, Publisher, Status, status_channel},
    },
};

/// The slots of one queue and limit. All handles of a client share them.
pub(super) struct Slots {
    ledger: Observable<Ledger>,
    directory: Arc<Directory>,
    key: Key,
}

#[derive(Default)]
struct Ledger {
    totals: Totals,
    /// The waiting puts, by their tickets.
    waiters: BTreeMap<u64, Waiter>,
    last_ticket: u64,
    /// Whether a background task serves the waiters.
    has_task: bool,
}

/// How many entries the client's puts have had slots for. Both numbers only grow.
#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    admitted: u64,
    finished: u64,
}

/// The number of entries on the server.
#[derive(Clone, Copy)]
pub(super) struct Count {
    pub(super) entries: usize,
    /// The totals before the count was requested.
    pub(super) before: Totals,
}

impl Count {
    /// Returns the least that the queue holds once the admitted puts have succeeded.
    fn at_least(self, now: Totals) -> u64 {
        self.entries as u64 + (now.admitted - self.before.admitted)
    }

    fn at_most(self, now: Totals) -> u64 {
        self.entries as u64 + (now.admitted - self.before.finished)
    }
}

pub(super) enum Admission {
    Admitted(Slot),
    Full,
    /// There is room only if the count includes puts that were in flight.
    Uncertain,
}

impl Slots {
    pub(super) fn of_queue(client: &Client, path: &str, limit: usize) -> Arc<Self> {
        let key = Key { server_path: client.root().to_server(path).into(), limit };
        let directory = client.shared_value::<Directory>();
        let mut queues = directory.lock();
        if let Some(slots) = queues.get(&key).and_then(Weak::upgrade) {
            return slots;
        }
        let ledger = Observable::new(Ledger::default());
        let slots = Arc::new(Self { ledger, directory: directory.clone(), key: key.clone() });
        queues.insert(key, Arc::downgrade(&slots));
        slots
    }

    pub(super) fn limit(&self) -> usize {
        self.key.limit
    }

    pub(super) fn totals(&self) -> Totals {
        self.ledger.with(|ledger| ledger.totals)
    }

    /// Admits a put of this many `entries` if there is room for one.
    pub(super) fn admit(self: &Arc<Self>, count: Count, entries: usize) -> Admission {
        let limit = self.limit() as u64;
        let entries = entries as u64;
        self.ledger.with(|ledger| {
            if count.at_least(ledger.totals) >= limit {
                return Admission::Full;
            }
            if count.at_most(ledger.totals) >= limit {
                return Admission::Uncertain;
            }
            ledger.totals.admitted += entries;
            Admission::Admitted(Slot { slots: self.clone(), entries, ticket: None })
        })
    }

    /// Waits until as many puts have finished as were in flight at `before`.
    pub(super) async fn earlier_puts_finished(&self, before: Totals) {
        self.ledger.wait_for(|ledger| (ledger.totals.finished >= before.admitted).then_some(())).await;
    }

    /// Waits until a put has finished since `before`.
    pub(super) async fn any_put_finished(&self, before: Totals) {
        self.ledger.wait_for(|ledger| (ledger.totals.finished > before.finished).then_some(())).await;
    }
}

/// The puts that wait for room.
impl Slots {
    /// Waits for a slot, behind earlier puts. Calls `start_task` if no task serves the waiters.
    pub(super) async fn wait_for_slot(
        self: &Arc<Self>,
        client: &Client,
        entries: usize,
        start_task: impl FnOnce(),
    ) -> Result<Slot, Error> {
        let entries = entries as u64;
        let (publisher, answer) = status_channel(client, Answer(None));
        let (ticket, had_task) = self.ledger.with(|ledger| {
            ledger.last_ticket += 1;
            ledger.waiters.insert(ledger.last_ticket, Waiter { entries, answer: publisher });
            (ledger.last_ticket, std::mem::replace(&mut ledger.has_task, true))
        });
        let slot = Slot { slots: self.clone(), entries, ticket: Some(ticket) };
        if !had_task {
            start_task();
        }
        let answer = answer.wait_for_or_end(|answer| answer.0.take()).await;
        or_client_ended(client, answer).await??;
        Ok(slot)
    }

    /// Admits the waiting puts for which there is room. Returns whether any are left. If none is,
    /// the task must end.
    pub(super) fn admit_waiting(&self, count: Count) -> bool {
        self.answer_while(&Ok(()), |totals| count.at_most(totals) < self.limit() as u64)
    }

    /// Fails all waiting puts. The task must then end.
    pub(super) fn fail_waiting(&self, error: Error) {
        self.answer_while(&Err(error), |_| true);
    }

    /// Waits until all waiting puts were dropped. The task must then end.
    pub(super) async fn all_waiters_dropped(&self) {
        let end_if_empty = |ledger: &mut Ledger| {
            ledger.has_task = !ledger.waiters.is_empty();
            ledger.waiters.is_empty().then_some(())
        };
        self.ledger.wait_for_or_end(end_if_empty).await;
    }

    fn answer_while(&self, answer: &Result<(), Error>, should_answer: impl Fn(Totals) -> bool) -> bool {
        let mut answered = Vec::new();
        let has_waiters = self.ledger.with(|ledger| {
            while should_answer(ledger.totals)
                && let Some((_, waiter)) = ledger.waiters.pop_first()
            {
                // Also after an error, because the waiter's `Slot` will count as finished.
                ledger.totals.admitted += waiter.entries;
                answered.push(waiter);
            }
            ledger.has_task = !ledger.waiters.is_empty();
            ledger.has_task
        });
        // Outside the lock, because dropping a publisher wakes its put and calls the client.
        for waiter in answered {
            waiter.answer.with(|unanswered| unanswered.0 = Some(answer.clone()));
        }
        has_waiters
    }
}

impl Drop for Slots {
    fn drop(&mut self) {
        let mut queues = self.directory.lock();
        // A put on another thread may have replaced these slots already.
        if queues.get(&self.key).is_some_and(|slots| slots.strong_count() == 0) {
            queues.remove(&self.key);
        }
    }
}

/// A put's room in the queue, or its place among the waiters. Dropping it gives that up.
pub(super) struct Slot {
    slots: Arc<Slots>,
    entries: u64,
    /// `None` if the put was admitted at once.
    ticket: Option<u64>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        // Dropped after the lock is released.
        let mut waiter = None;
        self.slots.ledger.update(|ledger| {
            waiter = self.ticket.and_then(|ticket| ledger.waiters.remove(&ticket));
            if waiter.is_none() {
                ledger.totals.finished += self.entries;
            }
            true
        });
    }
}

struct Waiter {
    entries: u64,
    answer: Publisher<Answer>,
}

/// Whether a waiting put was admitted. It stays `None` if the client ends first.
struct Answer(Option<Result<(), Error>>);

impl Status for Answer {
    fn end(&mut self) {}
}

/// The slots of all queues into which a client is putting.
#[derive(Default)]
struct Directory(Mutex<BTreeMap<Key, Weak<Slots>>>);

impl Directory {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Weak<Slots>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// Includes the chroot, which can differ between clones of a client.
    server_path: Arc<str>,
    limit: usize,
}
