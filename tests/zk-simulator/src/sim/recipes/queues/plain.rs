//! The workload of [`Queue`], [`PriorityQueue`] and [`DelayQueue`], in which a put creates a node
//! and a take deletes it.
//!
//! Producers and consumers use random options, and cancel some of their calls. For example, a take
//! may be cancelled after the server has deleted the node. The client must then give the item to
//! another take, or *put it back*: it creates a node with the same data and a newer `czxid`. So one
//! item can have several nodes over time, its *entries*.
//!
//! An `exact` take also creates a *receipt* node, from which it learns its outcome if the reply is
//! lost.
//!
//! The [`Ledger`] and `check_taken` find lost and duplicated items. `check_priority_order` and
//! [`FifoOrder`] find reordered ones.
//!
//! Once faults have ended, producers stop, and consumers drain the queues and wait for more.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use zk_proto::{
    Instant, SessionId, Zxid,
    client::Error,
    path,
    recipes::{DelayQueue, Item, PriorityLayout, PriorityQueue, Queue, QueueLayout, Taken, WhenFull},
    session::WatchedEventKind,
};

use super::{FOREIGN_CHILD, KEEP_LIST_THRESHOLDS, Processes, SEQUENCE_DIGITS, TakeOutcome, check_put, item_text};
use crate::{
    Rng,
    sim::{
        Application, Change, Oracle, Violation, Workload,
        check::exceptions::Exception,
        recipes::{
            counter,
            script::{Script, Worker, check_none_left},
            task::{Attempt, CancelOdds, ClientEnded, Pause, Task},
        },
        report::ensure,
        workload::LateWrites,
    },
};

/// The queues of a run, one of each kind. Each run draws their layouts.
const FIFO: &str = "/queues/fifo";
const PRIORITY: &str = "/queues/priority";
const DELAY: &str = "/queues/delay";
const QUEUES: [&str; 3] = [FIFO, PRIORITY, DELAY];

const LAYOUTS: [QueueLayout; 4] = [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator];

const PRIORITY_LAYOUTS: [PriorityLayout; 3] = [PriorityLayout::Native, PriorityLayout::Curator, PriorityLayout::Kazoo];

const CANCEL_PUT: CancelOdds = CancelOdds { once_in: 8, max_polls: 12 };

/// A take with more polls probably had to wait for an item. This estimate only feeds a counter.
const MAX_POLLS_WITHOUT_WAITING: usize = 6;

/// How long a delayed item may be overdue, because a consumer reads its clock only now and then.
const DUE_SLACK_MS: i64 = 1_000;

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
            counter::PUT_UNKNOWN,
            "put refused: full",
            counter::PUT_CANCELLED,
            counter::DUPLICATED_BY_PUT_AGAIN,
            "taken",
            counter::TAKE_UNKNOWN,
            "taken after waiting",
            counter::TRY_SUCCEEDED,
            counter::TRY_GOT_NOTHING,
            counter::TIMED_OUT,
            counter::TAKE_CANCELLED,
            counter::PEEKED,
            "put back",
            "deleted by an operator",
        ]
    }

    fn begin(&self, mut rng: Rng) -> Box<dyn Application> {
        let processes = Processes { take_in_bursts: rng.once_in(6), ..Processes::default() };
        let layout = rng.choose(&LAYOUTS);
        let priority_layout = rng.choose(&PRIORITY_LAYOUTS);
        let keep_list_threshold = rng.choose(&KEEP_LIST_THRESHOLDS);
        PlainScript { processes, ledger: RefCell::default(), layout, priority_layout, keep_list_threshold }
            .into_application()
    }
}

struct PlainScript {
    processes: Processes,
    ledger: RefCell<Ledger>,
    layout: QueueLayout,
    priority_layout: PriorityLayout,
    keep_list_threshold: usize,
}

