//! Unique numbers for several processes, from the names of sequential nodes.
//!
//! If a reply is lost, its number is skipped. A parent node provides about two billion numbers, and
//! restarts at 0 if it is deleted and recreated. Each id costs two writes; an `IdAllocator`
//! allocates them in blocks.
//!
//! ```text
//! cargo run -q -p zk-tokio --example sequential_ids
//! ```

use std::{collections::BTreeSet, error::Error, time::Duration};

use tokio::task::JoinSet;
use zk_testing::TestServer;
use zk_tokio::{Client, path};

/// How long to wait for ZooKeeper. Without a limit, a call waits through any outage.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a number that is higher than all earlier ones, in any process.
pub(crate) async fn next_id(client: &Client) -> Result<u32, Box<dyn Error + Send + Sync>> {
    // The number is the count of nodes that were ever created below `/ids`, so that node must never
    // be deleted.
    let (node, _) = client.create("/ids/order-", b"").ephemeral().sequential().parents().await?;
    // Only the name is needed. If this delete fails, the number is still unique, and the server
    // deletes the node when the session ends.
    _ = client.delete(&node).await;
    path::sequence(&node).ok_or_else(|| format!("{node} has no number").into())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let server = TestServer::start()?;
    let mut processes = JoinSet::new();
    for _ in 0..3 {
        let client = zk_tokio::builder(&server.connect_string())?.request_timeout(TIMEOUT).connect().await?;
        processes.spawn(async move {
            Ok::<_, Box<dyn Error + Send + Sync>>([next_id(&client).await?, next_id(&client).await?])
        });
    }

    let mut ids = BTreeSet::new();
    while let Some(process) = processes.join_next().await {
        let [first, second] = process??;
        println!("a process has got {first} and {second}");
        assert!(first < second);
        ids.extend([first, second]);
    }
    assert_eq!(ids.len(), 6, "all of them are different");
    Ok(())
}
