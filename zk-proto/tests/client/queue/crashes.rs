//! A consumer that crashes while it waits.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use zk_proto::{Client, recipes::Queue};
use zk_testing::tokio::Cluster;

use crate::support::{
    cluster::SECOND,
    fleet::{SESSION_TIMEOUT, connect, crash},
};

#[tokio::test(start_paused = true)]
async fn a_killed_consumer_idles_a_queue_only_if_the_consumers_take_turns() {
    for (takes_turns, expected) in [(true, SESSION_TIMEOUT), (false, Duration::ZERO)] {
        let cluster = Cluster::new();
        let queue = |client: &Client| {
            let queue = Queue::new(client, "/queue").unwrap();
            if takes_turns { queue.in_turn() } else { queue }
        };
        let client = connect(&cluster).await;
        let killed = queue(&client);
        tokio::spawn(async move { _ = killed.take().await });
        sleep(SECOND / 10).await;
        let healthy = queue(&connect(&cluster).await);

        crash(&client);
        let start = Instant::now();
        let put = async {
            sleep(SECOND / 10).await;
            assert_eq!(healthy.put(b"item").await, Ok(()));
        };
        _ = tokio::join!(healthy.take(), put).0.unwrap();

        assert!(start.elapsed().abs_diff(expected) < SECOND, "{:?}", start.elapsed());
    }
}
