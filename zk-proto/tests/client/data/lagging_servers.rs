//! `delete_recursive` gives the right result even on a lagging server.

use zk_proto::recipes::delete_recursive;
use zk_testing::tokio::{Cluster, explore};

use crate::support::cluster::{TestResult, set_up_nodes};

#[test]
fn delete_recursive_deletes_a_tree_that_was_just_created() {
    explore(async |cluster: Cluster| -> TestResult {
        let client = cluster.connect().await?;
        set_up_nodes(&cluster, &[("/a", "")]).await?;
        delete_recursive(&client, "/a").await?;
        assert!(cluster.get("/a").is_none());
        Ok(())
    });
}
