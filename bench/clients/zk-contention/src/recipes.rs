//! Workers that use this project's recipes. Only those of [`peak`] work between two operations.

use std::time::Duration;

use bench_harness::SMALL_DATA;
use tokio::time::{Instant, interval_at, sleep};
use zk_tokio::{
    Client, Error, ErrorKind,
    recipes::{AtomicNumber, Lock, Queue, Raw, Semaphore, Taken, WorkQueue, WriteBatcher},
    request::Op,
};

use crate::{Result, Worker, count_operations};

/// A worker takes any of this many items at the head of the queue, so that fewer workers collide.
const QUEUE_CANDIDATES: usize = 8;

pub(crate) async fn lock(worker: Worker, configure: fn(Lock) -> Lock) -> Result {
    let lock = configure(Lock::new(&worker.client, &worker.path)?);
    loop {
        lock.acquire().await?.release().await?;
        count_operations(1);
    }
}

pub(crate) async fn semaphore(worker: Worker) -> Result {
    let max_holders = 5;
    let semaphore = Semaphore::new(&worker.client, &worker.path, max_holders)?.fast_handover();
    loop {
        semaphore.acquire().await?.release().await?;
        count_operations(1);
    }
}

/// Makes this worker's share of 400 timed calls a second, and counts the leases that they get.
/// `Contention.java` has the same numbers.
pub(crate) async fn peak(worker: Worker, start: Instant) -> Result {
    const MAX_HOLDERS: u32 = 50;
    const CALL_INTERVAL: Duration = Duration::from_micros(2500);
    const LIMIT: Duration = Duration::from_millis(250);
    const WORK: Duration = Duration::from_millis(20);
    let semaphore = Semaphore::new(&worker.client, &worker.path, MAX_HOLDERS)?;
    let mut schedule = interval_at(start + CALL_INTERVAL * worker.number as u32, CALL_INTERVAL * worker.total as u32);
    loop {
        schedule.tick().await;
        match semaphore.acquire_within(LIMIT).await {
            Ok(lease) => {
                count_operations(1);
                sleep(WORK).await;
                lease.release().await?;
            }
            Err(error) if matches!(error.kind(), ErrorKind::NotAcquired { .. } | ErrorKind::TimedOut { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Runs `tasks` empty jobs at a time. Counts a job when its handler runs, as for the other libraries.
pub(crate) async fn jobs(client: &Client, path: &str, tasks: usize) -> Result {
    let runner = WorkQueue::new(client, path)?.codec(Raw).work(async |_| -> Result {
        count_operations(1);
        Ok(())
    });
    Ok(runner.concurrency(tasks).until(std::future::pending::<()>()).await?)
}

pub(crate) async fn work_queue(worker: Worker, configure: fn(WorkQueue) -> WorkQueue) -> Result {
    let queue = configure(WorkQueue::new(&worker.client, &worker.path)?);
    loop {
        count_if_applied(queue.take().await?.ack().await)?;
    }
}

pub(crate) async fn queue(worker: Worker) -> Result {
    let queue = Queue::new(&worker.client, &worker.path)?.among(QUEUE_CANDIDATES);
    loop {
        count_operations(usize::from(matches!(queue.take().await?, Taken::Item(_))));
    }
}

pub(crate) async fn number(worker: Worker) -> Result {
    let number = AtomicNumber::new(&worker.client, &worker.path)?;
    loop {
        count_if_applied(number.add(1).await)?;
    }
}

pub(crate) async fn batched_writes(worker: Worker, batcher: WriteBatcher) -> Result {
    let node = format!("{}/{}", worker.path, worker.number);
    loop {
        batcher.write(Op::set_data(&node, &SMALL_DATA, None)).await?;
        count_operations(1);
    }
}

/// Counts a write that was applied. Contention and a lost connection do not end the worker.
fn count_if_applied<T>(written: Result<T, Error>) -> Result {
    match written {
        Ok(_) => count_operations(1),
        Err(error) if matches!(error.kind(), ErrorKind::GaveUp | ErrorKind::NotHeld | ErrorKind::Lost) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}
