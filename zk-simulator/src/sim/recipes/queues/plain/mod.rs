//! The workload of [`Queue`], [`PriorityQueue`] and [`DelayQueue`], whose items are removed when
//! they are taken. This file has the producers and consumers, and [`history`] has the checks.
//!
//! [`script`](crate::sim::recipes::script) explains the structure and the terms of a workload.
//!
//! Calls draw these queue options: `exact` writes a *receipt* node, which shows the outcome after a
//! lost reply; `put_again` retries a put whose outcome is unknown; `among(3)` takes any of the
//! first three items; `in_turn` makes consumers wait at a lock.

mod history;

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use zk_proto::{
    client::Error,
    recipes::{DelayQueue, PriorityLayout, PriorityQueue, Put, Queue, QueueLayout, Taken, WhenFull},
};

use super::{Clients, FOREIGN_CHILD, KEEP_LIST_THRESHOLDS};
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::Attempt;
use crate::sim::workload::LateWrites;
use crate::sim::{Application, Change, Oracle, Rng, Violation, Workload};
use history::{Entry, History, ItemRecord, LastTaken, millis};

/// The queues of a run, one of each kind. Each run draws their layouts.
const FIFO: &str = "/queues/fifo";
const PRIORITY: &str = "/queues/priority";
const DELAY: &str = "/queues/delay";
const QUEUES: [&str; 3] = [FIFO, PRIORITY, DELAY];

const LAYOUTS: [QueueLayout; 4] = [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator];

const PRIORITY_LAYOUTS: [PriorityLayout; 3] = [PriorityLayout::Native, PriorityLayout::Curator, PriorityLayout::Kazoo];

/// One in this many puts is cancelled, within `MAX_PUT_POLLS` polls.
const CANCEL_PUT_ONCE_IN: usize = 8;
const MAX_PUT_POLLS: usize = 12;

const MAX_TAKE_PAUSE_MS: u64 = 600;

/// Queues that clients put into and take from.
#[derive(Clone, Copy, Debug, Default)]
pub struct Queues;

impl Workload for Queues {
    fn name(&self) -> &'static str {
        "queues"
    }

    fn counters(&self) -> &'static [&'static str] {
        &[
            "put",
            "put perhaps",
            "put refused: full",
            "put given up",
            "put twice on demand",
            "taken",
            "taken perhaps",
            "taken after waiting",
            "tried and taken",
            "tried in vain",
            "not had in time",
            "take given up",
            "looked at the first",
            "put back",
            "deleted by an operator",
        ]
    }

    fn begin(&self, mut rng: Rng) -> Box<dyn Application> {
        let clients = Clients { rushes: rng.once_in(6), ..Clients::default() };
        let layout = rng.choose(&LAYOUTS);
        let priority_layout = rng.choose(&PRIORITY_LAYOUTS);
        let keep_list_threshold = rng.choose(&KEEP_LIST_THRESHOLDS);
        Plain { clients, history: RefCell::default(), layout, priority_layout, keep_list_threshold }.into_application()
    }
}

/// The state that all processes of a run share.
struct Plain {
    clients: Clients,
    history: RefCell<History>,
    layout: QueueLayout,
    priority_layout: PriorityLayout,
    keep_list_threshold: usize,
}

impl Script for Plain {
    const CHECK: &'static str = "queue";
    const LATE_WRITES: LateWrites = LateWrites::Frequent;
    // One client in eight ends when its session expires, instead of starting a new session.
    const ENDS_ONCE_IN: usize = 8;

    fn start(worker: Worker<Self>) {
        let shared = worker.shared.clone();
        let number = worker.number();
        let states = worker.client.states();
        worker.spawn(async move { shared.clients.note_sessions(number, states).await });
        let wall_clock = WallClock::default();
        for name in QUEUES {
            worker.spawn(worker.task.clone().keep_container(name.to_owned()));
            if worker.once_in(2) {
                worker.spawn(worker.clone().produce(name, worker.queue(name, wall_clock.clone())));
            }
            // In a run with rushes (all consumers take at once), each process has an extra
            // consumer.
            for _ in 0..worker.below(3) + usize::from(worker.shared.clients.rushes) {
                worker.spawn(worker.clone().consume(name, worker.queue(name, wall_clock.clone()), wall_clock.clone()));
            }
        }
    }

    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        self.history.borrow_mut().check(change, oracle)
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        self.history.borrow().check_at_rest(&self.clients, oracle)
    }

    fn killed(&self, process: u32) {
        self.history.borrow_mut().killed.insert(process);
    }
}

