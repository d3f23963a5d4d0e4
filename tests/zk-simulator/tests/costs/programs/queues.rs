//! Simulated programs that use queues. An item contains the time of its put, so that the consumer
//! can measure how long it has waited.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    future::pending,
    time::{Duration, SystemTime},
};

use futures_util::future::try_join_all;
use zk_proto::{
    Instant,
    client::{Client, Error},
    recipes::{DelayQueue, IdQueue, Item, JobError, LockStatus, PriorityQueue, Queue, Raw, WorkQueue},
};

use super::holders::work_under_guard;
use crate::run::{Fallible, Run, ensure, is_confirmed, with_background};

const PATH: &str = "/queue";

/// A fault time shortly after the measurement starts.
const EARLY_FAULT_MS: usize = 52;

/// The load on a work queue.
pub(super) struct Load {
    workers: usize,
    puts: usize,
    items_per_put: usize,
    millis_between_puts: usize,
    millis_per_item: usize,
}

pub(super) const SINGLE_ITEMS: Load =
    Load { workers: 60, puts: 20, items_per_put: 1, millis_between_puts: 500, millis_per_item: 100 };
pub(super) const BATCHES: Load =
    Load { workers: 60, puts: 3, items_per_put: 30, millis_between_puts: 6_000, millis_per_item: 1_000 };
/// The largest supported worker pool; see `docs/decisions/0018-waiting-workers-list-again.md`.
pub(super) const LARGE_POOL: Load = Load { workers: 100, ..SINGLE_ITEMS };
pub(super) const LARGE_POOL_BATCHES: Load = Load { workers: 100, puts: 2, ..BATCHES };
pub(super) const BACKLOG: Load =
    Load { workers: 10, puts: 1, items_per_put: 150, millis_between_puts: 0, millis_per_item: 20 };

fn timestamped_item(run: &Run) -> [u8; 8] {
    run.now().as_nanos().to_be_bytes()
}

fn record_taken(run: &Run, item: &Item, taken: &Cell<usize>) -> Fallible {
    run.record_wait_since(Instant::from_nanos(u64::from_be_bytes(item.data()[..].try_into()?)));
    taken.set(taken.get() + 1);
    Ok(())
}

/// A work queue whose producer does not count towards the costs.
struct Jobs<'a> {
    run: &'a Run,
    queue: WorkQueue,
    taken: Cell<usize>,
}

impl<'a> Jobs<'a> {
    /// Passes one item through the queue, so that its nodes exist.
    async fn new(run: &'a Run) -> Fallible<Self> {
        let jobs = Self { run, queue: WorkQueue::new(&run.unmetered_client, PATH)?, taken: Cell::new(0) };
        jobs.put(1).await?;
        jobs.queue.take().await?.ack().await?;
        Ok(jobs)
    }

    async fn put(&self, count: usize) -> Fallible {
        Ok(self.queue.put_all(&vec![&timestamped_item(self.run)[..]; count]).await?)
    }

    /// Runs one worker, which takes and acknowledges items for ever.
    async fn work(&self, client: &Client, millis_per_item: usize) -> Fallible {
        let queue = WorkQueue::new(client, PATH)?;
        loop {
            let delivery = queue.take().await?;
            record_taken(self.run, delivery.item(), &self.taken)?;
            self.run.sleep_ms(millis_per_item).await;
            self.run.record_call_outcome(delivery.ack().await.is_ok());
        }
    }

    /// Starts the workers, puts the items, and returns when `items_to_take` items have been taken.
    async fn serve(&self, load: Load, items_to_take: usize) -> Fallible {
        let clients = self.run.connect_clients(load.workers).await?;
        with_background(try_join_all(clients.iter().map(|client| self.work(client, load.millis_per_item))), async {
            // The fault comes while the workers handle the first put.
            self.run.start_measuring_with_fault_at_ms(EARLY_FAULT_MS).await;
            for _ in 0..load.puts {
                self.put(load.items_per_put).await?;
                self.run.sleep_ms(load.millis_between_puts).await;
            }
            self.run.wait_until(|| self.taken.get() >= items_to_take).await;
            Ok(())
        })
        .await
    }
}

pub(super) async fn work(run: &Run, load: Load) -> Fallible {
    let items = load.puts * load.items_per_put;
    Jobs::new(run).await?.serve(load, items).await
}

