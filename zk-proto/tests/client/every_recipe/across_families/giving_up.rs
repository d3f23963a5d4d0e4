//! Calls that give something up return in an outage, and the client finishes them later.

use std::{fmt::Debug, time::Duration};

use tokio::time::{sleep, timeout};
use zk_proto::{
    client::{Builder, Client, Error, ErrorKind},
    recipes::*,
    session::{Sent, State},
};
use zk_testing::tokio::Cluster;

const SECOND: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT: Duration = Duration::from_secs(20);

/// The results of the calls in [`give_up_all`].
struct Results {
    releases: [Result<(), Error>; 6],
    removals: [Result<(), Error>; 4],
    settlements: [Result<(), Error>; 3],
}

async fn connect(cluster: &Cluster) -> Client {
    cluster.connect_with(Builder::new("zk").unwrap().session_timeout(SESSION_TIMEOUT)).await.unwrap()
}

/// Acquires something of each kind, and gives all up while `outage` runs.
async fn give_up_all(client: &Client, outage: impl Future<Output = ()>) -> Results {
    let lock = Lock::new(client, "/lock").unwrap().acquire().await.unwrap();
    let writer = RwLock::new(client, "/rw").unwrap().write().await.unwrap();
    let several = MultiLock::new(client, ["/one", "/two"]).unwrap().acquire().await.unwrap();
    let lease = Semaphore::new(client, "/semaphore", 1).unwrap().acquire().await.unwrap();
    let member = Group::new(client, "/group").unwrap().join("me", "").unwrap();
    let ephemeral = KeptNode::new(client, "/ephemeral").unwrap().keep();
    let persistent = KeptNode::new(client, "/persistent").unwrap().mode(KeptMode::Persistent).keep();
    let share = Partitioner::new(client, "/partitions", ["0"]).unwrap().join("me").unwrap();
    let queue = WorkQueue::new(client, "/queue").unwrap();
    let mut deliveries = Vec::new();
    for _ in 0..5 {
        queue.put(b"item").await.unwrap();
        deliveries.push(queue.take().await.unwrap());
    }
    let [acked, requeued, diverted, nacked, delayed] = deliveries.try_into().unwrap();
    sleep(SECOND).await;

    let calls = async {
        let releases = async {
            let later = delayed.nack_after(3_600 * SECOND);
            tokio::join!(lock.release(), writer.release(), several.release(), lease.release(), nacked.nack(), later)
        };
        let removals = async { tokio::join!(member.leave(), ephemeral.remove(), persistent.remove(), share.leave()) };
        let settlements = async { tokio::join!(acked.ack(), requeued.requeue_at_tail(), diverted.divert()) };
        tokio::join!(releases, removals, settlements)
    };
    let ((), results) = tokio::join!(biased; outage, timeout(SESSION_TIMEOUT, calls));
    let (releases, removals, settlements) = results.expect("a call waits through the outage");
    Results { releases: releases.into(), removals: removals.into(), settlements: settlements.into() }
}

fn stop_servers(cluster: &Cluster) {
    cluster.refuse_connections(true);
    cluster.cut_connections();
}

fn assert_all<T: PartialEq + Debug>(results: &[T], expected: &T) {
    assert!(results.iter().all(|result| result == expected), "{results:?}");
}

#[tokio::test(start_paused = true)]
async fn in_a_long_outage_each_call_returns_and_says_what_is_known() {
    for stop in [stop_servers, Cluster::pause] {
        let cluster = Cluster::new();
        let client = connect(&cluster).await;

        let results = give_up_all(&client, async { stop(&cluster) }).await;

        assert_all(&results.releases, &Ok(()));
        assert_all(&results.removals, &Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into()));
        assert_all(&results.settlements, &Err(ErrorKind::Lost.into()));
    }
}

#[tokio::test(start_paused = true)]
async fn the_calls_wait_through_a_short_outage() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    let outage = async {
        stop_servers(&cluster);
        sleep(3 * SECOND).await;
        cluster.refuse_connections(false);
    };

    let results = give_up_all(&client, outage).await;

    assert_all(&results.releases, &Ok(()));
    assert_all(&results.removals, &Ok(()));
    assert_all(&results.settlements, &Ok(()));
}

#[tokio::test(start_paused = true)]
async fn the_client_finishes_the_calls_if_the_session_survives() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    let session = client.session();
    give_up_all(&client, async { stop_servers(&cluster) }).await;
    assert_eq!(client.state(), State::PresumedLost);

    cluster.refuse_connections(false);
    sleep(30 * SECOND).await;

    assert_eq!(client.session(), session);
    assert_eq!(client.get_ephemerals("/").await.unwrap().len(), 0);
    assert!(cluster.get("/persistent").is_none());
    let queue = WorkQueue::new(&client, "/queue").unwrap();
    assert_eq!((queue.len().await, queue.dead_letters().len().await), (Ok(3), Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn a_release_waits_for_a_slow_server() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    cluster.delay_replies(3 * SECOND);

    assert!(timeout(2 * SECOND, guard.release()).await.is_err());
}
