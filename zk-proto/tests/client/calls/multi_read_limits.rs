//! ZooKeeper 3.8.8, 3.9.7 and 3.10 refuse a `multiRead` of more than 1,000 reads or 64 MiB.

use zk_proto::{Limits, request::ReadResult};
use zk_testing::{TestServer, tokio::Cluster};

use crate::{prelude::*, support::cluster::read_concurrently};

fn cluster_of(version: Version) -> Cluster {
    Cluster::from_builder(TestServer::builder().version(version)).unwrap()
}

async fn read_repeatedly(client: &Client, path: &str, reads: usize) -> Result<Vec<ReadResult>, Error> {
    (0..reads).fold(client.multi_read(), |call, _| call.get_data(path)).await
}

/// Creates `count` nodes of `bytes` each below `/t`.
async fn create_nodes(client: &Client, count: usize, bytes: usize) -> Vec<String> {
    client.create("/t", b"").await.unwrap();
    let data = Bytes::from(vec![7; bytes]);
    let paths: Vec<_> = (0..count).map(|node| format!("/t/{node}")).collect();
    for path in &paths {
        client.create(path, data.clone()).await.unwrap();
    }
    paths
}

#[track_caller]
fn assert_names_the_limits(error: &Error) {
    assert_eq!(*error.kind(), ErrorKind::Server(ErrorCode::BadArguments));
    assert!(error.to_string().contains("more than 1,000 reads or 64 MiB"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn more_than_1000_reads_fail_with_an_error_that_names_the_limit() {
    let cluster = cluster_of(Version::V3_10);
    let client = cluster.connect().await.unwrap();

    assert_names_the_limits(&read_repeatedly(&client, "/", 1_001).await.unwrap_err());

    assert_eq!(read_repeatedly(&client, "/", 1_000).await.unwrap().len(), 1_000);
    assert_eq!(client.metrics().links_lost, 0);
}

#[tokio::test(start_paused = true)]
async fn an_earlier_release_accepts_more_than_1000_reads() {
    let cluster = cluster_of(Version::V3_9);
    let client = cluster.connect().await.unwrap();

    assert_eq!(read_repeatedly(&client, "/", 1_001).await.unwrap().len(), 1_001);
}

#[tokio::test(start_paused = true)]
async fn more_than_64_mib_fail_with_an_error_that_names_the_limit() {
    let cluster = cluster_of(Version::V3_10);
    let client = cluster.connect().await.unwrap();
    let paths = create_nodes(&client, 1, 1_000_000).await;

    // 64 MiB are 67.1 MB.
    assert_names_the_limits(&read_repeatedly(&client, &paths[0], 68).await.unwrap_err());

    assert_eq!(read_repeatedly(&client, &paths[0], 67).await.unwrap().len(), 67);
    assert_eq!(client.metrics().links_lost, 0);
}

/// After a refused batch, the client would send single reads. So the test counts those.
#[tokio::test(start_paused = true)]
async fn batched_reads_caches_and_walks_stay_below_the_limit_with_any_settings() {
    const NODES: usize = 3_000;
    let cluster = cluster_of(Version::V3_10);
    let mut limits = Limits::default();
    limits.bundled_reads = usize::MAX;
    limits.min_in_flight_requests = usize::MAX;
    let client = cluster.connect_with(Builder::new("cluster").unwrap().limits(limits)).await.unwrap();
    let client = client.with_small_nodes(4);
    let paths = create_nodes(&client, NODES, 4).await;
    let count = |op| cluster.requests().get(&op).copied().unwrap_or_default();

    assert!(read_concurrently(&client, &paths).await.iter().all(Result::is_ok));
    let cache = TreeCache::new(&client, "/t").unwrap();
    assert_eq!(cache.synced().await.unwrap().len(), 1 + NODES);
    let mut walk = TreeWalk::new(&client, "/t").unwrap();
    let mut walked = 0;
    while let Some(next) = walk.next().await {
        walked += usize::from(next.unwrap().node.is_ok());
    }

    assert_eq!(walked, 1 + NODES);
    assert!(count(OpCode::GetData) < 20, "{:?}", cluster.requests());
}