/// Many long jobs arrive at once. The program ends when each worker has one.
pub(super) async fn flood(run: &Run) -> Fallible {
    let load = Load { workers: 40, puts: 1, items_per_put: 500, millis_between_puts: 0, millis_per_item: 1_000_000 };
    // One item per worker.
    let items_to_take = run.scaled(load.workers);
    Jobs::new(run).await?.serve(load, items_to_take).await
}

/// One of three runners breaks, and then rejects every item. The healthy workers must finish each
/// item before five failures divert it to the dead letters.
pub(super) async fn failing_worker(run: &Run) -> Fallible {
    const ITEMS: usize = 20;
    const ITEMS_BEFORE_BREAKING: usize = 5;
    let jobs = Jobs::new(run).await?;
    let broken_worker = Cell::new(None);
    let worker = async |(number, client): (usize, Client)| -> Fallible {
        let queue = WorkQueue::new(&client, PATH)?.codec(Raw).divert_after(5);
        let runner = queue.work(async |job| {
            // Break the worker that gets the sixth item. This is the hardest case for the queue,
            // because a worker that has won the race for an item is the most likely to win again.
            if jobs.taken.get() >= ITEMS_BEFORE_BREAKING && broken_worker.get().is_none() {
                broken_worker.set(Some(number));
            }
            if broken_worker.get() == Some(number) {
                run.sleep_ms(20).await;
                return Err(JobError::from("the disk is full"));
            }
            run.record_wait_since(Instant::from_nanos(u64::from_be_bytes(job[..].try_into()?)));
            jobs.taken.update(|taken| taken + 1);
            run.sleep_ms(100).await;
            Ok(())
        });
        Ok(runner.until(pending::<()>()).await?)
    };
    let all_workers = try_join_all(run.connect_clients(3).await?.into_iter().enumerate().map(worker));
    with_background(all_workers, async {
        // The sixth item is put at 5 * 800 ms, so a worker has broken before the fault comes.
        run.start_measuring_with_fault_at_ms(6_052).await;
        for _ in 0..ITEMS {
            jobs.put(1).await?;
            run.sleep_ms(800).await;
        }
        while !jobs.queue.is_empty().await? {
            run.sleep_ms(200).await;
        }
        ensure(jobs.queue.dead_letters().is_empty().await?, "valid items were diverted to the dead letters")
    })
    .await
}

/// Four workers poll a backlog with `try_take`. Each item is requeued at its first delivery, and
/// acknowledged at its second. Here an item contains its number, not a time.
pub(super) async fn requeue(run: &Run) -> Fallible {
    const ITEMS: usize = 20;
    let jobs = Jobs::new(run).await?;
    for number in 0..ITEMS {
        jobs.queue.put_with_priority(number as i32 % 2, &[number as u8]).await?;
    }
    let seen = RefCell::new(BTreeSet::new());
    let clients = run.connect_clients(4).await?;
    run.start_measuring_with_fault_at_ms(102).await;
    run.measure_concurrently(&clients, async |client| {
        let queue = WorkQueue::new(client, PATH)?;
        while !queue.is_empty().await? {
            let Some(delivery) = queue.try_take().await? else {
                run.sleep_ms(100).await;
                continue;
            };
            let is_new = seen.borrow_mut().insert(delivery.item().data()[0]);
            delivery.run(work_under_guard(run, delivery.lost(), delivery.changed(LockStatus::Held))).await??;
            let settled = if is_new { delivery.requeue_at_tail().await } else { delivery.ack().await };
            run.record_call_outcome(is_confirmed(settled)?);
        }
        Ok(())
    })
    .await?;
    ensure(seen.borrow().len() == ITEMS, "an item was never delivered")
}

pub(super) async fn idle(run: &Run) -> Fallible {
    wait_on_empty_queue(run, 60, async |queue| queue.take().await).await
}

pub(super) async fn polling(run: &Run) -> Fallible {
    wait_on_empty_queue(run, 20, async |queue| queue.take_timeout(Duration::from_secs(1)).await).await
}

/// Lets workers wait at an empty queue for 20 s.
async fn wait_on_empty_queue<T>(
    run: &Run,
    workers: usize,
    take: impl AsyncFn(&WorkQueue) -> Result<T, Error>,
) -> Fallible {
    // Called only to create the queue's nodes.
    Jobs::new(run).await?;
    let worker = async |client| -> Fallible {
        let queue = WorkQueue::new(&client, PATH)?;
        loop {
            take(&queue).await?;
        }
    };
    let all_workers = try_join_all(run.connect_clients(workers).await?.into_iter().map(worker));
    with_background(all_workers, async {
        run.start_measuring_with_fault_at_ms(EARLY_FAULT_MS).await;
        run.sleep_ms(20_000).await;
        Ok(())
    })
    .await
}

