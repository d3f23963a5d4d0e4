//! Batched reads give the same results as single reads, with far fewer requests.
//!
//! `with_small_nodes(100)` tells a client to assume that no node has more than 100 bytes. It then
//! combines concurrent reads into `multiRead` requests, each with at most 128 reads or 1 MiB of
//! assumed data. Several tests break the assumption on purpose.
//!
//! The client's I/O runs on the test's thread, so the numbers of requests do not depend on timing.

use bytes::Bytes;
use zk_proto::{
    Client, Error, ErrorKind, Limits, Stat,
    client::Builder,
    code::OpCode,
    recipes::{TreeCache, TreeWalk},
};
use zk_testing::{TestServer, tokio::Cluster};

use crate::support::cluster::read_concurrently;

/// The reply to a read of 5 MB: the data, its length (4), the header (16) and the `Stat` (68).
const HUGE_REPLY_BYTES: usize = 5_000_088;

fn cluster_with_large_buffers() -> Cluster {
    Cluster::from_builder(TestServer::builder().jute_max_buffer(8 << 20)).unwrap()
}

/// Returns a client that accepts `bytes` per reply, batches reads, and has already sent its first
/// batch. The first batch probes whether the server supports `multiRead`, and holds back later
/// requests until it is answered. That would keep a test from pipelining.
async fn client_with_reply_limit(server: &Cluster, bytes: usize) -> Client {
    let mut limits = Limits::default();
    limits.receive_frame_bytes = bytes;
    let client = server.connect_with(Builder::new("cluster").unwrap().limits(limits)).await.unwrap();
    let client = client.with_small_nodes(100);
    read_concurrently(&client, &["/".to_owned(), "/zookeeper".to_owned()]).await;
    client
}

/// Creates a node of each size below `/t`, with a client that may write large ones.
async fn create_with_sizes(server: &Cluster, sizes: &[usize]) -> Vec<String> {
    let mut limits = Limits::default();
    limits.send_frame_bytes = usize::MAX;
    let client = server.connect_with(Builder::new("cluster").unwrap().limits(limits)).await.unwrap();
    client.create("/t", b"").await.unwrap();
    let paths: Vec<_> = (0..sizes.len()).map(|node| format!("/t/{node:04}")).collect();
    let data = Bytes::from(vec![7; sizes.iter().copied().max().unwrap()]);
    let creates = paths.iter().zip(sizes).map(|(path, size)| client.create(path, data.slice(..size)).send());
    for create in creates.collect::<Vec<_>>() {
        create.await.unwrap();
    }
    paths
}

fn sizes(results: &[Result<(Bytes, Stat), Error>]) -> Vec<Result<usize, Error>> {
    results.iter().map(|result| result.clone().map(|(data, _)| data.len())).collect()
}

#[tokio::test(start_paused = true)]
async fn a_reply_contains_a_large_node_only_once_however_often_it_is_read() {
    let server = Cluster::new();
    let paths = create_with_sizes(&server, &[700_000]).await;
    let client = server.connect().await.unwrap().with_small_nodes(100);

    let results = read_concurrently(&client, &vec![paths[0].clone(); 100]).await;

    assert_eq!(sizes(&results), vec![Ok(700_000); 100]);
    // Identical reads in a batch share one result, so the largest reply has 700 kB, not 70 MB.
    assert!(server.peaks().reply_bytes < 701_000);
    assert_eq!(client.metrics().links_lost, 0);
}