impl Script for PlainScript {
    const CHECK: &'static str = "queue";
    const LATE_WRITES: LateWrites = LateWrites::Frequent;
    const END_ON_EXPIRY_ONCE_IN: usize = 8;

    fn start(worker: Worker<Self>) {
        let shared = worker.shared.clone();
        let process = worker.process_number();
        let states = worker.client.states();
        worker.spawn(async move { shared.processes.record_sessions(process, states).await });
        let wall_clock = WallClock::default();
        for name in QUEUES {
            worker.spawn(worker.task.clone().prevent_container_deletion(name.to_owned()));
            if worker.once_in(2) {
                worker.spawn(worker.clone().produce(name, worker.queue(name, wall_clock.clone())));
            }
            let min_consumers = if worker.shared.processes.take_in_bursts { 1 } else { 0 };
            let dropped_unordered = Rc::<Cell<u32>>::default();
            for _ in 0..min_consumers + worker.random_below(3) {
                let order = FifoOrder { dropped_unordered: dropped_unordered.clone(), ..FifoOrder::default() };
                let queue = worker.queue(name, wall_clock.clone());
                worker.spawn(worker.clone().consume(name, queue, wall_clock.clone(), order));
            }
        }
    }

    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        self.check_names_cannot_repeat(change)?;
        self.ledger.borrow_mut().check(change, oracle)
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        self.ledger.borrow().check_at_rest(&self.processes, oracle)
    }

    fn killed(&self, process: u32) {
        self.ledger.borrow_mut().killed.insert(process);
    }
}

impl PlainScript {
    /// Only the native layouts have a UUID in each name. The others rely on the sequence counter of
    /// the queue's node, so that node must not be a container.
    fn check_names_cannot_repeat(&self, change: &Change) -> Result<(), Violation> {
        let needs_counter = match &*change.path {
            FIFO => self.layout != QueueLayout::Native,
            PRIORITY => self.priority_layout != PriorityLayout::Native,
            path => path == DELAY,
        };
        ensure(!needs_counter || change.kind != WatchedEventKind::NodeDeleted, Self::CHECK, || {
            format!("{} was deleted, so the names of its entries can repeat", change.path)
        })
    }
}

impl Worker<PlainScript> {
    fn queue(&self, name: &str, wall_clock: WallClock) -> AnyQueue {
        let PlainScript { layout, priority_layout, keep_list_threshold, .. } = &*self.shared;
        let client = &self.client;
        let clock = move || SystemTime::UNIX_EPOCH + Duration::from_nanos(wall_clock.load(Ordering::Relaxed));
        let queue = match name {
            FIFO => AnyQueue::Fifo(Queue::new(client, name).expect("the path is valid").layout(*layout)),
            PRIORITY => AnyQueue::Priority(
                PriorityQueue::new(client, name).expect("the path is valid").layout(*priority_layout),
            ),
            _ => AnyQueue::Delay(DelayQueue::new(client, name, clock).expect("the path is valid")),
        };
        map_queue!(queue, Fifo | Priority | Delay, inner => inner.keep_list_above(*keep_list_threshold))
    }

    /// Puts items until the faults or the client have ended.
    async fn produce(self, name: &'static str, queue: AnyQueue) {
        let max_pause_ms = if self.shared.processes.take_in_bursts { 300 } else { 800 };
        _ = self
            .repeat_until_faults_end(Pause { max_ms: max_pause_ms }, async || self.put_once(name, &queue).await)
            .await;
        self.wait_for_shutdown().await;
    }