/// While four items a second arrive, one worker after the other is killed and replaced.
pub(super) async fn deploy(run: &Run) -> Fallible {
    const MILLIS_PER_ITEM: usize = 20;
    let jobs = Jobs::new(run).await?;
    let killed_workers = Cell::new(0);
    let worker = async |(number, client): (usize, Client)| {
        let kill = async {
            run.wait_until(|| killed_workers.get() > number).await;
            // Imitates a crash: the client stops without closing its session.
            _ = client.detach();
            Ok(())
        };
        // Works until `kill` returns. The replacement then works in a new session.
        with_background(jobs.work(&client, MILLIS_PER_ITEM), kill).await?;
        jobs.work(&run.connect_client().await?, MILLIS_PER_ITEM).await
    };
    let all_workers = try_join_all(run.connect_clients(10).await?.into_iter().enumerate().map(worker));
    with_background(all_workers, async {
        run.start_measuring_with_fault_at_ms(EARLY_FAULT_MS).await;
        for round in 1..=10 {
            for _ in 0..12 {
                jobs.put(1).await?;
                run.sleep_ms(250).await;
            }
            // Drains the queue before the kill. An item that the killed worker had claimed would
            // stay blocked until its session expires.
            while !jobs.queue.is_empty().await? {
                run.sleep_ms(50).await;
            }
            // Kills worker number `round - 1`.
            killed_workers.set(round);
            // Lets the worker stop before the next put.
            run.sleep_ms(20).await;
        }
        Ok(())
    })
    .await
}

pub(super) async fn plain(run: &Run) -> Fallible {
    pass_items(
        run,
        |client| Queue::new(client, PATH),
        async |queue, item| queue.put(item).await,
        async |queue| Ok(queue.take().await?.into_item()),
    )
    .await
}

pub(super) async fn priority(run: &Run) -> Fallible {
    pass_items(
        run,
        |client| PriorityQueue::new(client, PATH),
        async |queue, item| queue.put(1, item).await,
        async |queue| Ok(queue.take().await?.into_item()),
    )
    .await
}

/// All items are due at once.
pub(super) async fn delay(run: &Run) -> Fallible {
    let clock = || SystemTime::UNIX_EPOCH;
    pass_items(
        run,
        |client| DelayQueue::new(client, PATH, clock),
        async |queue, item| queue.put(clock(), item).await,
        async |queue| Ok(queue.take().await?.into_item()),
    )
    .await
}

pub(super) async fn id(run: &Run) -> Fallible {
    let take = async |queue: &IdQueue| {
        let delivery = queue.take().await?;
        let item = delivery.item().clone();
        is_confirmed(delivery.ack().await).map(|_| item)
    };
    pass_items(run, |client| IdQueue::new(client, PATH), async |queue, item| queue.put("id", item).await, take).await
}

/// One producer passes 30 items to ten consumers.
async fn pass_items<Q>(
    run: &Run,
    open: impl Fn(&Client) -> Result<Q, Error>,
    put: impl AsyncFn(&Q, &[u8]) -> Result<(), Error>,
    take: impl AsyncFn(&Q) -> Fallible<Item>,
) -> Fallible {
    let taken = Cell::new(0);
    let consumer = async |client| -> Fallible {
        let queue = open(&client)?;
        loop {
            record_taken(run, &take(&queue).await?, &taken)?;
        }
    };
    let producer = open(&run.connect_client().await?)?;
    let all_consumers = try_join_all(run.connect_clients(10).await?.into_iter().map(consumer));
    with_background(all_consumers, async {
        // The fault comes after the first few puts.
        run.start_measuring_with_fault_at_ms(302).await;
        let mut attempted_puts = 0;
        let mut confirmed_puts = 0;
        while confirmed_puts < 30 {
            let is_put = is_confirmed(put(&producer, &timestamped_item(run)).await)?;
            run.record_call_outcome(is_put);
            attempted_puts += 1;
            confirmed_puts += usize::from(is_put);
            run.sleep_ms(100).await;
        }
        run.wait_until(|| taken.get() >= confirmed_puts).await;
        // An unconfirmed put may have been applied too. So count the items, taken or still queued.
        let applied_puts = taken.get() + run.child_count(PATH).await?;
        run.record_missing_writes(attempted_puts, applied_puts);
        Ok(())
    })
    .await
}
