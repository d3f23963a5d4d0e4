//! How often the leader changes while a deploy replaces the candidates.

use std::collections::BTreeSet;

use tokio::time::sleep;
use zk_proto::recipes::{LeaderLatch, LeaderObserver};
use zk_testing::tokio::Cluster;

use crate::support::{cluster::SECOND, fleet::connect};

/// Replaces five candidates, which have joined in the order of their numbers. Returns how often the
/// leader changes.
async fn leader_changes(order: [usize; 5]) -> usize {
    let cluster = Cluster::new();
    let campaign = async |name: String| {
        let candidate = LeaderLatch::new(&connect(&cluster).await, "/leader").unwrap().data(name).campaign();
        sleep(SECOND).await;
        candidate
    };
    let mut candidates = Vec::new();
    for number in 0..5 {
        candidates.push(campaign(format!("old-{number}")).await);
    }
    let observation = LeaderObserver::new(&connect(&cluster).await, "/leader").unwrap().observe();
    sleep(SECOND).await;
    let mut leaders = BTreeSet::from([observation.leader().unwrap().unwrap().data]);
    for number in order {
        candidates[number] = campaign(format!("new-{number}")).await;
        sleep(SECOND).await;
        leaders.insert(observation.leader().unwrap().unwrap().data);
    }
    leaders.len() - 1
}

#[tokio::test(start_paused = true)]
async fn a_deploy_changes_the_leader_only_once_if_it_replaces_the_leader_last() {
    assert_eq!(leader_changes([0, 1, 2, 3, 4]).await, 5);
    assert_eq!(leader_changes([1, 2, 3, 4, 0]).await, 1);
    assert_eq!(leader_changes([4, 3, 2, 1, 0]).await, 1);
}