    /// Puts one item with random options. Records the reported outcome, which the ledger later
    /// compares with the number of nodes that were created for the item.
    async fn put_once(&self, name: &'static str, queue: &AnyQueue) {
        let rank = match name {
            FIFO => 0,
            // Kazoo's layout supports 0 to 999, and raises the negative priorities to 0.
            PRIORITY => self.choose(&[-2, -1, 0, 1, 5, 700]),
            _ => to_millis(self.now() + self.random_millis(0, 4_000)),
        };
        let mut queue = queue.clone();
        if self.once_in(3) {
            // With `exact`, a put tries to find out its outcome after a lost reply.
            queue = map_queue!(queue, Fifo | Priority | Delay, inner => inner.exact());
        }
        let may_duplicate = self.once_in(5);
        if may_duplicate {
            // `put_again` retries a put whose outcome is unknown.
            queue = map_queue!(queue, Fifo | Priority | Delay, inner => inner.put_again());
        }
        if self.once_in(3) {
            // The put waits or fails while the queue has two items.
            let when_full = self.choose(&[WhenFull::Wait, WhenFull::Refuse, WhenFull::Refuse]);
            queue = map_queue!(queue, Fifo | Priority | Delay, inner => inner.limit(2, when_full));
        }
        let item =
            ItemRecord { queue: name, process: self.process_number(), may_duplicate, rank, ..ItemRecord::default() };
        // `add` returns unique data for the item, which is also its key in `items`.
        let data = self.shared.ledger.borrow_mut().add(item);
        let max_polls = self.draw_poll_limit(CANCEL_PUT);
        let outcome = self.run_put(&[name], queue.put(rank, data.as_bytes()), max_polls).await;
        if let Some(item) = self.shared.ledger.borrow_mut().items.get_mut(&data) {
            self.count_if(item.times_put > 1, counter::DUPLICATED_BY_PUT_AGAIN);
            item.outcome = outcome;
            // Lets `check_priority_order` tell whether a later take is in the same session.
            item.session_count = self.session_count();
        }
    }

    /// Takes items until the run shuts down, or the client has ended.
    async fn consume(self, name: &'static str, base_queue: AnyQueue, wall_clock: WallClock, mut order: FifoOrder) {
        while self.should_keep_taking() {
            self.take_once(name, &base_queue, &wall_clock, &mut order).await;
            // Once faults have ended, consumers drain the queue without pauses or interference.
            if !self.have_faults_ended() {
                self.interfere(name, &base_queue).await;
                if let Err(ClientEnded) = self.shared.processes.sleep_between_takes(&self, Pause { max_ms: 600 }).await
                {
                    break;
                }
            }
        }
        self.wait_for_shutdown().await;
    }

    /// Makes one take with random options. Checks a returned item, and records an unknown outcome
    /// or a cancellation. The ledger needs those records to tell an allowed loss from a bug.
    async fn take_once(
        &self,
        name: &'static str,
        base_queue: &AnyQueue,
        wall_clock: &WallClock,
        order: &mut FifoOrder,
    ) {
        // The delay queue reads `wall_clock`, so keep that at the simulated time.
        let update_clock = || wall_clock.store(self.now().as_nanos(), Ordering::Relaxed);
        update_clock();
        let TakeOptions { queue, is_ordered } = self.draw_take_options(base_queue);
        let start = TakeStart {
            last_committed: self.last_committed(),
            last_seen_by_client: self.client.last_zxid(),
            session_count: self.session_count(),
        };
        let dropped_before = order.dropped_unordered.get();
        let attempt = self.draw_take();
        let mut polls = 0;
        // A waiting take has no time limit. With a frozen wall clock, it could wait forever for a
        // delayed item to become due.
        let on_poll = || {
            polls += 1;
            update_clock();
        };
        let mut call = Box::pin(queue.take(attempt));
        let take = self.shared.processes.run_take(self, name, attempt, &mut call, on_poll);
        let Some(outcome) = self.call_or_check_error(&[name], take).await else { return };
        if matches!(outcome, TakeOutcome::Cancelled) && !self.have_faults_ended() && self.once_in(2) {
            // Let the driver send a queued delete. Dropping the call at once would withdraw it.
            _ = self.sleep_up_to_ms(20).await;
        }
        drop(call);
        let has_waited = matches!(outcome, TakeOutcome::Got(_)) && polls > MAX_POLLS_WITHOUT_WAITING;
        self.count_if(has_waited, "taken after waiting");
        match outcome {
            TakeOutcome::Got(Taken::Item(item)) => {
                // For the delay queue, this also checks that the item is due.
                self.check_taken(name, &item);
                if is_ordered && name == FIFO {
                    order.check_next(&self.shared.processes, self, &item);
                } else if is_ordered && name == PRIORITY {
                    self.check_priority_order(&item, start);
                }
                order.settled_drops = dropped_before;
            }
            TakeOutcome::Got(Taken::Unknown(item)) => {
                self.count(counter::TAKE_UNKNOWN);
                self.shared.ledger.borrow_mut().maybe_taken.insert(Entry::of(&item));
            }
            TakeOutcome::NoItem => {}
            // The take may already have deleted an item's node.
            TakeOutcome::TimedOut | TakeOutcome::Cancelled => {
                order.dropped_unordered.update(|count| count + u32::from(!is_ordered));
                self.record_cancelled_take(start);
            }
        }
    }

