//! The place of a lock holder's read in the send queue.
//!
//! A holder reads and watches its node ahead of the client's backlog. It must not overtake a
//! `removeWatches` or `addWatch` for that node, which would remove or replace the holder's watch.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use zk_proto::{
    Limits,
    client::{Builder, Client},
    code::{AddWatchMode, OpCode},
    recipes::{Lock, LockGuard, Loss},
};
use zk_testing::tokio::Cluster;

const ROUND_TRIP: Duration = Duration::from_millis(10);

/// How many requests wait in the send queue when the holder reads its node.
const BACKLOG: u64 = 20;

const HOLDER_NODE: &str = "/lock/n_0000000000";

/// Returns a client that sends two requests per round trip, so that the others stay queued.
async fn slow_client(cluster: &Cluster) -> Client {
    let mut limits = Limits::default();
    limits.in_flight_requests = 2;
    let client = cluster.connect_with(Builder::new("zk1").unwrap().limits(limits)).await.unwrap();
    cluster.delay_replies(ROUND_TRIP);
    client
}

/// The holder's first read is queued only when the caller next yields.
async fn acquire(client: &Client) -> LockGuard {
    let guard = Lock::new(client, "/lock").unwrap().node_prefix("n_").unwrap().acquire().await.unwrap();
    assert_eq!(guard.path(), HOLDER_NODE);
    guard
}

fn queue_backlog(client: &Client) -> Vec<impl Future> {
    (0..BACKLOG).map(|_| client.get_acl("/").send()).collect()
}

fn request_count(cluster: &Cluster, op: OpCode) -> u64 {
    cluster.requests().get(&op).copied().unwrap_or(0)
}

async fn wait_for_holders_read(cluster: &Cluster) {
    let earlier_reads = request_count(cluster, OpCode::GetData);
    for _ in 0..1000 {
        sleep(ROUND_TRIP / 2).await;
        if request_count(cluster, OpCode::GetData) > earlier_reads {
            return;
        }
    }
    panic!("the holder has not read its node");
}

/// Waits for the holder's next read, and returns whether it has overtaken the backlog.
async fn holder_overtakes(cluster: &Cluster) -> bool {
    wait_for_holders_read(cluster).await;
    request_count(cluster, OpCode::GetAcl) < BACKLOG
}

#[tokio::test(start_paused = true)]
async fn a_holder_keeps_its_watch_despite_a_queued_removal_for_its_node() {
    let cluster = Cluster::new();
    let client = slow_client(&cluster).await;
    let operator = cluster.connect().await.unwrap();
    let watcher = client.add_watch(HOLDER_NODE, AddWatchMode::Persistent).await.unwrap();
    let guard = acquire(&client).await;

    let _backlog = queue_backlog(&client);
    // No other watch is on the node yet, so this queues the removal of all its watches.
    drop(watcher);

    assert!(!holder_overtakes(&cluster).await);
    assert_eq!(request_count(&cluster, OpCode::RemoveWatches), 1);
    operator.delete(HOLDER_NODE).await.unwrap();
    assert_eq!(timeout(5 * ROUND_TRIP, guard.lost()).await, Ok(Loss::Removed));
}

#[tokio::test(start_paused = true)]
async fn a_holder_overtakes_a_queued_add_watch_unless_that_is_for_its_node() {
    for (path, may_overtake) in [(HOLDER_NODE, false), ("/other", true)] {
        let cluster = Cluster::new();
        let client = slow_client(&cluster).await;
        let _guard = acquire(&client).await;

        let _backlog = queue_backlog(&client);
        let _watcher = client.add_watch(path, AddWatchMode::Persistent).send();

        assert_eq!(holder_overtakes(&cluster).await, may_overtake, "{path}");
    }
}
