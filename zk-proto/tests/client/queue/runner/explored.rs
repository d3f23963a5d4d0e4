//! Runners under `explore`.

use std::future::pending;

use zk_proto::recipes::{RetryPolicy, transact};
use zk_testing::{
    size::sized,
    tokio::{Explorer, Fault},
};

use super::*;
use crate::support::cluster::TestResult;

#[derive(Clone, Copy, PartialEq)]
enum Variant {
    Async,
    Blocking,
    /// The faults hit the producer instead of the runners.
    Producer,
}

async fn run_jobs(cluster: Cluster, variant: Variant) -> TestResult {
    let observer = queue(&cluster.reliable().connect().await?);
    let log = Log::default();
    fill(&observer, 0..2).await;
    let (of_runners, of_producer) = if variant == Variant::Producer {
        (cluster.reliable(), cluster)
    } else {
        (cluster.clone(), cluster.reliable())
    };
    let runners = ["one", "two"].map(|name| {
        let log = log.clone();
        of_runners.process(name, move |cluster| run_process(cluster, log.clone(), variant))
    });

    let client = of_producer.connect().await?;
    let (producer, due) = (queue(&client), Instant::now() + 5 * SECOND);
    let delayed = producer.put_after(&2, 5 * SECOND).await;
    let transacted = transact(&client, RetryPolicy::default(), async |nodes| producer.put_in(nodes, &3)).await;
    sleep(200 * SECOND).await;

    assert_eq!((observer.len().await?, observer.dead_letters().len().await?), (0, 0));
    assert!(runners.iter().all(|runner| !runner.is_finished()), "a runner has ended");
    let runs = log.runs();
    for (job, put) in [(0, Ok(())), (1, Ok(())), (2, delayed), (3, transacted)] {
        assert!(put.is_err() || runs.done.contains(&job), "{job} is lost");
        assert!(runs.keys.get(&job).is_none_or(|keys| keys.len() == 1), "{job} was put twice");
    }
    assert!(runs.starts.get(&2).is_none_or(|starts| starts[0] >= due), "2 has run early");
    // A thread cannot be interrupted.
    assert!(variant == Variant::Blocking || runs.overlaps == 0, "a job has run twice at once");
    Ok(())
}

async fn run_process(cluster: Cluster, log: Log, variant: Variant) {
    let queue = queue(&cluster.connect().await.unwrap());
    if variant == Variant::Blocking {
        let runner = queue.work_blocking(move |job, hold| {
            hold.sleep(10 * MS);
            let mut runs = log.runs();
            runs.keys.entry(*job).or_default().insert(job.key().to_owned());
            if *job == 1 && job.attempt() == 1 {
                return Err("down");
            }
            runs.done.push(*job);
            Ok(())
        });
        return runner.concurrency(2).until(pending::<()>()).await.unwrap();
    }
    let plan: Plan = Arc::new(|job, tries| (10 * MS, job != 1 || tries > 0));
    queue.work(async |job| log.run_job(&job, &plan).await).concurrency(2).until(pending::<()>()).await.unwrap();
}

fn explore(variant: Variant, runs: usize) {
    // A process that is paused beyond its session overlaps with the next worker.
    Explorer::new().without(Fault::Paused).budget(sized(runs / 5, runs)).run(|cluster| run_jobs(cluster, variant));
}

#[test]
fn no_job_is_lost_early_or_held_twice() {
    explore(Variant::Async, 200);
}

#[test]
fn no_blocking_job_is_lost() {
    explore(Variant::Blocking, 100);
}

#[test]
fn delayed_and_transactional_puts_store_their_job_once() {
    explore(Variant::Producer, 150);
}
