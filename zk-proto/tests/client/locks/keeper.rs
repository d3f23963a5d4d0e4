//! Guards on an imitation of ClickHouse Keeper that is stopped or silent.

use std::assert_matches;

use tokio::time::sleep;
use zk_proto::{
    client::Builder,
    recipes::{Lock, LockStatus},
};
use zk_testing::server::Version;

use crate::support::{
    cluster::SECOND,
    keeper::{start, stop},
};

#[tokio::test(start_paused = true)]
async fn a_guard_stays_in_doubt_unless_the_server_is_known_to_be_keeper() {
    for version in [Version::V3_9, Version::Keeper] {
        let cluster = start(version);
        let client = cluster.connect().await.unwrap();
        let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();

        stop(&cluster);
        sleep(SECOND).await;

        assert_matches!(guard.status(), LockStatus::InDoubt { .. }, "{version:?}: {:?}", guard.status());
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
    let listed = || Builder::new("127.0.0.1:1,127.0.0.1:2,127.0.0.1:3").unwrap();
    let balanced = || Builder::new("127.0.0.1:1").unwrap().balanced_servers(3);

    assert_eq!(locks_that_survive_a_pause(listed).await, 10);
    assert_eq!(locks_that_survive_a_pause(balanced).await, 10);
}
