//! The workload of [`WorkQueue`] and [`IdQueue`], which keep an item until it is acknowledged.
//!
//! An item is stored in a node, its *entry*. A consumer reserves it with an ephemeral node, its
//! *claim*. If the consumer's session expires during the work, the claim disappears, and another
//! consumer can take the item. To acknowledge the item, a consumer deletes both nodes.
//!
//! [`history`] and [`deliveries`] have the checks. A run has three phases:
//!
//! 1. Faults are injected, and producers put items. Consumers work on an item for a random time,
//!    and then *settle* it: they acknowledge it or give it back.
//! 2. Faults have ended. Producers stop, and consumers acknowledge each item at once, to drain the
//!    queues. The run then comes to *rest*, and `check_at_rest` runs once.
//! 3. At shutdown, waiting calls are cancelled, and clients close.
//!
//! In some runs, consumers take in *bursts*: they let items pile up, and then all take at once.
//! They then lose many races, and widen their choice.

mod deliveries;
mod history;

use std::cell::RefCell;

use zk_proto::{
    client::{Error, ErrorKind},
    path,
    recipes::{Delivery, IdQueue, WorkLayout, WorkQueue},
};

use super::{KEEP_LIST_THRESHOLDS, Processes, TakeOutcome};
use crate::sim::check::exceptions::Exception;
use crate::sim::recipes::counter;
use crate::sim::recipes::registry::Registry;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::{Attempt, CancelOdds, ClientEnded, Pause};
use crate::{
    Rng,
    sim::{Application, Change, Oracle, Violation, Workload},
};
use history::{ItemRecord, Ledger};

/// A plain work queue, and one with ids for its items.
const PLAIN: &str = "/work/plain";
const WITH_IDS: &str = "/work/ids";
const QUEUES: [&str; 2] = [PLAIN, WITH_IDS];

const LAYOUTS: [WorkLayout; 4] =
    [WorkLayout::Native, WorkLayout::Kazoo, WorkLayout::Curator, WorkLayout::CuratorPriority];

const IDS: [&str; 2] = ["one", "two"];

/// The data of an item that the ledger does not track.
const FILLER_ITEM: &str = "besides";

/// Work queues, which deliver items at least once.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkQueues;

impl Workload for WorkQueues {
    fn name(&self) -> &'static str {
        "work-queues"
    }

    fn counters(&self) -> &'static [&'static str] {
        &[
            "put",
            counter::PUT_UNKNOWN,
            "put several",
            counter::PUT_CANCELLED,
            "delivered",
            "delivered again",
            counter::TRY_SUCCEEDED,
            counter::TRY_GOT_NOTHING,
            counter::TIMED_OUT,
            counter::TAKE_CANCELLED,
            "acked",
            "ack refused",
            counter::ACK_UNKNOWN,
            "acked, but gone",
            "nacked",
            "dropped",
            "requeued",
            "lost: Presumed",
            "lost: SessionOver",
            "lost: Removed",
            "diverted",
            "removed by id",
            "claim deleted by an operator",
            "item deleted by an operator",
        ]
    }

    fn begin(&self, mut rng: Rng) -> Box<dyn Application> {
        // In half of the runs, an item becomes a dead letter if it is claimed more than twice.
        let max_claims = rng.once_in(2).then_some(2);
        let layout = rng.choose(&LAYOUTS);
        let keep_list_threshold = rng.choose(&KEEP_LIST_THRESHOLDS);
        let paths = QUEUES.map(|queue| QueuePaths::new(queue, layout));
        let take_in_bursts = rng.once_in(4);
        let processes = Processes { take_in_bursts, ..Processes::default() };
        let ledger = RefCell::default();
        let unsettled = Registry::default();
        WorkScript { processes, ledger, unsettled, paths, layout, keep_list_threshold, max_claims }.into_application()
    }
}

/// The path of a queue, and the parents of its three kinds of nodes.
struct QueuePaths {
    queue: &'static str,
    entries: String,
    claims: String,
    dead_letters: String,
    is_curator_layout: bool,
}

impl QueuePaths {
    fn new(queue: &'static str, layout: WorkLayout) -> Self {
        // An `IdQueue` always has Curator's layout.
        let is_curator_layout = queue == WITH_IDS || !matches!(layout, WorkLayout::Native | WorkLayout::Kazoo);
        let suffixes =
            if is_curator_layout { ["", "-claims", "-dead"] } else { ["/entries", "/taken", "-dead/entries"] };
        let [entries, claims, dead_letters] = suffixes.map(|suffix| format!("{queue}{suffix}"));
        Self { queue, entries, claims, dead_letters, is_curator_layout }
    }

