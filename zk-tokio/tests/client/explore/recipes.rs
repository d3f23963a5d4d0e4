//! Calls of recipes whose answer a server that is behind must not change. The tests of `zk-proto`
//! try the other faults on every recipe.

use zk_testing::tokio::{Cluster, explore};
use zk_tokio::recipes::{Lock, delete_recursive};

use crate::explore::{Outcome, prepare};

#[test]
fn a_try_for_a_held_lock_returns_none() {
    explore(async |cluster: Cluster| -> Outcome {
        let _held = Lock::new(&prepare(&cluster, &[]).await?, "/a")?.acquire().await?;
        assert!(Lock::new(&cluster.connect().await?, "/a")?.try_acquire().await?.is_none());
        Ok(())
    });
}

#[test]
fn a_deleted_tree_is_gone_however_new_it_was() {
    explore(async |cluster: Cluster| -> Outcome {
        let client = cluster.connect().await?;
        prepare(&cluster, &[("/a", "")]).await?;
        delete_recursive(&client, "/a").await?;
        assert!(cluster.get("/a").is_none());
        Ok(())
    });
}
