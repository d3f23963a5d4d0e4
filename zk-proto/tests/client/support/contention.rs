//! Measures the throughput of a recipe as more workers compete for it.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use tokio::{task::JoinSet, time::sleep};
use zk_proto::Client;
use zk_testing::tokio::Cluster;

use super::cluster::{ROUND_TRIP, request_count};

/// The numbers of competing workers that each throughput test measures.
const WORKER_COUNTS: [usize; 4] = [1, 5, 20, 100];

/// Long enough for the workers to create the parent nodes and queue up.
const WARM_UP_ROUND_TRIPS: u32 = 40;

/// Divisible by 1, 2, 3 and 4, the numbers of round trips that an operation takes here.
pub(crate) const MEASURED_ROUND_TRIPS: u32 = 60;

/// What all workers together get done in [`MEASURED_ROUND_TRIPS`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Throughput {
    pub(crate) operations: u64,
    pub(crate) requests: u64,
}

#[derive(Clone, Default)]
pub(crate) struct OperationCounter(Arc<AtomicU64>);

impl OperationCounter {
    pub(crate) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Sessions {
    PerWorker,
    Shared,
}

/// Runs `work` in every worker, and measures the throughput for each of [`WORKER_COUNTS`].
pub(crate) async fn measure_throughputs<F>(
    sessions: Sessions,
    work: impl Fn(Client, OperationCounter) -> F,
) -> Vec<Throughput>
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut measured = Vec::new();
    for workers in WORKER_COUNTS {
        let cluster = Cluster::new();
        let counter = OperationCounter::default();
        let mut clients = vec![cluster.connect().await.unwrap()];
        while clients.len() < workers {
            clients.push(if sessions == Sessions::Shared {
                clients[0].clone()
            } else {
                cluster.connect().await.unwrap()
            });
        }
        cluster.delay_replies(ROUND_TRIP);
        let _running: JoinSet<()> = clients.into_iter().map(|client| work(client, counter.clone())).collect();
        // Warm up. The extra half round trip keeps the counts away from the instants of replies.
        sleep(ROUND_TRIP * WARM_UP_ROUND_TRIPS + ROUND_TRIP / 2).await;
        counter.0.store(0, Ordering::Relaxed);
        let before = request_count(&cluster);
        sleep(ROUND_TRIP * MEASURED_ROUND_TRIPS).await;
        let operations = counter.0.load(Ordering::Relaxed);
        measured.push(Throughput { operations, requests: request_count(&cluster) - before });
    }
    measured
}

pub(crate) struct Expected {
    /// The operations in 60 round trips, for each of [`WORKER_COUNTS`]. So 30 means two round trips
    /// per operation.
    pub(crate) operations: [u64; 4],
    pub(crate) max_requests_per_operation: u64,
}

#[track_caller]
pub(crate) fn assert_throughputs(
    measured: &[Throughput],
    Expected { operations, max_requests_per_operation }: Expected,
) {
    assert_eq!(measured.iter().map(|run| run.operations).collect::<Vec<_>>(), operations, "{measured:?}");
    // This checks the expected figures themselves, in case they are edited to match a regression.
    assert!(operations.is_sorted(), "more workers must not get less done");
    assert!(measured.iter().all(|run| run.requests <= run.operations * max_requests_per_operation), "{measured:?}");
}
