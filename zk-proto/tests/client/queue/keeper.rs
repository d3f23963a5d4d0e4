//! Consumers on an imitation of ClickHouse Keeper that is full.

use std::assert_matches;

use zk_proto::recipes::{Queue, Taken};
use zk_testing::server::Version;

use crate::support::keeper::start;

#[tokio::test(start_paused = true)]
async fn consumers_that_take_in_turn_drain_a_full_keeper() {
    let cluster = start(Version::Keeper26);
    let client = cluster.connect().await.unwrap();
    let queue = Queue::new(&client, "/queue").unwrap().in_turn();
    for _ in 0..3 {
        queue.put(b"item").await.unwrap();
    }
    cluster.set_over_memory_limit(true);

    for _ in 0..3 {
        assert_matches!(queue.take().await, Ok(Taken::Item(_)));
    }

    assert_eq!(queue.len().await, Ok(0));
}
