//! `run_once`.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::sync::Notify;
use zk_testing::{
    size::sized,
    tokio::{Cluster, Explorer, Fault as Injected},
};

use crate::{
    prelude::*,
    support::cluster::{TestResult, cluster_and_client, request_count, set_up_nodes, sleep_secs},
};

const PATH: &str = "/migration";
const MARKER: &str = "/migration/done";

/// What all replicas have done.
#[derive(Default)]
struct History {
    begun: AtomicUsize,
    completed: AtomicUsize,
}

/// Runs one replica, which retries after an error of the job. The first `failures` attempts fail.
async fn replica(cluster: Cluster, failures: usize, history: Arc<History>) {
    let client = Builder::new("cluster").unwrap().with_runtime(cluster.clone()).connect_lazy();
    let job = async |_: &LockGuard| {
        assert_eq!(cluster.get(MARKER), None, "the job begins although it is done");
        let attempt = history.begun.fetch_add(1, SeqCst);
        // Lets a fault begin during the job.
        _ = client.exists("/").await;
        sleep_secs(1).await;
        if attempt < failures {
            return Err(Error::from(ErrorKind::Declined));
        }
        history.completed.fetch_add(1, SeqCst);
        Ok(())
    };
    while let Err(error) = run_once(&client, PATH, job).await {
        assert_eq!(*error.kind(), ErrorKind::Declined, "{error}");
    }
    assert!(cluster.get(MARKER).is_some() && history.completed.load(SeqCst) > 0, "it returns before the job is done");
    // A fault can keep the server from confirming this.
    _ = client.close().await;
}

/// Runs three replicas, and returns how often the job has begun.
async fn migrate(cluster: Cluster, failures: usize) -> usize {
    let history = Arc::new(History::default());
    let replicas = ["a", "b", "c"].map(|name| {
        let history = history.clone();
        cluster.process(name, move |cluster| replica(cluster, failures, history.clone()))
    });
    for replica in replicas {
        replica.await.unwrap();
    }
    history.begun.load(SeqCst)
}

/// Returns an explorer with the faults that cost no lock.
fn with_sessions_kept() -> Explorer {
    [Injected::Expired, Injected::Paused, Injected::Isolated, Injected::Leftover, Injected::Crashed]
        .into_iter()
        .fold(Explorer::new(), Explorer::without)
}

#[test]
fn the_job_runs_once_while_no_lock_is_lost() {
    let test = async |cluster| assert_eq!(migrate(cluster, 0).await, 1);
    with_sessions_kept().run(test);
    // Two slow requests in a row can cost the lock.
    with_sessions_kept().without(Injected::Slow).pairs().budget(sized(120, 600)).run(test);
}

#[test]
fn a_job_that_has_failed_runs_again() {
    with_sessions_kept().run(async |cluster| assert_eq!(migrate(cluster, 1).await, 2));
}

#[test]
fn no_replica_returns_before_the_job_is_done_or_begins_it_afterwards() {
    let explorer = Explorer::new().with(Injected::Outage).pairs().budget(sized(200, 1000));
    explorer.run(async |cluster| _ = migrate(cluster, 0).await);
}

#[tokio::test(start_paused = true)]
async fn the_marker_of_the_former_example_counts_and_takes_one_request() -> TestResult {
    let cluster = Cluster::new();
    let client = set_up_nodes(&cluster, &[(MARKER, "")]).await?;
    let before = request_count(&cluster);

    run_once(&client, PATH, async |_| TestResult::Err("the job has run".into())).await?;

    assert_eq!(request_count(&cluster) - before, 1);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_stop_just_as_the_job_returns_still_records_it() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    let signal = Notify::new();
    let job = async |_: &LockGuard| {
        signal.notify_one();
        Ok::<_, Error>(())
    };

    client.run_until(signal.notified(), run_once(&client, PATH, job)).await?;

    assert!(cluster.get(MARKER).is_some());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_success_whose_lock_is_lost_is_recorded_without_another_run() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    let runs = AtomicUsize::new(0);
    let job = async |_: &LockGuard| {
        runs.fetch_add(1, SeqCst);
        cluster.expire_sessions();
        Ok::<_, Error>(())
    };

    run_once(&client, PATH, job).await?;

    assert_eq!((runs.into_inner(), cluster.get(MARKER).is_some()), (1, true));
    Ok(())
}