    fn draw_take_options(&self, base_queue: &AnyQueue) -> TakeOptions {
        let mut queue = base_queue.clone();
        let is_exact = self.once_in(2);
        let is_ordered = !self.once_in(6);
        if is_exact {
            queue = map_queue!(queue, Fifo | Priority | Delay, inner => inner.exact());
        }
        if !is_ordered {
            // `among(3)` allows any of the first three items.
            queue = map_queue!(queue, Fifo | Priority | Delay, inner => inner.among(3));
        }
        if self.once_in(6) {
            // `in_turn` makes consumers wait at a lock.
            queue = map_queue!(queue, Fifo | Priority | Delay, inner => inner.in_turn());
        }
        TakeOptions { queue, is_ordered }
    }

    /// Occasionally peeks at the next item and may delete it, or creates a child that is no item.
    async fn interfere(&self, name: &str, queue: &AnyQueue) {
        match self.random_below(12) {
            0 => {
                let Ok(Some(item)) = with_queue!(queue, Fifo | Priority | Delay, inner => inner.peek().await) else {
                    return;
                };
                self.count(counter::PEEKED);
                if self.once_in(3) {
                    self.shared.ledger.borrow_mut().operator_deletes.insert(item.path().to_owned());
                    self.delete_as_operator(item.path(), "deleted by an operator").await;
                }
            }
            1 => _ = self.client.create(&format!("{name}/{FOREIGN_CHILD}"), b"").await,
            _ => {}
        }
    }

    /// Returns how many sessions the process has had.
    fn session_count(&self) -> usize {
        self.shared.processes.sessions_of(self.process_number()).len()
    }

    /// Records the take for each session that it may have used.
    fn record_cancelled_take(&self, start: TakeStart) {
        // If the take started in the process's third session, skip the first two.
        let ended_before_take = start.session_count.saturating_sub(1);
        let sessions = self.shared.processes.sessions_of(self.process_number()).into_iter().skip(ended_before_take);
        self.shared.ledger.borrow_mut().cancelled_takes.extend(sessions);
    }

    /// Records an item that was taken, and checks that no other process has it.
    fn check_taken(&self, queue: &str, item: &Item) {
        self.count("taken");
        self.note(|| format!("has taken {} of {}", item.path(), item.id()));
        let mut ledger = self.shared.ledger.borrow_mut();
        ledger.taken_by.insert(Entry::of(item), self.process_number());
        let text = item_text(&item.data());

        let Some(record) = ledger.items.get_mut(&text).filter(|record| record.queue == queue) else {
            return self.fail("content", format!("{} has {text:?}, which no process has put there", item.path()));
        };
        record.times_taken += 1;
        self.ensure(record.times_taken <= record.times_put, "taken twice", || {
            format!("{text} is taken {} times, and was put {} times", record.times_taken, record.times_put)
        });
        let is_due = queue != DELAY || record.rank <= to_millis(self.now());
        self.ensure(is_due, "due", || format!("{} was taken before it was due at {} ms", item.path(), record.rank));
        self.count_if(record.put_back_at.is_some(), "put back");
    }

