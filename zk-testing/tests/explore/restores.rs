//! `Fault::Restored`: the ensemble returns to a backup.

use zk_testing::{
    size::sized,
    tokio::{Cluster, Explorer, Fault},
};
use zk_tokio::recipes::{KeptNode, Lock};

use crate::support::{
    Version, assert_optional_fault_finds_bug,
    cluster::{TestResult, child_count, node_text, set_up_nodes, sleep_secs},
    retries::retry_on_fault,
};

#[test]
fn a_reader_that_takes_only_higher_versions_keeps_a_discarded_value() {
    let test = async |cluster: Cluster, version| {
        set_up_nodes(&cluster, &[("/rate", "100")]).await?;
        let client = cluster.connect().await?;
        retry_on_fault(|| client.set_data("/rate", b"200")).await?;
        let (mut rate, first) = retry_on_fault(|| client.get_data("/rate")).await?;

        let (data, second) = retry_on_fault(|| client.get_data("/rate")).await?;
        let has_changed = match version {
            Version::Buggy => second.version > first.version,
            Version::Corrected => second.mzxid != first.mzxid,
        };
        if has_changed {
            rate = data;
        }

        assert_eq!(rate, node_text(&cluster, "/rate").unwrap(), "the current rate");
        Ok(())
    };

    let report = assert_optional_fault_finds_bug(test, Fault::Restored, "the ensemble was restored from a backup");

    for expected in ["not applied, a backup is restored", "the current rate", "=c2r3-restored"] {
        assert!(report.contains(expected), "{report}");
    }
}

#[test]
fn a_restore_undoes_the_writes_since_the_last_reliable_one_or_only_the_newest() {
    let cases: [(_, &[_]); 2] = [("c2r5-restored", &["a", "b"]), ("c2r5-restored-after", &["a", "b", "c"])];
    for (run, expected) in cases {
        Explorer::new().only(run).run(async |cluster: Cluster| -> TestResult {
            let reliable = set_up_nodes(&cluster, &[("/n", "")]).await?;
            let client = cluster.connect().await?;
            client.create("/n/a", b"").await?;
            reliable.create("/n/b", b"").await?;
            client.create("/n/c", b"").await?;
            client.create("/n/d", b"").await?;
            // A write that fails leaves nothing to undo.
            client.create("/n/d", b"").await.unwrap_err();

            retry_on_fault(|| client.sync("/")).await?;

            assert_eq!(cluster.children("/n").unwrap(), expected, "{run}");
            Ok(())
        });
    }
}

#[test]
fn a_restore_returns_to_the_sessions_of_the_backup() {
    // The backup is made before the create of `/newest`.
    Explorer::new().only("c2r2-restored-after").run(async |cluster: Cluster| -> TestResult {
        let closed = cluster.connect().await?;
        closed.create("/closed", b"").ephemeral().await?;
        let kept = cluster.connect().await?;
        kept.create("/newest", b"").await?;
        closed.close().await?;
        let lost = cluster.connect().await?;
        let sessions = [kept.session(), lost.session()];

        retry_on_fault(|| kept.sync("/")).await?;

        assert!(cluster.get("/closed").is_some());
        sleep_secs(60).await;
        assert_eq!(cluster.get("/closed"), None);
        assert_eq!(kept.session(), sessions[0]);
        assert!(lost.state().is_connected() && lost.session() != sessions[1]);
        Ok(())
    });
}

#[test]
fn a_lock_keeps_raising_its_tokens_and_leaves_no_node_after_restores() {
    let explorer = Explorer::new().with(Fault::Restored).pairs().budget(sized(100, 400));
    explorer.run(async |cluster: Cluster| -> TestResult {
        set_up_nodes(&cluster, &[("/lock", "")]).await?;
        let client = cluster.connect().await?;
        let lock = Lock::new(&client, "/lock")?;

        let first = retry_on_fault(|| lock.acquire()).await?.fencing_token();
        let second = retry_on_fault(|| lock.acquire()).await?.fencing_token();
        sleep_secs(120).await;

        assert!(second > first);
        assert_eq!(child_count(&cluster, "/lock"), 0);
        Ok(())
    });
}

#[test]
fn a_restore_at_the_close_undoes_the_last_write() {
    Explorer::new().only("c2r2-restored").run(async |cluster: Cluster| -> TestResult {
        set_up_nodes(&cluster, &[("/n", "")]).await?;
        let client = cluster.connect().await?;
        client.create("/n/a", b"").await?;

        _ = client.close().await;

        assert_eq!(child_count(&cluster, "/n"), 0);
        Ok(())
    });
}

#[test]
fn the_late_copy_of_a_removed_kept_node_is_deleted_again_after_a_restore() {
    for run in ["c2r1-late-write", "c2r1-late-write,c2i1-restored-after"] {
        Explorer::new().only(run).run(async |cluster: Cluster| -> TestResult {
            set_up_nodes(&cluster, &[("/members", "")]).await?;
            let client = cluster.connect().await?;
            let kept = KeptNode::new(&client, "/members/me")?.keep();
            kept.established().await?;

            kept.remove().await?;
            sleep_secs(300).await;

            assert_eq!(child_count(&cluster, "/members"), 0, "{run}");
            Ok(())
        });
    }
}