    fn claim(&self, entry: &str) -> String {
        format!("{}/{}", self.claims, path::name(entry))
    }
}

struct WorkScript {
    processes: Processes,
    ledger: RefCell<Ledger>,
    /// The deliveries that consumers are working on.
    unsettled: Registry<Delivery>,
    paths: [QueuePaths; QUEUES.len()],
    layout: WorkLayout,
    keep_list_threshold: usize,
    /// How often an item is claimed before it is diverted to the dead letters.
    /// `None` means no limit.
    max_claims: Option<u32>,
}

impl Script for WorkScript {
    const CHECK: &'static str = "queue";
    const END_ON_EXPIRY_ONCE_IN: usize = 8;

    fn start(worker: Worker<Self>) {
        let shared = worker.shared.clone();
        let process = worker.process_number();
        let states = worker.client.states();
        worker.spawn(async move { shared.processes.record_sessions(process, states).await });
        for (queue_index, paths) in worker.shared.paths.iter().enumerate() {
            for container in [&paths.entries, &paths.claims] {
                worker.spawn(worker.task.clone().prevent_container_deletion(container.clone()));
            }
            let queue = worker.queue(paths.queue);
            if worker.once_in(2) {
                worker.spawn(worker.clone().produce(queue_index, queue.clone()));
            }
            // A burst needs consumers that race each other, so each process then has at least one.
            let min_consumers = usize::from(worker.shared.processes.take_in_bursts);
            let consumers = min_consumers + worker.random_below(3);
            for _ in 0..consumers {
                worker.spawn(worker.clone().consume(queue_index, queue.clone()));
            }
        }
    }

    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        self.ledger.borrow_mut().check(self, change, oracle)
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        self.ledger.borrow().check_at_rest(self, oracle)
    }
}

/// A queue of either kind.
#[derive(Clone)]
enum AnyQueue {
    Plain(WorkQueue),
    Ids(IdQueue),
}

impl Worker<WorkScript> {
    fn queue(&self, name: &str) -> AnyQueue {
        let queue = match name {
            PLAIN => AnyQueue::Plain(
                WorkQueue::new(&self.client, name).expect("the path is valid").layout(self.shared.layout),
            ),
            _ => AnyQueue::Ids(IdQueue::new(&self.client, name).expect("the path is valid")),
        };
        let queue = map_queue!(queue, Plain | Ids, inner => inner.keep_list_above(self.shared.keep_list_threshold));
        match self.shared.max_claims {
            Some(claims) => map_queue!(queue, Plain | Ids, inner => inner.divert_after(claims)),
            None => queue,
        }
    }

    async fn produce(self, queue_index: usize, queue: AnyQueue) {
        // Faster puts let more items pile up before a burst.
        let max_pause_ms = if self.shared.processes.take_in_bursts { 400 } else { 1_000 };
        _ = self
            .repeat_until_faults_end(Pause { max_ms: max_pause_ms }, async || self.put_once(queue_index, &queue).await)
            .await;
        self.wait_for_shutdown().await;
    }

    async fn put_once(&self, queue_index: usize, queue: &AnyQueue) {
        let mut queue = queue.clone();
        let may_duplicate = self.once_in(5);
        if may_duplicate {
            // `put_again` retries a put whose outcome is unknown.
            queue = map_queue!(queue, Plain | Ids, inner => inner.put_again());
        }
        let (texts, outcome) = self.put_new_items(&self.shared.paths[queue_index], &queue, may_duplicate).await;
        for text in texts {
            // `FILLER_ITEM` has no record.
            if let Some(item) = self.shared.ledger.borrow_mut().items.get_mut(&text) {
                item.outcome.clone_from(&outcome);
            }
        }
    }