    /// Checks that the take of `item` did not skip a more urgent item. An item counts only if the
    /// same client put it, and it existed throughout the take.
    fn check_priority_order(&self, item: &Item, start: TakeStart) {
        let Some(priority) = item.priority() else { return };
        // A client is certain to see its own writes only within one session. If the session has
        // changed during the take, the take may rightly have missed an item, so skip the check.
        if self.session_count() != start.session_count {
            return;
        }
        // Kazoo's layout names its entries `entry-<priority>-<number>`.
        let is_kazoo = item.path().contains("/entry-");
        for (data, record) in &self.shared.ledger.borrow().items {
            // Consider only puts that are known to have created exactly one entry in this session.
            let is_own_certain_put = record.process == self.process_number()
                && record.queue == PRIORITY
                && matches!(record.outcome, Some(Ok(())))
                && record.session_count == start.session_count
                && !record.may_duplicate;
            // Kazoo's layout has no priorities below zero, so a negative rank counts as 0.
            let stored_priority = if is_kazoo { record.rank.max(0) } else { record.rank };
            let is_more_urgent = stored_priority < i64::from(priority);
            if !is_own_certain_put || !is_more_urgent {
                continue;
            }
            let is_set_aside = |path: &str| self.shared.processes.may_have_set_aside(self, path);
            if let Some(path) =
                record.paths.iter().find(|path| self.was_visible_since(path, start) && !is_set_aside(path))
            {
                self.fail("urgency", format!("{} is taken although {data} in {path} is more urgent", item.path()));
            }
        }
    }

    /// Returns whether the entry at `path` has existed since `start`, and the client must have seen
    /// it.
    fn was_visible_since(&self, path: &str, start: TakeStart) -> bool {
        let own_sessions = self.shared.processes.sessions_of(self.process_number());
        self.oracle(|oracle| {
            let Some(node) = oracle.node(path) else { return false };
            let has_existed = !oracle.was_ever_absent_since(path, start.last_committed);
            // If another client has put the item back, this client's server may lag behind that
            // write. The entry is certain to be visible only if this client has seen its zxid, or
            // has created it.
            let is_own = oracle.transaction(node.czxid).is_some_and(|txn| own_sessions.contains(&txn.session));
            has_existed && (node.czxid <= start.last_seen_by_client || is_own)
        })
    }
}

/// The wall clock of a process, in nanoseconds since 1970.
type WallClock = Arc<AtomicU64>;

/// A queue of any kind.
#[derive(Clone)]
enum AnyQueue {
    Fifo(Queue),
    Priority(PriorityQueue),
    Delay(DelayQueue),
}

impl AnyQueue {
    /// Puts an item. Its rank is a priority, or the time in milliseconds when it is due.
    async fn put(&self, rank: i64, data: &[u8]) -> Result<(), Error> {
        match self {
            Self::Fifo(queue) => queue.put(data).await,
            Self::Priority(queue) => queue.put(i32::try_from(rank).unwrap_or(0), data).await,
            Self::Delay(queue) => {
                let due = Duration::from_millis(u64::try_from(rank).unwrap_or(0));
                queue.put(SystemTime::UNIX_EPOCH + due, data).await
            }
        }
    }

    /// Makes the call that `attempt` asks for. `Ok(None)` means no item, or none in time.
    async fn take(&self, attempt: Attempt) -> Result<Option<Taken>, Error> {
        with_queue!(self, Fifo | Priority | Delay, inner => match attempt {
            Attempt::Try => inner.try_take().await,
            Attempt::Timeout(limit) => inner.take_timeout(limit).await,
            Attempt::Cancel(_) | Attempt::Wait => inner.take().await.map(Some),
        })
    }
}

