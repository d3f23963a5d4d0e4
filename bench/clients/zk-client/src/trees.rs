//! The workloads on many nodes: batched reads, filling a cache, and bulk writes.

use std::time::Instant;

use bench_harness::{Args, Measurement, SMALL_DATA, TREE, WINDOW, pipeline, print_metric, tree_paths};
use zk_proto::{
    client::{Client, ResponseFuture},
    recipes::{BulkWrites, TreeCache, TreeWalk},
    request::Op,
};

/// The node size declared to `with_small_nodes`, which lets the client batch reads.
const MAX_NODE_BYTES: usize = 4096;

/// Measures reads of different nodes, single and batched ("bundled" in the metric names).
pub(crate) async fn bundles(client: &Client, args: &Args) {
    let paths: Vec<String> = tree_paths(args.operations).collect();
    let first_half = &paths[..paths.len() / 2];
    let batching = client.with_small_nodes(MAX_NODE_BYTES);
    // Warms up the server's JIT compiler.
    read_each(&batching, &paths).await;

    // Both results are rates, so the slower single reads can use fewer nodes.
    let single = read_each(client, first_half).await;
    let batched = read_each(&batching, &paths).await;
    print_metric("single_per_s", single);
    print_metric("bundled_per_s", batched);
    print_metric("bundled_ratio", batched / single);
}

/// Measures reading a whole tree. The command line's `flavour` selects how:
///
/// * by default, a `TreeCache` reads the tree;
/// * with `small-nodes`, the cache's reads are batched;
/// * with `walk`, a `TreeWalk` makes batched reads and keeps nothing.
pub(crate) async fn cache(client: &Client, args: &Args) {
    let batching = client.with_small_nodes(MAX_NODE_BYTES);
    match args.flavour.as_str() {
        "walk" => walk(&batching).await,
        "small-nodes" => fill(&batching).await,
        _ => fill(client).await,
    }
}

/// Fills a `TreeCache`. Prints the cost, and how many nodes have the expected data.
async fn fill(client: &Client) {
    let measurement = Measurement::begin();
    let cache = TreeCache::new(client, TREE).expect("the path is valid");
    let view = cache.synced().await.expect("the server is reachable");
    let nodes = view.iter().map(|(_, node)| node.expect("the ACL allows reading"));
    measurement.print_tree(|| nodes.filter(|node| node.data == SMALL_DATA[..]).count());
}

async fn walk(client: &Client) {
    let measurement = Measurement::begin();
    let mut walk = TreeWalk::new(client, TREE).expect("the path is valid");
    let mut count = 0;
    while let Some(walked) = walk.next().await {
        let node = walked.expect("the server is reachable").node.expect("the ACL allows reading");
        count += usize::from(node.data.is_some_and(|data| data == SMALL_DATA[..]));
    }
    measurement.print_tree(|| count);
}

/// Measures creating and deleting nodes, in bulk and one by one.
pub(crate) async fn bulk(client: &Client, args: &Args) {
    client.create("/bulk", b"").await.expect("the node is new");
    let paths: Vec<String> = (0..args.operations).map(|number| format!("/bulk/{number}")).collect();
    // The first pass only warms up. No table shows the metric `warm_up`.
    for (create_metric, delete_metric) in [("warm_up", "warm_up"), ("create_ms", "delete_ms")] {
        let began = Instant::now();
        write_in_bulk(client, paths.iter().map(|path| Op::create(path.as_str(), &SMALL_DATA)).collect()).await;
        print_metric(create_metric, began.elapsed().as_secs_f64() * 1e3);
        let began = Instant::now();
        write_in_bulk(client, paths.iter().map(|path| Op::delete(path.as_str(), None)).collect()).await;
        print_metric(delete_metric, began.elapsed().as_secs_f64() * 1e3);
    }

    let seconds = write_each(&paths, |path| client.create(path, &SMALL_DATA).send()).await;
    print_metric("create_each_ms", seconds * 1e3);
    let seconds = write_each(&paths, |path| client.delete(path).send()).await;
    print_metric("delete_each_ms", seconds * 1e3);
    client.delete("/bulk").await.expect("the node has no children");
}

pub(crate) async fn write_in_bulk(client: &Client, ops: Vec<Op<'static>>) {
    let mut writes = BulkWrites::new(client, ops);
    while let Some(written) = writes.next().await {
        written.result.expect("the request succeeds");
    }
}

/// Reads each path, [`WINDOW`] of them in flight. Returns the reads per second.
async fn read_each(client: &Client, paths: &[String]) -> f64 {
    let began = Instant::now();
    pipeline(
        paths,
        WINDOW,
        |path| client.get_data(path).send(),
        |_, read| {
            assert_eq!(read.expect("the node exists").0, SMALL_DATA[..]);
        },
    )
    .await;
    paths.len() as f64 / began.elapsed().as_secs_f64()
}

/// Sends a write for each path, [`WINDOW`] of them in flight. Returns the seconds that it took.
async fn write_each<T>(paths: &[String], send: impl Fn(&str) -> ResponseFuture<T> + Sync) -> f64 {
    let began = Instant::now();
    pipeline(paths, WINDOW, |path| send(path), |_, written| _ = written.expect("the request succeeds")).await;
    began.elapsed().as_secs_f64()
}
