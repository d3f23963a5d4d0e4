//! `Fault::LateWrite`: a stalled server applies a write 10 s after its connection was cut.

use zk_testing::{
    size::sized,
    tokio::{Cluster, Explorer, Fault},
};
use zk_tokio::{AuthInfo, Client, Error, recipes::Lock};

use crate::support::{
    Version, assert_optional_fault_finds_bug,
    cluster::{TestResult, child_count, node_text, set_up_nodes, sleep_secs},
    ensure_node,
    retries::{is_caused_by_fault, retry_on_fault},
    sync_and_list,
};

#[test]
fn a_check_before_a_retry_submits_a_job_twice() {
    async fn submit_unless_listed(client: &Client) -> Result<(), Error> {
        while sync_and_list(client, "/jobs").await?.is_empty() {
            match client.create("/jobs/order-17-", b"").sequential().await {
                Err(error) if is_caused_by_fault(&error) => {}
                created => return created.map(drop),
            }
        }
        Ok(())
    }

    let test = async |cluster: Cluster, version| {
        set_up_nodes(&cluster, &[("/jobs", "")]).await?;
        let client = cluster.connect().await?;
        match version {
            Version::Buggy => submit_unless_listed(&client).await?,
            // With a fixed name, the late create fails.
            Version::Corrected => ensure_node(&client, "/jobs/order-17").await?,
        }
        sleep_secs(60).await;
        assert_eq!(child_count(&cluster, "/jobs"), 1, "one job");
        Ok(())
    };

    let report = assert_optional_fault_finds_bug(test, Fault::LateWrite, "request 3 of client 2 went to a stalled");

    for expected in ["held by a stalled server", "arrives late", "left 2, right 1: one job", "=c2r3-late-write"] {
        assert!(report.contains(expected), "{report}");
    }
}

#[test]
fn a_late_write_overwrites_a_newer_one_with_the_credentials_of_its_client() {
    Explorer::new().only("c1r2-late-write").run(async |cluster: Cluster| -> TestResult {
        let builder = zk_tokio::builder("cluster")?.auth(AuthInfo::digest("app", "secret"));
        let client = cluster.connect_with(builder).await?;
        client.create("/private", b"").acl(&zk_tokio::Acl::creator_all()).await?;
        let session = client.session();

        client.set_data("/private", b"old").await.unwrap_err();
        // Another client's handshake is not held back.
        cluster.reliable().connect().await?;
        sleep_secs(5).await;
        client.set_data("/private", b"new").await?;

        sleep_secs(4).await;
        assert_eq!(node_text(&cluster, "/private").as_deref(), Some("new"));
        sleep_secs(2).await;
        assert_eq!(node_text(&cluster, "/private").as_deref(), Some("old"));
        sleep_secs(60).await;
        assert_eq!(client.session(), session);
        Ok(())
    });
}

#[test]
fn a_late_write_of_a_closed_session_is_not_applied() {
    Explorer::new().only("c1r1-late-write").run(async |cluster: Cluster| -> TestResult {
        let client = cluster.connect().await?;

        client.create("/late", b"").await.unwrap_err();
        client.sync("/").await?;
        client.close().await?;
        sleep_secs(60).await;

        assert_eq!(cluster.get("/late"), None);
        Ok(())
    });
}

#[test]
fn a_lock_leaves_no_node_after_late_writes() {
    let explorer = Explorer::new().with(Fault::LateWrite).pairs().budget(sized(100, 400));
    explorer.run(async |cluster: Cluster| -> TestResult {
        set_up_nodes(&cluster, &[("/lock", "")]).await?;
        let client = cluster.connect().await?;
        let lock = Lock::new(&client, "/lock")?;

        drop(retry_on_fault(|| lock.acquire()).await?);
        sleep_secs(120).await;

        assert_eq!(child_count(&cluster, "/lock"), 0);
        Ok(())
    });
}
