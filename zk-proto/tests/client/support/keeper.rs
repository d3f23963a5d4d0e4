//! Starts and stops an imitation of ClickHouse Keeper.

use zk_testing::{TestServer, server::Version, tokio::Cluster};

pub(crate) fn start(version: Version) -> Cluster {
    Cluster::from_builder(TestServer::builder().version(version)).unwrap()
}

/// Restarts the server, which then accepts no connection.
pub(crate) fn stop(cluster: &Cluster) {
    cluster.refuse_connections(true);
    cluster.restart();
}
