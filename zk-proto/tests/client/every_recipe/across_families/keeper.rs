//! Guards on an imitation of ClickHouse Keeper that is stopped.

use tokio::time::Instant;
use zk_proto::recipes::{LeaderLatch, Lock, Loss, RwLock, Semaphore, WorkQueue};
use zk_testing::server::Version;

use crate::support::{
    cluster::SECOND,
    keeper::{start, stop},
};

#[tokio::test(start_paused = true)]
async fn every_guard_is_lost_as_soon_as_keeper_stops() {
    let cluster = start(Version::Keeper26);
    let client = cluster.connect().await.unwrap();
    let lock = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let writer = RwLock::new(&client, "/rw").unwrap().write().await.unwrap();
    let lease = Semaphore::new(&client, "/semaphore", 1).unwrap().acquire().await.unwrap();
    let queue = WorkQueue::new(&client, "/work").unwrap();
    queue.put(b"item").await.unwrap();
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