#[tokio::test(start_paused = true)]
async fn a_leaf_costs_one_read_and_reads_are_batched_only_on_request() {
    /// The number of requests of each kind.
    #[derive(Clone, Copy, Debug, Default)]
    struct Reads {
        get_data: u64,
        get_children: u64,
        get_children2: u64,
        multi_read: u64,
    }
    #[derive(Debug)]
    enum Reader {
        Walk,
        PathsOnlyWalk,
        StatsOnlyWalk,
        Cache,
    }
    struct Case<'a> {
        reader: Reader,
        client: &'a Client,
        expected: Reads,
    }
    // The root, 10 parents, and 30 leaves below each: 311 nodes, of which 11 have children.
    const TREE_NODES: usize = 1 + 10 + 10 * 30;
    let server = Cluster::new();
    let parents = create_with_sizes(&server, &[4; 10]).await;
    let plain = server.connect().await.unwrap();
    for child in parents.iter().flat_map(|parent| (0..30).map(move |name| format!("{parent}/{name}"))) {
        plain.create(&child, b"data").await.unwrap();
    }
    let count = |op| server.requests().get(&op).copied().unwrap_or_default();
    let reads = || [OpCode::GetData, OpCode::GetChildren, OpCode::GetChildren2, OpCode::MultiRead].map(count);

    let small = plain.with_small_nodes(4);
    // Paths-only and stats-only walks need each node's `Stat`, but not its data. In a `multiRead`,
    // only `getData` returns a `Stat`, so batching makes them download the data too. That pays off
    // only for nodes of up to 4 KiB. With the 5,000 bytes assumed here, they do not batch.
    let larger = plain.with_small_nodes(5_000);
    // The root's data and child list are read singly. The rest takes five batches: one for the
    // parents' data, one for their child lists, and three for the 300 leaves.
    let batched = Reads { get_data: 1, get_children: 1, get_children2: 0, multi_read: 5 };
    // The `Stat` that comes with the data shows which nodes have children. Only those are listed.
    let unbatched = Reads { get_data: 311, get_children: 11, ..Reads::default() };
    // `getChildren2` returns both the children and the `Stat`.
    let child_lists_only = Reads { get_children2: 311, ..Reads::default() };
    let cases = [
        Case { reader: Reader::Walk, client: &plain, expected: unbatched },
        Case { reader: Reader::Cache, client: &plain, expected: unbatched },
        Case { reader: Reader::PathsOnlyWalk, client: &plain, expected: child_lists_only },
        Case { reader: Reader::StatsOnlyWalk, client: &larger, expected: child_lists_only },
        Case { reader: Reader::Walk, client: &small, expected: batched },
        Case { reader: Reader::Cache, client: &small, expected: batched },
        Case { reader: Reader::PathsOnlyWalk, client: &small, expected: batched },
        Case { reader: Reader::StatsOnlyWalk, client: &small, expected: batched },
    ];
    for Case { reader, client, expected } in cases {
        let before = reads();
        let walk = TreeWalk::new(client, "/t").unwrap();
        let nodes = match reader {
            Reader::Walk => count_nodes(walk).await,
            Reader::PathsOnlyWalk => count_nodes(walk.paths_only()).await,
            Reader::StatsOnlyWalk => count_nodes(walk.stats_only()).await,
            Reader::Cache => TreeCache::new(client, "/t").unwrap().synced().await.unwrap().len(),
        };
        let requests: Vec<_> = reads().iter().zip(before).map(|(after, before)| after - before).collect();
        assert_eq!(nodes, TREE_NODES, "{reader:?}");
        let Reads { get_data, get_children, get_children2, multi_read } = expected;
        assert_eq!(requests, [get_data, get_children, get_children2, multi_read], "{reader:?}: {expected:?}");
    }
}

async fn count_nodes<N>(mut walk: TreeWalk<N>) -> usize {
    let mut nodes = 0;
    while let Some(walked) = walk.next().await {
        nodes += usize::from(walked.unwrap().node.is_ok());
    }
    nodes
}

/// `with_small_nodes` says nothing about child lists. Batching long ones could cause a huge reply.
#[tokio::test(start_paused = true)]
async fn long_child_lists_are_not_batched() {
    // Lists of up to 64 children are batched.
    const NAMES: usize = 65;
    let server = Cluster::new();
    let parents = create_with_sizes(&server, &[0; 3]).await;
    let client = server.connect().await.unwrap().with_small_nodes(0);
    // Each name is padded to 1,000 bytes.
    let children = parents.iter().flat_map(|parent| (0..NAMES).map(move |name| format!("{parent}/{name:01000}")));
    for create in children.map(|child| client.create(&child, b"").send()).collect::<Vec<_>>() {
        create.await.unwrap();
    }

    count_nodes(TreeWalk::new(&client, "/t").unwrap()).await;
    count_nodes(TreeWalk::new(&client, "/t").unwrap().paths_only()).await;
    let cached = TreeCache::new(&client, "/t").unwrap().synced().await.unwrap().len();

    // `/t`, the three parents, and their children.
    assert_eq!(cached, 1 + 3 + 3 * NAMES);
    // The largest reply contains one child list, not several.
    assert!((1000 * NAMES..1010 * NAMES).contains(&server.peaks().reply_bytes), "{:?}", server.peaks());
}

