//! The round trips of a [fast hand-over](crate::locks::handover) of leadership.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use zk_proto::recipes::LeaderLatch;

use crate::support::cluster::{ROUND_TRIP, cluster_with_latency};

#[tokio::test(start_paused = true)]
async fn a_candidate_that_has_waited_long_takes_over_in_two_round_trips() {
    let cluster = cluster_with_latency();
    let campaign =
        async || LeaderLatch::new(&cluster.connect().await.unwrap(), "/election").unwrap().fast_handover().campaign();
    let leader = campaign().await;
    _ = leader.gained().await.unwrap();
    let next = campaign().await;
    sleep(Duration::from_secs(60)).await;

    let began = Instant::now();
    drop(leader);
    _ = next.gained().await.unwrap();

    assert_eq!(began.elapsed(), ROUND_TRIP * 2);
}
