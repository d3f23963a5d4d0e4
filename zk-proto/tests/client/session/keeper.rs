//! A restart of ClickHouse Keeper closes its sessions.

use zk_testing::server::Version;

use crate::support::keeper::start;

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
