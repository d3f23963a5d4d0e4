//! What the clients do.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use zk_proto::recipes::{Taken, WhenFull};

use super::{
    AnyQueue, FIFO, PRIORITY,
    checks::LastTaken,
    history::{History, ItemRecord, millis},
};
use crate::sim::{
    Oracle, Phase,
    recipes::{
        common::FOREIGN_CHILD,
        queues::client::{Attempt, QueueClient},
    },
};

/// A task of a process at one queue.
pub(super) struct Worker {
    pub(super) base: QueueClient,
    pub(super) history: Rc<RefCell<History>>,
    /// The wall clock of the process, in nanoseconds since 1970.
    pub(super) wall: Arc<AtomicU64>,
    pub(super) name: &'static str,
    pub(super) queue: AnyQueue,
}

impl Worker {
    /// Puts items until no more faults happen, or the client has ended.
    pub(super) async fn put(self) {
        let process = &self.base.process;
        while self.base.is_putting() {
            let rank = self.draw_rank();
            let mut queue = self.queue.clone();
            if process.rng(|rng| rng.once_in(3)) {
                queue = map!(queue, Fifo | Priority | Delay, queue => queue.exact());
            }
            let may_repeat = process.rng(|rng| rng.once_in(5));
            if may_repeat {
                queue = map!(queue, Fifo | Priority | Delay, queue => queue.put_again());
            }
            if process.rng(|rng| rng.once_in(3)) {
                let when_full = process.rng(|rng| rng.choose(&[WhenFull::Wait, WhenFull::Refuse, WhenFull::Refuse]));
                queue = map!(queue, Fifo | Priority | Delay, queue => queue.limit(2, when_full));
            }
            let item =
                ItemRecord { queue: self.name, process: process.number(), may_repeat, rank, ..ItemRecord::default() };
            let data = self.history.borrow_mut().add(item);
            let polls = process.rng(|rng| if rng.once_in(8) { rng.below(12) } else { usize::MAX });
            let outcome = self.base.put(queue.put(rank, data.as_bytes()), polls).await;
            let sessions = self.session_count();
            if let Some(item) = self.history.borrow_mut().items.get_mut(&data) {
                if item.puts > 1 {
                    process.count("put twice on demand");
                }
                item.outcome = outcome;
                item.sessions = sessions;
            }
            if self.base.pause(if self.base.rushes { 300 } else { 800 }).await.is_err() {
                break;
            }
        }
        process.reached(Phase::Leaving).await;
    }

    /// Draws a priority, or the time in milliseconds when an item is due.
    fn draw_rank(&self) -> i64 {
        let process = &self.base.process;
        match self.name {
            FIFO => 0,
            // Includes the priorities that kazoo supports.
            PRIORITY => process.rng(|rng| rng.choose(&[-2, -1, 0, 1, 5, 700])),
            _ => millis(process.now() + process.rng(|rng| rng.millis(0, 4_000))),
        }
    }

    /// Takes items until all processes must leave, or the client has ended.
    pub(super) async fn take(self) {
        let process = &self.base.process;
        let mut last = LastTaken::default();
        while self.base.is_taking() {
            self.note_time();
            let mut queue = self.queue.clone();
            let is_exact = process.rng(|rng| rng.once_in(2));
            if is_exact {
                queue = map!(queue, Fifo | Priority | Delay, queue => queue.exact());
            }
            let is_ordered = !process.rng(|rng| rng.once_in(6));
            if !is_ordered {
                queue = map!(queue, Fifo | Priority | Delay, queue => queue.among(3));
            }
            if process.rng(|rng| rng.once_in(6)) {
                queue = map!(queue, Fifo | Priority | Delay, queue => queue.in_turn());
            }
            let (began, sessions) = (process.oracle(Oracle::last), self.session_count());
            let seen = self.base.client.last_zxid();
            let (attempt, polls) = (Attempt::draw(process), Cell::new(0));
            let on_poll = || {
                polls.set(polls.get() + 1);
                self.note_time();
            };
            match self.base.take(self.name, &queue, &attempt, on_poll).await {
                Ok(Some(taken)) => {
                    if polls.get() > 6 {
                        process.count("taken after waiting");
                    }
                    match taken {
                        Taken::Item(item) => {
                            self.check_taken(&item);
                            match self.name {
                                FIFO if is_ordered => last.check(process, &item),
                                PRIORITY if is_ordered => self.check_urgency(&item, began, seen, sessions),
                                _ => {}
                            }
                        }
                        Taken::Unknown(item) => {
                            process.count("taken perhaps");
                            self.history.borrow_mut().perhaps.insert((item.path().into(), item.id()));
                        }
                    }
                }
                Ok(None) => match attempt {
                    Attempt::Try => {}
                    // An item that was taken at that moment is put back, as it is when the future
                    // is dropped.
                    Attempt::Timeout(_) => self.note_cancelled(sessions, true),
                    Attempt::Cancel(_) | Attempt::Wait => self.note_cancelled(sessions, is_exact),
                },
                Err(error) => self.base.check_error("taking", &error),
            }
            // While the world settles, processes only take.
            if process.phase() == Phase::Trouble {
                self.interfere().await;
                if self.base.rest(600).await.is_err() {
                    break;
                }
            }
        }
        process.reached(Phase::Leaving).await;
    }

    /// Interferes as other programs and operators do.
    async fn interfere(&self) {
        let (process, client) = (&self.base.process, &self.base.client);
        match process.rng(|rng| rng.below(12)) {
            0 => {
                let first = each!(&self.queue, Fifo | Priority | Delay, queue => queue.peek().await);
                let Ok(Some(item)) = first else { return };
                process.count("looked at the first");
                if process.rng(|rng| rng.once_in(3)) {
                    self.history.borrow_mut().operator_deletes.insert(item.path().to_owned());
                    if client.delete(item.path()).await.is_ok() {
                        process.count("deleted by an operator");
                    }
                }
            }
            // A child that is not an entry, and that clients must ignore.
            1 => _ = client.create(&format!("{}/{FOREIGN_CHILD}", self.name), b"").await,
            _ => {}
        }
    }

    /// Sets the wall clock of the process.
    fn note_time(&self) {
        self.wall.store(self.base.process.now().as_nanos(), Ordering::Relaxed);
    }

    /// Returns how many sessions the process has had.
    pub(super) fn session_count(&self) -> usize {
        self.history.borrow().sessions.of(self.base.process.number()).len()
    }

    /// Notes that a take was cancelled, in one of the sessions since number `since`.
    fn note_cancelled(&self, since: usize, has_receipt: bool) {
        let mut history = self.history.borrow_mut();
        let sessions = history.sessions.of(self.base.process.number());
        history.cancelled.extend(sessions.into_iter().skip(since.saturating_sub(1)).map(|id| (id, has_receipt)));
    }
}
