//! How sessions end on ClickHouse Keeper.

use zk_testing::server::Version;

use crate::support::{
    cluster::sleep_secs,
    keeper::{start, stop},
};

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
async fn the_loss_report_says_why_the_connection_to_keeper_has_ended() {
    for version in [Version::Keeper, Version::Keeper26] {
        for cause in ["server-closed", "moved", "servers-down"] {
            let cluster = start(version);
            let client = cluster.connect().await.unwrap();
            client.exists("/").await.unwrap();

            match cause {
                "server-closed" => cluster.cut_connections(),
                "moved" => client.move_to_another_server(),
                _ => stop(&cluster),
            }
            sleep_secs(1).await;
            cluster.refuse_connections(false);
            sleep_secs(5).await;

            let report = client.last_loss().unwrap();
            assert_eq!(report.cause.name(), cause, "{version:?}: {report:#}");
            assert!(report.to_string().ends_with("a session ends with its connection"), "{report}");
            assert!(!report.to_string().contains("slow"), "{report}");
        }
    }
}
