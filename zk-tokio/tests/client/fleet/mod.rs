//! Recipes in a fleet of processes, and the advice of the guide's chapter on deploying one.
//!
//! A test of advice also shows the harm that the advice avoids, so the chapter's description of
//! both stays true.

mod configuration;
mod crashes;
#[cfg(feature = "discovery")]
mod discovery;
mod lock_paths;
mod partitions;
mod workers;

use std::time::Duration;

use zk_testing::tokio::Cluster;
use zk_tokio::Client;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// The default session timeout.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

async fn connect(cluster: &Cluster) -> Client {
    cluster.connect().await.unwrap()
}

/// Stops a client without closing its session, which stays until it expires.
fn crash(client: &Client) {
    assert!(client.detach().is_some());
}