/// A queue configured for one take, and the options that the checks depend on.
struct TakeOptions {
    queue: AnyQueue,
    is_ordered: bool,
}

/// The state at the start of a take.
#[derive(Clone, Copy)]
struct TakeStart {
    /// The ensemble's last transaction.
    last_committed: Zxid,
    /// The last zxid that the client had seen, which may be older.
    last_seen_by_client: Zxid,
    /// How many sessions the process had started, including the current one.
    session_count: usize,
}

/// What the clients have reported, and the deletions that the committed history has shown so far.
///
/// If process 2 reports that it has taken an item, the history must show that one of its sessions
/// deleted the node. Conversely, each deletion needs a cause, such as a reported take.
#[derive(Default)]
struct Ledger {
    /// The items by their data.
    items: BTreeMap<String, ItemRecord>,
    deleted_by: BTreeMap<Entry, SessionId>,
    /// The process that reports to have taken each entry.
    taken_by: BTreeMap<Entry, u32>,
    /// Entries for which a take reported an unknown outcome.
    maybe_taken: BTreeSet<Entry>,
    /// Entries that a process tried to delete directly, without the queue's API.
    operator_deletes: BTreeSet<String>,
    /// The sessions that cancelled takes may have used.
    cancelled_takes: BTreeSet<SessionId>,
    /// The numbers of the processes that the simulator has killed.
    killed: BTreeSet<u32>,
}

impl Ledger {
    /// Records an item that is about to be put. Returns its data.
    fn add(&mut self, item: ItemRecord) -> String {
        let data = format!("<{}-{}>", item.process, self.items.len() + 1);
        self.items.insert(data.clone(), item);
        data
    }

    /// Records a change, and checks that no item was put twice.
    fn check(&mut self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let is_entry = path::parent(&change.path).is_some_and(|parent| QUEUES.contains(&parent));
        if !is_entry {
            return Ok(());
        }
        let Some(transaction) = oracle.transaction(change.zxid) else { return Ok(()) };
        let zxid_before = Zxid(change.zxid.0 - 1);
        match change.kind {
            WatchedEventKind::NodeDeleted => {
                if let Some(node) = oracle.node_at(&change.path, zxid_before) {
                    self.deleted_by.insert(Entry { path: change.path.clone(), czxid: node.czxid }, transaction.session);
                }
                Ok(())
            }
            WatchedEventKind::NodeCreated => self.check_new_entry(change, transaction.session, oracle),
            _ => Ok(()),
        }
    }

    /// Returns whether `creator` owes an entry for the item `text`: its process has deleted the last
    /// one, and no take has returned that as certain.
    fn is_put_back(&self, text: &str, creator: SessionId, oracle: &Oracle) -> bool {
        self.deleted_by.iter().any(|(entry, session)| {
            item_text(oracle.data_at(&entry.path, entry.czxid)) == text
                && oracle.process_of(*session) == oracle.process_of(creator)
                && !self.taken_by.contains_key(entry)
                && !self.was_put_back(entry, oracle)
        })
    }

    fn check_new_entry(&mut self, change: &Change, creator: SessionId, oracle: &Oracle) -> Result<(), Violation> {
        let text = item_text(oracle.data_at(&change.path, change.zxid));
        let is_put_back = self.is_put_back(&text, creator, oracle);
        // The workload also creates children that are not items. Skip those.
        let Some(item) = self.items.get_mut(&text) else { return Ok(()) };
        item.paths.insert(change.path.clone());
        if is_put_back {
            item.put_back_at = Some(change.zxid);
        } else {
            item.times_put += 1;
        }
        ensure(item.times_put <= 1 || item.may_duplicate, "put twice", || {
            format!("{text} was put more than once, at {:?}", item.paths)
        })
    }

