//! Recipes on an imitation of ClickHouse Keeper that is stopped, silent or full.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use zk_testing::{TestServer, server::Version, tokio::Cluster};
use zk_tokio::{
    Builder,
    recipes::{KeptNode, LeaderLatch, Lock, LockStatus, Loss, Queue, RwLock, Semaphore, Taken, WorkQueue},
};

const SECOND: Duration = Duration::from_secs(1);

fn start(version: Version) -> Cluster {
    Cluster::from_builder(TestServer::builder().version(version)).unwrap()
}

/// Restarts the server, which then accepts no connection.
fn stop(cluster: &Cluster) {
    cluster.refuse_connections(true);
    cluster.restart();
}

#[tokio::test(start_paused = true)]
async fn a_restart_closes_sessions_only_on_keeper() {
    for (version, is_kept) in [(Version::Keeper, false), (Version::Keeper26, false), (Version::V3_9, true)] {
        let cluster = start(version);
        let client = cluster.connect().await.unwrap();
        client.create("/a", b"").ephemeral().await.unwrap();

        cluster.restart();

        assert_eq!(cluster.node("/a").is_some(), is_kept, "{version:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_guard_is_lost_as_soon_as_keeper_stops() {
    let cluster = start(Version::Keeper26);
    let client = cluster.connect().await.unwrap();
    let lock = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let writer = RwLock::new(&client, "/rw").unwrap().write().await.unwrap();
    let lease = Semaphore::new(&client, "/semaphore", 1).unwrap().acquire().await.unwrap();
    let queue = WorkQueue::new(&client, "/work").unwrap();
    _ = queue.put(b"item").await.unwrap();
    let delivery = queue.take().await.unwrap();
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    let term = candidate.gained().await.unwrap();
    let stopped_at = Instant::now();

    stop(&cluster);

    let losses = [lock.lost().await, writer.lost().await, lease.lost().await, delivery.lost().await];
    candidate.lost(&term).await;
    assert_eq!(losses, [Loss::Presumed; 4]);
    assert_eq!(client.last_lapse(), Some(zk_proto::session::Lapse::KeeperDisconnected));
    assert!(stopped_at.elapsed() < SECOND / 100, "{:?}", stopped_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_guard_stays_in_doubt_unless_the_server_is_known_to_be_keeper() {
    for version in [Version::V3_9, Version::Keeper] {
        let cluster = start(version);
        let client = cluster.connect().await.unwrap();
        let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();

        stop(&cluster);
        sleep(SECOND).await;

        assert!(matches!(guard.status(), LockStatus::InDoubt { .. }), "{version:?}: {:?}", guard.status());
    }
}

/// Returns how many of ten locks survive a pause of 4 s, each at another phase of the heartbeat.
async fn locks_that_survive_a_pause(builder: impl Fn() -> Builder) -> usize {
    let mut survivors = 0;
    for phase in 0..10 {
        let cluster = start(Version::Keeper26);
        let client = cluster.connect_with(builder()).await.unwrap();
        let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
        sleep(20 * SECOND + phase * SECOND / 4).await;
        cluster.pause();
        sleep(4 * SECOND).await;
        cluster.resume();
        sleep(15 * SECOND).await;
        survivors += usize::from(guard.status() == LockStatus::Held);
    }
    survivors
}

#[tokio::test(start_paused = true)]
async fn a_holder_stays_with_a_silent_keeper_although_it_has_other_addresses() {
    let listed = || zk_tokio::builder("127.0.0.1:1,127.0.0.1:2,127.0.0.1:3").unwrap();
    let balanced = || zk_tokio::builder("127.0.0.1:1").unwrap().balanced_servers(3);

    assert_eq!(locks_that_survive_a_pause(listed).await, 10);
    assert_eq!(locks_that_survive_a_pause(balanced).await, 10);
}

#[tokio::test(start_paused = true)]
async fn consumers_that_take_in_turn_drain_a_full_keeper() {
    let cluster = start(Version::Keeper26);
    let client = cluster.connect().await.unwrap();
    let queue = Queue::new(&client, "/queue").unwrap().in_turn();
    for _ in 0..3 {
        _ = queue.put(b"item").await.unwrap();
    }
    cluster.set_over_memory_limit(true);

    for _ in 0..3 {
        assert!(matches!(queue.take().await, Ok(Taken::Item(_))));
    }

    assert_eq!(queue.len().await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_kept_node_is_created_once_a_full_keeper_has_room() {
    let cluster = start(Version::Keeper26);
    let client = cluster.connect().await.unwrap();
    cluster.set_over_memory_limit(true);
    let _kept = KeptNode::new(&client, "/node").unwrap().keep();
    sleep(SECOND).await;
    assert!(cluster.node("/node").is_none());

    cluster.set_over_memory_limit(false);
    sleep(120 * SECOND).await;

    assert!(cluster.node("/node").is_some());
}