#[tokio::test(start_paused = true)]
async fn long_child_names_do_not_count_as_oversized_data() {
    let server = Cluster::new();
    let paths = create_with_sizes(&server, &[0; 2]).await;
    let client = server.connect().await.unwrap().with_small_nodes(0);
    // The child's name has 20,000 bytes, more than the 16 KiB assumed for a batched child list.
    client.create(&format!("{}/{:020000}", paths[0], 1), b"").await.unwrap();
    count_nodes(TreeWalk::new(&client, "/t").unwrap()).await;
    let before = server.requests()[&OpCode::MultiRead];

    read_concurrently(&client, &paths).await;

    // A client stops batching `getData` when it finds more data than assumed. Here only a child
    // list was too large, so the two reads must still share a batch.
    assert_eq!(server.requests()[&OpCode::MultiRead] - before, 1);
    assert_eq!(client.metrics().oversized_node_bytes, 0);
}

/// Pipelines reads of large nodes, followed by deletes of those nodes. The client must not discard
/// the large batch reply and resend the reads, because they would then follow the deletes and find
/// no nodes. Instead, it accepts up to `n * LIMIT` bytes for a batch of `n` reads, and fails only a
/// read whose own result exceeds `LIMIT`.
#[tokio::test(start_paused = true)]
async fn reads_come_before_later_deletes_whatever_the_size_of_their_replies() {
    const LIMIT: usize = 4 << 20;
    let too_large = Err(ErrorKind::ReplyTooLarge { bytes: HUGE_REPLY_BYTES, limit: LIMIT }.into());
    // Node sizes, and the expected results of reading them. The last two rows need a server whose
    // `jute.maxbuffer` is raised above the default of 1 MB.
    let table = [
        (vec![500_000; 10], vec![Ok(500_000); 10]),
        (vec![3_000_000; 2], vec![Ok(3_000_000); 2]),
        (vec![1, 5_000_000, 2], vec![Ok(1), too_large, Ok(2)]),
    ];
    for (nodes, expected) in table {
        let server = cluster_with_large_buffers();
        let paths = create_with_sizes(&server, &nodes).await;
        let client = client_with_reply_limit(&server, LIMIT).await;

        let reads: Vec<_> = paths.iter().map(|path| client.get_data(path).send()).collect();
        let deletes: Vec<_> = paths.iter().map(|path| client.delete(path).send()).collect();

        let mut results = Vec::new();
        for (read, delete) in reads.into_iter().zip(deletes) {
            results.push(read.await);
            delete.await.unwrap();
        }
        assert_eq!(sizes(&results), expected, "{nodes:?}");
        assert_eq!(client.metrics().links_lost, 0);
    }
}

/// A batch of two reads has a reply limit of twice `LIMIT`, which this reply exceeds. No later
/// request is in flight, so the client can resend the reads singly without reordering anything.
#[tokio::test(start_paused = true)]
async fn a_node_above_the_batch_reply_limit_fails_alone_if_nothing_follows() {
    const LIMIT: usize = 2 << 20;
    let server = cluster_with_large_buffers();
    let paths = create_with_sizes(&server, &[1, 5_000_000]).await;
    let client = client_with_reply_limit(&server, LIMIT).await;

    let results = read_concurrently(&client, &paths).await;

    assert_eq!(
        sizes(&results),
        [Ok(1), Err(ErrorKind::ReplyTooLarge { bytes: HUGE_REPLY_BYTES, limit: LIMIT }.into())]
    );
}
