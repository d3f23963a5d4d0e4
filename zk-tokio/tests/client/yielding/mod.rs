//! Results that need no wait spend tokio's cooperative budget, so a loop over them lets other tasks
//! run. A `Cluster` has no budget, so these tests use sockets. They count polls instead of time.

mod executors;
mod programs;
#[cfg(feature = "discovery")]
mod table;
mod unconstrained;

use std::time::Duration;

use tokio::task::coop;
use zk_testing::TestServer;
use zk_tokio::{Client, recipes::TreeCache};

/// The number of children in a backlog: several times tokio's budget of 128.
const BACKLOG: usize = 600;

/// The limit for every awaited event.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn server_and_client() -> (TestServer, Client) {
    let server = TestServer::start().unwrap();
    let client = zk_tokio::connect(&server.connect_string()).await.unwrap();
    (server, client)
}

/// Creates [`BACKLOG`] children of `parent`, each with the data for its name.
async fn create_children(client: &Client, parent: &str, data: impl Fn(&str) -> Vec<u8>) {
    let names = (0..BACKLOG).map(|number| number.to_string());
    let nodes: Vec<_> = names.map(|name| (format!("{parent}/{name}"), data(&name))).collect();
    nodes.iter().fold(client.multi(), |multi, (path, data)| multi.create(path, data)).await.unwrap();
}

/// Returns a cache of `/tree`, each of whose event streams begins with over [`BACKLOG`] events.
async fn cache_with_backlog(client: &Client) -> TreeCache {
    client.create("/tree", b"").await.unwrap();
    create_children(client, "/tree", |_| Vec::new()).await;
    let cache = TreeCache::new(client, "/tree").unwrap();
    cache.synced().await.unwrap();
    cache
}

async fn use_up_budget() {
    while coop::has_budget_remaining() {
        coop::consume_budget().await;
    }
}
