//! `acquire_now` gives the right result even on a lagging server.

use zk_proto::recipes::Lock;
use zk_testing::tokio::{Cluster, explore};

use crate::support::cluster::TestResult;

#[test]
fn a_try_never_gets_a_held_lock() {
    explore(async |cluster: Cluster| -> TestResult {
        let _guard = Lock::new(&cluster.reliable().connect().await?, "/a")?.acquire().await?;
        assert!(Lock::new(&cluster.connect().await?, "/a")?.acquire_now().or_none().await?.is_none());
        Ok(())
    });
}