    /// Checks that no item and no receipt is left over or lost, and that no client waits in vain.
    fn check_at_rest(&self, processes: &Processes, oracle: &Oracle) -> Result<(), Violation> {
        for (data, item) in &self.items {
            check_put(data, item.outcome.as_ref(), item.paths.len())?;
        }
        self.check_takes_match_deletions(processes, oracle)?;
        self.check_waiting_takes(processes, oracle)?;
        QUEUES.iter().try_for_each(|queue| {
            check_none_left(oracle.children(&format!("{queue}-receipts")), "no take still needs its receipt")
        })
    }

    fn reported_takes(&self) -> impl Iterator<Item = ReportedTake<'_>> {
        self.taken_by.iter().map(|(entry, &process)| ReportedTake { entry, process })
    }

    fn check_takes_match_deletions(&self, processes: &Processes, oracle: &Oracle) -> Result<(), Violation> {
        for take in self.reported_takes() {
            let is_deleted =
                self.deleted_by.iter().any(|(entry, session)| take.explains(entry, *session, processes, oracle));
            ensure(is_deleted, "taken", || {
                format!("P{} reports taking {:?}, but never deleted it", take.process, take.entry)
            })?;
        }
        for (entry, session) in &self.deleted_by {
            let is_explained = self.is_deletion_explained(processes, entry, *session, oracle);
            ensure(is_explained, "lost", || format!("{entry:?} was deleted in {session}, but no take returned it"))?;
        }
        Ok(())
    }

    /// Checks that no take waits at a queue in which an item is due.
    fn check_waiting_takes(&self, processes: &Processes, oracle: &Oracle) -> Result<(), Violation> {
        for take in processes.waiting_takes.all() {
            let queue = take.value;
            let is_due = |item: &ItemRecord| queue != DELAY || item.rank + DUE_SLACK_MS < to_millis(take.task.now());
            let has_due_item = |entry: &str| self.items.get(&item_text(oracle.data(entry))).is_some_and(is_due);
            if let Some(left) = oracle.children(queue).find(|entry| has_due_item(entry)) {
                return Err(take.violation("liveness", format!("still waits at {queue}, although {left} is available")));
            }
        }
        Ok(())
    }

    /// Returns whether there is a known cause for `session` to have deleted `entry`. Without one,
    /// the queue has lost the entry's item.
    fn is_deletion_explained(&self, processes: &Processes, entry: &Entry, session: SessionId, oracle: &Oracle) -> bool {
        self.reported_takes().any(|take| take.explains(entry, session, processes, oracle))
            || self.maybe_taken.iter().any(|taken| entry.is_same_or_recreated(taken, oracle))
            || self.operator_deletes.contains(&*entry.path)
            || self.was_put_back(entry, oracle)
            || oracle.allow_if(self.may_lose_items(processes, session), Exception::AbandonedTake)
    }

    /// Returns whether the item of `entry` has been put back as a later entry.
    fn was_put_back(&self, entry: &Entry, oracle: &Oracle) -> bool {
        let text = item_text(oracle.data_at(&entry.path, entry.czxid));
        self.items.get(&text).is_some_and(|item| item.put_back_at > Some(entry.czxid))
    }

    /// Returns whether a kill or a cancelled take excuses the loss of an item in `session`.
    fn may_lose_items(&self, processes: &Processes, session: SessionId) -> bool {
        let sessions_by_process = processes.sessions.borrow();
        // A killed process may have deleted an entry without living to report the take. If no
        // process has seen the session connect, `owner` is `None`, and a kill cannot be ruled out.
        let owner = sessions_by_process.iter().find(|(_, sessions)| sessions.contains(&session));
        let is_owner_killed_or_unknown = owner.is_none_or(|(process, _)| self.killed.contains(process));
        // The client may still keep the item for its next take, or has ended with it. The workload
        // `closes` checks that it reports that.
        is_owner_killed_or_unknown || self.cancelled_takes.contains(&session)
    }
}