/// The wall clock of a process, in nanoseconds since 1970.
type WallClock = Arc<AtomicU64>;

/// A queue of any kind. The macros `with_queue!` and `map!` apply one expression to whichever queue
/// is inside; `map!` wraps the result again.
#[derive(Clone)]
enum AnyQueue {
    Fifo(Queue),
    Priority(PriorityQueue),
    Delay(DelayQueue),
}

impl AnyQueue {
    /// Puts an item. Its rank is a priority, or the time in milliseconds when it is due.
    async fn put(&self, rank: i64, data: &[u8]) -> Result<Put, Error> {
        match self {
            Self::Fifo(queue) => queue.put(data).await,
            Self::Priority(queue) => queue.put(i32::try_from(rank).unwrap_or(0), data).await,
            Self::Delay(queue) => {
                let due = Duration::from_millis(u64::try_from(rank).unwrap_or(0));
                queue.put(SystemTime::UNIX_EPOCH + due, data).await
            }
        }
    }
}

/// A queue configured for one take, and the options that the checks depend on.
struct TakeOptions {
    queue: AnyQueue,
    is_exact: bool,
    is_ordered: bool,
}

impl Worker<Plain> {
    fn queue(&self, name: &str, wall_clock: WallClock) -> AnyQueue {
        let Plain { layout, priority_layout, keep_list_threshold, .. } = &*self.shared;
        let client = &self.client;
        let clock = move || SystemTime::UNIX_EPOCH + Duration::from_nanos(wall_clock.load(Ordering::Relaxed));
        let queue = match name {
            FIFO => AnyQueue::Fifo(Queue::new(client, name).expect("the path is valid").layout(*layout)),
            PRIORITY => AnyQueue::Priority(
                PriorityQueue::new(client, name).expect("the path is valid").layout(*priority_layout),
            ),
            _ => AnyQueue::Delay(DelayQueue::new(client, name, clock).expect("the path is valid")),
        };
        map!(queue, Fifo | Priority | Delay, queue => queue.keep_list_above(*keep_list_threshold))
    }

    /// Puts items until no more faults happen, or the client has ended.
    async fn produce(self, name: &'static str, queue: AnyQueue) {
        let put = async || {
            let rank = match name {
                FIFO => 0,
                // Includes the priorities that kazoo supports.
                PRIORITY => self.choose(&[-2, -1, 0, 1, 5, 700]),
                _ => millis(self.now() + self.millis(0, 4_000)),
            };
            let mut queue = queue.clone();
            if self.once_in(3) {
                queue = map!(queue, Fifo | Priority | Delay, queue => queue.exact());
            }
            let may_duplicate = self.once_in(5);
            if may_duplicate {
                queue = map!(queue, Fifo | Priority | Delay, queue => queue.put_again());
            }
            if self.once_in(3) {
                let when_full = self.choose(&[WhenFull::Wait, WhenFull::Refuse, WhenFull::Refuse]);
                queue = map!(queue, Fifo | Priority | Delay, queue => queue.limit(2, when_full));
            }
            let item = ItemRecord { queue: name, process: self.number(), may_duplicate, rank, ..ItemRecord::default() };
            let data = self.shared.history.borrow_mut().add(item);
            let outcome = self
                .put(&[name], queue.put(rank, data.as_bytes()), self.draw_poll_limit(CANCEL_PUT_ONCE_IN, MAX_PUT_POLLS))
                .await;
            if let Some(item) = self.shared.history.borrow_mut().items.get_mut(&data) {
                self.count_if(item.puts > 1, "put twice on demand");
                item.outcome = outcome;
                item.sessions = self.session_count();
            }
        };
        let max_pause_ms = if self.shared.clients.rushes { 300 } else { 800 };
        self.repeat(max_pause_ms, put).await;
        self.wait_for_shutdown().await;
    }

    /// Takes items until all processes must leave, or the client has ended.
    async fn consume(self, name: &'static str, base_queue: AnyQueue, wall_clock: WallClock) {
        let mut last = LastTaken::default();
        while self.is_taking() {
            self.take_once(name, &base_queue, &wall_clock, &mut last).await;
            // Once faults have ended, processes only take.
            if !self.is_settling() {
                self.interfere(name, &base_queue).await;
                if !self.shared.clients.sleep_between_takes(&self, MAX_TAKE_PAUSE_MS).await {
                    break;
                }
            }
        }
        self.wait_for_shutdown().await;
    }

