//! Programs for the cost table that run jobs: from a queue, and by the clock.

use std::{cell::Cell, future::pending, time::Duration};

use futures_util::future::try_join_all;
use zk_proto::{
    client::Error,
    recipes::{JobError, Utf8, WorkQueue, run_every},
};

use crate::run::{Fallible, Run, ensure, with_background};

const PATH: &str = "/jobs";

/// Three runners with four slots each do 150 jobs of 20 ms.
pub(super) async fn backlog(run: &Run) -> Fallible {
    let count = run.scaled(150);
    do_jobs(run, count, 0, async |queue| queue.put_all(&vec!["job".to_owned(); count]).await).await
}

/// Twenty jobs are put with a delay, and each fails once.
pub(super) async fn delayed(run: &Run) -> Fallible {
    let count = run.scaled(20);
    let job = &"job".to_owned();
    do_jobs(run, count, 1, async |queue| {
        try_join_all((0..count).map(|_| queue.put_after(job, Duration::from_secs(1)))).await.map(drop)
    })
    .await
}

/// Runs three runners until the `count` jobs of `put` are done. Each job first fails `failures` times.
async fn do_jobs(
    run: &Run,
    count: usize,
    failures: u32,
    put: impl AsyncFnOnce(&WorkQueue<Utf8>) -> Result<(), Error>,
) -> Fallible {
    let queue = WorkQueue::new(&run.unmetered_client, PATH)?.codec(Utf8);
    let done = &Cell::new(0);
    let runner = async |client| -> Fallible {
        let worker = WorkQueue::new(&client, PATH)?.codec(Utf8).work(async |job| {
            run.sleep_ms(20).await;
            if job.attempt() <= failures {
                return Err(JobError::retry_after(Duration::from_secs(1), "not yet"));
            }
            done.set(done.get() + 1);
            Ok(())
        });
        Ok(worker.concurrency(4).until(pending::<()>()).await?)
    };
    with_background(try_join_all(run.connect_clients(3).await?.into_iter().map(runner)), async {
        run.start_measuring_with_fault_at_ms(152).await;
        let began = run.now();
        put(&queue).await?;
        run.wait_until(|| done.get() >= count).await;
        run.record_wait_since(began);
        while !queue.is_empty().await? {
            run.sleep_ms(200).await;
        }
        ensure(done.get() == count, "a job ran twice")?;
        ensure(queue.dead_letters().is_empty().await?, "valid jobs were diverted to the dead letters")
    })
    .await
}

/// Five hosts share a job with a period of 10 s, until it has run four times.
pub(super) async fn periodic(run: &Run) -> Fallible {
    let runs = &Cell::new(0);
    let host = async |client| -> Fallible {
        run_every(&client, PATH, Duration::from_secs(10), async |_| {
            run.sleep_ms(100).await;
            runs.set(runs.get() + 1);
            Ok::<_, Error>(())
        })
        .await?
    };
    with_background(try_join_all(run.connect_clients(5).await?.into_iter().map(host)), async {
        run.start_measuring_with_fault_at_ms(152).await;
        run.wait_until(|| runs.get() >= 4).await;
        Ok(())
    })
    .await
}
