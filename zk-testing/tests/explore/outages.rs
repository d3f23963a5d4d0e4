//! Bugs that `explore` finds only with an outage of the whole ensemble.
//!
//! An outage lasts two session timeouts, so every session expires, except that of the client from
//! `set_up_nodes`.

use std::time::Duration;

use tokio::time::timeout;
use zk_testing::tokio::{Cluster, Fault};
use zk_tokio::recipes::KeptNode;

use crate::support::{
    Version, assert_optional_fault_finds_bug,
    cluster::{TestResult, child_count, set_up_nodes, sleep_secs},
    retries::retry_on_fault,
};

fn assert_only_an_outage_finds_bug<F: Future<Output = TestResult>>(test: impl Fn(Cluster, Version) -> F) -> String {
    assert_optional_fault_finds_bug(test, Fault::Outage, "the ensemble went away")
}

#[test]
fn a_service_that_starts_without_servers_keeps_its_defaults() {
    let report = assert_only_an_outage_finds_bug(|cluster, version| async move {
        set_up_nodes(&cluster, &[("/rate", "100")]).await?;
        // An outage at the start outlasts 5 s, but not 60 s.
        let limit = Duration::from_secs(if version == Version::Buggy { 5 } else { 60 });
        let rate = match timeout(limit, cluster.connect()).await {
            Ok(client) => {
                let client = client?;
                retry_on_fault(|| client.get_data("/rate")).await?.0
            }
            Err(_) => "default".into(),
        };
        assert_eq!(rate, "100");
        Ok(())
    });

    // The service is client 2, because `set_up_nodes` connects first.
    assert!(report.contains("before session 1 of client 2") && report.contains("ZK_EXPLORE=c2s1-outage"), "{report}");
}

#[test]
fn a_balancer_divides_by_zero_when_all_sessions_have_expired() {
    let report = assert_only_an_outage_finds_bug(|cluster, version| async move {
        let balancer = set_up_nodes(&cluster, &[("/members", "")]).await?;
        let session = balancer.session();
        let mut members = Vec::new();
        for name in ["/members/a", "/members/b"] {
            let member = KeptNode::new(&cluster.connect().await?, name)?.keep();
            member.established().await?;
            members.push(member);
        }
        // Rebalance for a minute: long enough for the members to expire and come back.
        for _ in 0..12 {
            sleep_secs(5).await;
            let member_count = balancer.get_children("/members").await?.0.len();
            if member_count > 0 || version == Version::Buggy {
                // Spreads the shards over at most two members. The bug: there may be none.
                let shards = 12;
                assert!(shards / member_count >= 6);
            }
        }
        assert_eq!(child_count(&cluster, "/members"), 2);
        // The outage has spared the balancer, which is the client of `set_up_nodes`.
        assert_eq!(balancer.session(), session);
        Ok(())
    });

    assert!(report.contains("divide by zero"), "{report}");
}