    /// Puts one item or two. Returns their data, and the outcome unless the put was cancelled.
    async fn put_new_items(
        &self,
        paths: &QueuePaths,
        queue: &AnyQueue,
        may_duplicate: bool,
    ) -> (Vec<String>, Option<Result<(), Error>>) {
        // Records an item, and returns unique data for it. Only items of an `IdQueue` have a key.
        let add_item = |key| {
            let item = ItemRecord { queue: paths.queue, key, may_duplicate, ..ItemRecord::default() };
            self.shared.ledger.borrow_mut().add(self.process_number(), item)
        };
        let max_polls = self.draw_poll_limit(CancelOdds { once_in: 10, max_polls: 10 });
        match queue {
            AnyQueue::Ids(queue) => {
                let id = self.choose(&IDS);
                let text = add_item(Some(id));
                let outcome = self.run_put(&[paths.queue], queue.put(id, text.as_bytes()), max_polls).await;
                (vec![text], outcome)
            }
            AnyQueue::Plain(queue) if self.once_in(4) => {
                // In Curator's layouts, `put_all` writes both items into one entry. The ledger
                // tracks one item per entry, so the second item is then an untracked filler.
                let first = add_item(None);
                let second = if paths.is_curator_layout { FILLER_ITEM.to_owned() } else { add_item(None) };
                let outcome = self
                    .run_put(&[paths.queue], queue.put_all(&[first.as_bytes(), second.as_bytes()]), max_polls)
                    .await;
                self.count_if(matches!(outcome, Some(Ok(()))), "put several");
                (vec![first, second], outcome)
            }
            AnyQueue::Plain(queue) => {
                let text = add_item(None);
                let priority = self.choose(&[1, 5, 200]);
                let outcome =
                    self.run_put(&[paths.queue], queue.put_with_priority(priority, text.as_bytes()), max_polls).await;
                (vec![text], outcome)
            }
        }
    }

    /// Works on items until shutdown, or until the client has ended.
    async fn consume(self, queue_index: usize, queue: AnyQueue) {
        let paths = &self.shared.paths[queue_index];
        let is_ordered = self.once_in(2);
        // The clones of a queue skip each other's entries, so an ordered consumer has its own.
        let queue =
            if is_ordered { map_queue!(self.queue(paths.queue), Plain | Ids, inner => inner.among(1)) } else { queue };
        while self.should_keep_taking() {
            let was_delivered = self.take_and_process(paths, &queue, is_ordered).await;
            // The client may have ended during the work on the item.
            if was_delivered && self.has_client_ended() {
                break;
            }
            if self.have_faults_ended() {
                continue;
            }
            if self.once_in(20) {
                self.remove_by_id(&queue).await;
            }
            if self.once_in(10) {
                self.take_dead_letter(&queue).await;
            }
            if let Err(ClientEnded) = self.shared.processes.sleep_between_takes(&self, Pause { max_ms: 500 }).await {
                break;
            }
        }
        self.wait_for_shutdown().await;
    }

    /// Takes an item in a random way, and processes it. Returns whether one was delivered.
    async fn take_and_process(&self, paths: &QueuePaths, queue: &AnyQueue, is_ordered: bool) -> bool {
        let zxid_before = self.client.last_zxid();
        let session = self.client.session();
        let attempt = self.draw_take();
        let call = async {
            with_queue!(queue, Plain | Ids, inner => match attempt {
                Attempt::Try => inner.try_take().await,
                Attempt::Timeout(limit) => inner.take_timeout(limit).await,
                Attempt::Cancel(_) | Attempt::Wait => inner.take().await.map(Some),
            })
        };
        let scope = self.call_scope(&[paths.queue]);
        let on_poll = || {};
        // `check_order` and `check_nothing_was_free` assume that the take saw everything up to
        // `zxid_before`. ZooKeeper guarantees that only within one session, so both checks are
        // skipped if the session has changed during the take.
        match self.shared.processes.run_take(self, paths.queue, attempt, call, on_poll).await {
            Ok(TakeOutcome::Got(delivery)) => {
                let is_same_session = session == Some(delivery.session());
                if is_ordered && is_same_session {
                    self.check_order(paths, delivery.item(), zxid_before);
                }
                self.process_delivery(paths, delivery).await;
                return true;
            }
            Ok(TakeOutcome::NoItem) => {
                let is_same_session = session.is_some() && self.client.session() == session;
                if is_same_session {
                    self.check_nothing_was_free(paths, zxid_before);
                }
            }
            Ok(TakeOutcome::TimedOut | TakeOutcome::Cancelled) => {}
            Err(error) => self.check_error(&scope, &error),
        }
        false
    }

    async fn remove_by_id(&self, queue: &AnyQueue) {
        let AnyQueue::Ids(queue) = queue else { return };
        let id = self.choose(&IDS);
        self.shared.ledger.borrow_mut().removed_keys.insert(id);
        self.count_if(matches!(queue.remove(id).await, Ok(1..)), "removed by id");
    }

