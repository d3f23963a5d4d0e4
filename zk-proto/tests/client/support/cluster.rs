//! Helpers for tests on a `Cluster`, the in-memory server of `zk_testing::tokio`. The tests of
//! `zk-testing` and `zk-tokio` include this file too.
//!
//! Some tests use `explore`, which reruns a test with a fault injected at each request. Clients
//! from `set_up_nodes` and `Cluster::reliable` get no faults. Sessions time out after 10 s.

use std::{env, time::Duration};

use bytes::Bytes;
use zk_proto::{Client, Error, Stat, code::OpCode};
use zk_testing::{
    size::sized,
    tokio::{Cluster, Explorer},
};

pub(crate) type TestResult<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// The reply delay in tests that count round trips.
pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(10);

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);

/// Explores a test. The maximum number of runs depends on the environment:
///
/// * By default, it is `runs / 5`.
/// * With `ZK_TEST_FULL`, it is `runs`.
/// * With `ZK_TEST_ROTATION`, which nightly CI sets, it is 1,000, and a run may have two faults.
pub(crate) fn explore_with_budget<F: Future<Output = TestResult>>(runs: usize, test: impl FnMut(Cluster) -> F) {
    match env::var_os("ZK_TEST_ROTATION") {
        Some(_) => Explorer::new().pairs().budget(1000).run(test),
        None => Explorer::new().budget(sized(runs / 5, runs)).run(test),
    };
}

/// Explores a test with single faults, and with pairs for the rest of the budget. That is `runs / 5`
/// by default, `runs` with `ZK_TEST_FULL`, and `runs * 10` with `ZK_TEST_ROTATION`.
pub(crate) fn explore_pairs<F: Future<Output = TestResult>>(runs: usize, test: impl FnMut(Cluster) -> F) {
    let budget = if env::var_os("ZK_TEST_ROTATION").is_some() { runs * 10 } else { sized(runs / 5, runs) };
    Explorer::new().pairs().budget(budget).run(test);
}

pub(crate) async fn sleep_secs(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// Creates nodes with a client that gets no injected faults, and returns that client.
pub(crate) async fn set_up_nodes(cluster: &Cluster, nodes: &[(&str, &str)]) -> TestResult<Client> {
    let client = cluster.reliable().connect().await?;
    for (path, data) in nodes {
        client.create(path, data.as_bytes()).parents().await?;
    }
    Ok(client)
}

pub(crate) fn node_text(cluster: &Cluster, path: &str) -> Option<String> {
    cluster.get(path).map(|(data, _)| String::from_utf8_lossy(&data.unwrap_or_default()).into_owned())
}

pub(crate) fn child_count(cluster: &Cluster, path: &str) -> usize {
    cluster.children(path).map_or(0, |names| names.len())
}

pub(crate) async fn cluster_and_client() -> (Cluster, Client) {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    (cluster, client)
}

/// Returns a cluster whose replies and events take a round trip.
pub(crate) fn cluster_with_latency() -> Cluster {
    let cluster = Cluster::new();
    cluster.delay_replies(ROUND_TRIP);
    cluster
}

/// Returns the number of requests so far, without heartbeats.
pub(crate) fn request_count(cluster: &Cluster) -> u64 {
    cluster.requests().into_iter().filter(|(op, _)| *op != OpCode::Ping).map(|(_, count)| count).sum()
}

pub(crate) async fn read_concurrently(client: &Client, paths: &[String]) -> Vec<Result<(Bytes, Stat), Error>> {
    let reads: Vec<_> = paths.iter().map(|path| client.get_data(path).send()).collect();
    let mut results = Vec::with_capacity(reads.len());
    for read in reads {
        results.push(read.await);
    }
    results
}
