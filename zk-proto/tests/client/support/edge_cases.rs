//! Helpers for edge cases of recipes that a single injected fault cannot reach: races with another
//! client, restrictive ACLs, slow replies and exhausted sequence numbers.
//!
//! Under `delay_replies`, the server still applies each request at once, so one client can act
//! while the other waits for a reply.

use zk_proto::Client;
use zk_testing::tokio::Cluster;

/// Returns a cluster, the client under test, and a second client that interferes with it.
pub(crate) async fn cluster_and_two_clients() -> (Cluster, Client, Client) {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let operator = cluster.reliable().connect().await.unwrap();
    (cluster, client, operator)
}

/// Returns a client that creates open nodes even after it has added credentials.
pub(crate) async fn connect_with_open_nodes(cluster: &Cluster) -> Client {
    let builder = super::test_env::with_open_nodes(zk_proto::client::Builder::new("cluster").unwrap());
    cluster.connect_with(builder).await.unwrap()
}

pub(crate) fn begin_outage(cluster: &Cluster) {
    cluster.refuse_connections(true);
    cluster.cut_connections();
}
