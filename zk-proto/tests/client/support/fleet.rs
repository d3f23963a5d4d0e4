//! Helpers for recipes in a fleet of processes, and for the advice of the guide's production
//! checklist on deploys.
//!
//! A test of advice also shows the harm that the advice avoids, so the guide's description of
//! both stays true.

use std::time::Duration;

use zk_proto::Client;
use zk_testing::tokio::Cluster;

/// The default session timeout.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn connect(cluster: &Cluster) -> Client {
    cluster.connect().await.unwrap()
}

/// Stops a client without closing its session, which stays until it expires.
pub(crate) fn crash(client: &Client) {
    assert!(client.detach().is_some());
}