/// What is known of an item that a process has put, or tried to put.
#[derive(Default)]
struct ItemRecord {
    queue: &'static str,
    process: u32,
    /// Whether the put used `put_again`, whose retry may create a second entry.
    may_duplicate: bool,
    /// Its priority, or the time in milliseconds when it is due.
    rank: i64,
    /// The result of the put, or `None` if it is pending or was cancelled.
    outcome: Option<Result<(), Error>>,
    /// How many sessions the process had started when the put ended. A take with the same count
    /// runs in the same session, and so must see the put.
    session_count: usize,
    /// The paths of its entries. There are several only if it was put more than once.
    paths: BTreeSet<Arc<str>>,
    /// How often it was put. Putting it back does not count.
    times_put: usize,
    /// The last transaction that has put it back.
    put_back_at: Option<Zxid>,
    /// How many processes report that they have taken it.
    times_taken: usize,
}

/// Identifies an entry: the node at this path that this transaction created.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Entry {
    path: Arc<str>,
    czxid: Zxid,
}

impl Entry {
    fn of(item: &Item) -> Self {
        Self { path: item.path().into(), czxid: item.id() }
    }

    /// Returns whether this is the entry that a take has `reported`, or a later one of that item. A
    /// take reports the entry that it has read, but deletes a later one if the item was taken and
    /// put back in between.
    fn is_same_or_recreated(&self, reported: &Self, oracle: &Oracle) -> bool {
        let data = |entry: &Self| oracle.data_at(&entry.path, entry.czxid);
        self.path == reported.path && self.czxid >= reported.czxid && data(self) == data(reported)
    }
}

/// A process's report that it has taken an entry.
struct ReportedTake<'a> {
    entry: &'a Entry,
    process: u32,
}

impl ReportedTake<'_> {
    /// Returns whether this take explains why `session` has deleted an entry.
    fn explains(&self, deleted: &Entry, session: SessionId, processes: &Processes, oracle: &Oracle) -> bool {
        deleted.is_same_or_recreated(self.entry, oracle) && processes.sessions_of(self.process).contains(&session)
    }
}

/// Checks that one consumer gets the items in the order in which they were put.
#[derive(Default)]
struct FifoOrder {
    last_taken: Option<Position>,
    /// How many takes with `among` the consumer's process has dropped. The client hands the item of
    /// such a take to any other take.
    dropped_unordered: Rc<Cell<u32>>,
    /// How many of those can no longer hand an item to this consumer.
    settled_drops: u32,
}

#[derive(Clone, Copy)]
struct Position {
    sequence: i64,
    czxid: Zxid,
    /// The last committed transaction when the consumer got the item.
    taken_at: Zxid,
}

impl FifoOrder {
    fn check_next(&mut self, processes: &Processes, process: &Task, item: &Item) {
        let path = item.path();
        let sequence: i64 = path[path.len() - SEQUENCE_DIGITS..].parse().unwrap_or(-1);
        if let Some(last) = self.last_taken {
            // A lower sequence number alone is no violation. A cancelled take may remove item 1,
            // and put it back after this consumer has taken item 2. Item 1 then keeps its number,
            // but has a newer `czxid` (`item.id()`). Fail only if it is older by both measures.
            let is_older = sequence < last.sequence && item.id() < last.czxid;
            // If the server refuses to put it back, item 1 comes from the client with its old `czxid`.
            let was_in_queue = process.oracle(|oracle| oracle.node_at(path, last.taken_at).is_some());
            if is_older && was_in_queue && !processes.may_have_set_aside(process, path) {
                process.fail("order", format!("{path} was taken after entry {}, which was put later", last.sequence));
            }
        }
        if self.dropped_unordered.get() == self.settled_drops {
            self.last_taken = Some(Position { sequence, czxid: item.id(), taken_at: process.last_committed() });
        }
    }
}

fn to_millis(at: Instant) -> i64 {
    i64::try_from(at.as_nanos() / 1_000_000).unwrap_or(i64::MAX)
}