    /// Takes an item in a random way, and checks the result.
    async fn take_once(&self, name: &'static str, base_queue: &AnyQueue, wall_clock: &WallClock, last: &mut LastTaken) {
        let update_clock = || wall_clock.store(self.now().as_nanos(), Ordering::Relaxed);
        update_clock();
        let TakeOptions { queue, is_exact, is_ordered } = self.draw_take_options(base_queue);
        let committed_before = self.last_committed();
        let seen_before = self.client.last_zxid();
        let sessions_before = self.session_count();
        let attempt = self.draw_take();
        let mut polls = 0;
        let call = async {
            with_queue!(&queue, Fifo | Priority | Delay, queue => match attempt {
                Attempt::Try => queue.try_take().await,
                Attempt::Timeout(limit) => queue.take_timeout(limit).await,
                Attempt::Cancel(_) | Attempt::Wait(_) => queue.take().await.map(Some),
            })
        };
        let on_poll = || {
            polls += 1;
            update_clock();
        };
        let taken = self.call(&[name], self.shared.clients.take(self, name, attempt, call, on_poll)).await;
        // More than a few polls indicate that the call had to wait for an item.
        self.count_if(matches!(taken, Some(Some(_))) && polls > 6, "taken after waiting");
        match taken {
            Some(Some(Taken::Item(item))) => {
                self.check_taken(name, &item);
                match name {
                    FIFO if is_ordered => last.check(self, &item),
                    PRIORITY if is_ordered => {
                        self.check_priority_order(&item, committed_before, seen_before, sessions_before)
                    }
                    _ => {}
                }
            }
            Some(Some(Taken::Unknown(item))) => {
                self.count("taken perhaps");
                self.shared.history.borrow_mut().maybe_taken.insert(Entry::of(&item));
            }
            // The queue was empty, or the take timed out or was cancelled.
            Some(None) => match attempt {
                Attempt::Try => {}
                // A take that times out puts its item back, like a cancelled `exact` take.
                Attempt::Timeout(_) => self.note_cancelled(sessions_before, true),
                Attempt::Cancel(_) | Attempt::Wait(_) => self.note_cancelled(sessions_before, is_exact),
            },
            // The take has failed, and `call` has checked its error.
            None => {}
        }
    }

    fn draw_take_options(&self, base_queue: &AnyQueue) -> TakeOptions {
        let mut queue = base_queue.clone();
        let is_exact = self.once_in(2);
        let is_ordered = !self.once_in(6);
        if is_exact {
            queue = map!(queue, Fifo | Priority | Delay, queue => queue.exact());
        }
        if !is_ordered {
            queue = map!(queue, Fifo | Priority | Delay, queue => queue.among(3));
        }
        if self.once_in(6) {
            queue = map!(queue, Fifo | Priority | Delay, queue => queue.in_turn());
        }
        TakeOptions { queue, is_exact, is_ordered }
    }

    /// Interferes as other programs and operators do.
    async fn interfere(&self, name: &str, queue: &AnyQueue) {
        match self.below(12) {
            0 => {
                let Ok(Some(item)) = with_queue!(queue, Fifo | Priority | Delay, queue => queue.peek().await) else {
                    return;
                };
                self.count("looked at the first");
                if self.once_in(3) {
                    self.shared.history.borrow_mut().operator_deletes.insert(item.path().to_owned());
                    self.delete_as_operator(item.path(), "deleted by an operator").await;
                }
            }
            1 => _ = self.client.create(&format!("{name}/{FOREIGN_CHILD}"), b"").await,
            _ => {}
        }
    }

    /// Returns how many sessions the process has had.
    fn session_count(&self) -> usize {
        self.shared.clients.sessions_of(self.number()).len()
    }

    /// Records a cancelled take for each session that it may have used. `since` is the
    /// `session_count` at its start. `has_receipt` says whether the client can find out that it has
    /// taken an item, and put that back.
    fn note_cancelled(&self, since: usize, has_receipt: bool) {
        let sessions = self.shared.clients.sessions_of(self.number()).into_iter().skip(since.saturating_sub(1));
        self.shared.history.borrow_mut().cancelled.extend(sessions.map(|session| (session, has_receipt)));
    }
}
