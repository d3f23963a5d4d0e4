//! A program that creates the nodes of a new cluster, and deletes them with the cluster.
//!
//! Both steps are safe to repeat. A multi creates all nodes or none, so `NodeExists` means that an
//! earlier call has created them all. `delete_recursive` also deletes nodes that other clients
//! create meanwhile, and succeeds if the tree is already gone.
//!
//! ```text
//! cargo run -q -p zk-tokio --example subtree
//! ```

use std::{error::Error, time::Duration};

use zk_testing::TestServer;
use zk_tokio::{
    Client, ErrorCode, path,
    recipes::{delete_recursive, ensure_path},
    request::Op,
};

/// How long to wait for ZooKeeper. Without a limit, a call waits through any outage.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Each cluster has these nodes.
const DIRECTORIES: [&str; 3] = ["brokers", "config", "locks"];

/// Creates the nodes of a cluster, all or none. Returns `false` if they already exist.
pub(crate) async fn prepare(client: &Client, cluster: &str) -> Result<bool, zk_tokio::Error> {
    ensure_path(client, "/clusters", None).await?;
    let root = path::join("/clusters", cluster);
    let directories = DIRECTORIES.map(|name| Op::create(path::join(&root, name), b""));
    match client.multi().create(&root, b"").ops(directories).await {
        Ok(_) => Ok(true),
        Err(error) if error.code() == Some(ErrorCode::NodeExists) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Deletes the nodes of a cluster with all nodes below them. Returns the number of deleted nodes.
pub(crate) async fn remove(client: &Client, cluster: &str) -> Result<usize, zk_tokio::Error> {
    delete_recursive(client, &path::join("/clusters", cluster)).await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let client = zk_tokio::builder(&server.connect_string())?.request_timeout(TIMEOUT).connect().await?;

    assert!(prepare(&client, "orders").await?);
    assert!(!prepare(&client, "orders").await?, "a second call changes nothing");
    println!("created {}", client.get_children("/clusters/orders").await?.0.to_sorted().join(" "));

    client.create("/clusters/orders/brokers/1", b"10.0.0.1:9092").await?;
    let deleted = remove(&client, "orders").await?;
    println!("deleted {deleted} nodes");
    // The cluster's root, its three directories, and the broker.
    assert_eq!(deleted, 5);
    assert_eq!(remove(&client, "orders").await?, 0);
    Ok(())
}