    /// Consumes one item that was moved to the dead-letter queue after `max_claims` claims.
    async fn take_dead_letter(&self, queue: &AnyQueue) {
        let AnyQueue::Plain(queue) = queue else { return };
        if let Ok(Some(dead_letter)) = queue.dead_letters().try_take().await {
            self.count("diverted");
            _ = dead_letter.ack().await;
        }
    }

    /// Works on an item for a while, or until its claim is lost. Then settles the delivery.
    async fn process_delivery(&self, paths: &QueuePaths, delivery: Delivery) {
        self.note(|| format!("has {} by {}", delivery.item().path(), delivery.session()));
        self.check_delivery(paths, &delivery);
        if self.have_faults_ended() {
            return self.ack(paths, delivery).await;
        }
        // Lets `check_delivery` notice if another consumer gets the same item meanwhile.
        let unsettled = self.shared.unsettled.add(self, delivery);
        self.maybe_delete_claim_or_entry(&unsettled).await;
        // Some work lasts long enough for a session to expire, and so for the claim to be lost.
        let work_time = if self.once_in(4) { self.random_millis(0, 12_000) } else { self.random_millis(0, 800) };
        // Bursts of takes are brief, so scale the work down to at most 240 ms.
        let work_time = if self.shared.processes.take_in_bursts { work_time / 50 } else { work_time };
        if let Ok(loss) = self.timeout(work_time, unsettled.lost()).await {
            self.count_loss(loss);
        }
        self.settle_randomly(paths, unsettled.into_value()).await;
    }

    async fn settle_randomly(&self, paths: &QueuePaths, delivery: Delivery) {
        match self.random_below(10) {
            0 => {
                drop(delivery);
                self.count("dropped");
            }
            1 | 2 => _ = self.call_and_count(&[paths.queue], "nacked", delivery.nack()).await,
            3 => self.requeue(paths, delivery).await,
            4 => {
                self.shared.ledger.borrow_mut().begun_acks.insert(delivery.item().path().to_owned());
                self.cancel_within_polls(6, delivery.ack()).await;
            }
            _ => self.ack(paths, delivery).await,
        }
    }

    /// Sometimes deletes the claim or the entry during the work, as an operator might. Records the
    /// path first, so that the checks do not blame the queue for the deletion.
    async fn maybe_delete_claim_or_entry(&self, delivery: &Delivery) {
        let (path, counter) = match self.random_below(25) {
            0 => (delivery.claim(), "claim deleted by an operator"),
            1 => (delivery.item().path(), "item deleted by an operator"),
            _ => return,
        };
        self.shared.ledger.borrow_mut().operator_deletes.insert(path.to_owned());
        self.delete_as_operator(path, counter).await;
    }

    async fn requeue(&self, paths: &QueuePaths, delivery: Delivery) {
        let attempt = self.begin_settling(&delivery);
        let scope = self.call_scope(&[paths.queue]);
        let Err(error) = delivery.requeue_at_tail().await else { return self.count("requeued") };
        self.check_error_tells_outcome(&attempt, &error);
        if !matches!(error.kind(), ErrorKind::NotHeld | ErrorKind::Lost) {
            self.check_error(&scope, &error);
        }
    }

    async fn ack(&self, paths: &QueuePaths, delivery: Delivery) {
        let attempt = self.begin_settling(&delivery);
        let scope = self.call_scope(&[paths.queue]);
        self.shared.ledger.borrow_mut().begun_acks.insert(attempt.entry.clone());
        let Err(error) = delivery.ack().await else { return self.check_acked(attempt) };
        self.check_error_tells_outcome(&attempt, &error);
        match error.kind() {
            // The reply was lost, and a server has refused the resent ack. The first server may
            // still forward the original to the leader, so the client cannot know the outcome.
            ErrorKind::Lost if self.allow_if(self.has_refused_resend(&scope), Exception::RefusedResend) => {
                self.count(counter::ACK_UNKNOWN)
            }
            // A background task continues the ack.
            ErrorKind::Lost if self.is_cut_off() => self.count(counter::ACK_UNKNOWN),
            ErrorKind::Lost | ErrorKind::NotHeld => self.check_failed_ack(&attempt, &error),
            _ => self.check_error(&scope, &error),
        }
    }
}
