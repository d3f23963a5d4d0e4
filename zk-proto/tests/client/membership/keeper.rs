//! A kept node on an imitation of ClickHouse Keeper that is full.

use tokio::time::sleep;
use zk_proto::recipes::KeptNode;
use zk_testing::server::Version;

use crate::support::{cluster::SECOND, keeper::start};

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
