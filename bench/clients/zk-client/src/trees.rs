//! Many nodes: reads that share requests, filling caches, and bulk writes.

use std::time::Instant;

use bench_harness::{Measure, Order, SMALL_DATA, TREE, WINDOW, pipeline, print_metric, tree_paths};
use zk_proto::{
    client::{Client, ResponseFuture},
    recipes::{BulkWrites, TreeCache, TreeWalk},
    request::Op,
};

/// The size that the nodes of the tree are promised to have at most.
const PROMISE: usize = 4096;

/// Measures reads of different nodes, without and with the promise of small nodes.
pub(crate) async fn bundles(client: &Client, order: &Order) {
    let paths: Vec<String> = tree_paths(order.operations).collect();
    let some = &paths[..paths.len() / 2];
    let small = client.with_small_nodes(PROMISE);
    // Warms up the server, which compiles its code while it runs.
    read_each(&small, &paths).await;

    let single = read_each(client, some).await;
    let bundled = read_each(&small, &paths).await;
    print_metric("single_per_s", single);
    print_metric("bundled_per_s", bundled);
    print_metric("bundled_ratio", bundled / single);
}

/// Measures reading a whole tree: by a cache, or by the flavour `small-nodes` with the promise, or
/// by the flavour `walk` with the promise and without a cache.
pub(crate) async fn cache(client: &Client, order: &Order) {
    let small = client.with_small_nodes(PROMISE);
    match order.flavour.as_str() {
        "walk" => walk(&small).await,
        "small-nodes" => fill(&small).await,
        _ => fill(client).await,
    }
}

async fn fill(client: &Client) {
    let measure = Measure::begin();
    let cache = TreeCache::new(client, TREE).expect("a good path");
    let view = cache.synced().await.expect("the server is there");
    measure.print_tree(|| view.iter().filter(|(_, node)| node.data == SMALL_DATA[..]).count());
}

async fn walk(client: &Client) {
    let measure = Measure::begin();
    let mut walk = TreeWalk::new(client, TREE).expect("a good path");
    let mut count = 0;
    while let Some(walked) = walk.next().await {
        let node = walked.expect("the server is there").node.expect("anybody may read it");
        count += usize::from(node.data.is_some_and(|data| data == SMALL_DATA[..]));
    }
    measure.print_tree(|| count);
}

/// Measures creating and deleting nodes, in bulk and one by one.
pub(crate) async fn bulk(client: &Client, order: &Order) {
    client.create("/bulk", b"").await.expect("it is not there");
    let paths: Vec<String> = (0..order.operations).map(|number| format!("/bulk/{number}")).collect();
    for (create, delete) in [("warm_up", "warm_up"), ("create_ms", "delete_ms")] {
        let began = Instant::now();
        write(client, paths.iter().map(|path| Op::create(path.as_str(), &SMALL_DATA)).collect()).await;
        print_metric(create, began.elapsed().as_secs_f64() * 1e3);
        let began = Instant::now();
        write(client, paths.iter().map(|path| Op::delete(path.as_str(), None)).collect()).await;
        print_metric(delete, began.elapsed().as_secs_f64() * 1e3);
    }

    let seconds = each(&paths, |path| client.create(path, &SMALL_DATA).send()).await;
    print_metric("create_each_ms", seconds * 1e3);
    let seconds = each(&paths, |path| client.delete(path).send()).await;
    print_metric("delete_each_ms", seconds * 1e3);
    client.delete("/bulk").await.expect("it is empty");
}

pub(crate) async fn write(client: &Client, ops: Vec<Op<'static>>) {
    let mut writes = BulkWrites::new(client, ops);
    while let Some(written) = writes.next().await {
        written.result.expect("it succeeds");
    }
}

/// Reads each path, [`WINDOW`] of them in flight. Returns the reads a second.
async fn read_each(client: &Client, paths: &[String]) -> f64 {
    let began = Instant::now();
    pipeline(
        paths,
        WINDOW,
        |path| client.get_data(path).send(),
        |_, read| {
            assert_eq!(read.expect("it is there").0, SMALL_DATA[..]);
        },
    )
    .await;
    paths.len() as f64 / began.elapsed().as_secs_f64()
}

/// Sends a write for each path, [`WINDOW`] of them in flight. Returns the seconds that it took.
async fn each<T>(paths: &[String], send: impl Fn(&str) -> ResponseFuture<T> + Sync) -> f64 {
    let began = Instant::now();
    pipeline(paths, WINDOW, |path| send(path), |_, written| _ = written.expect("it succeeds")).await;
    began.elapsed().as_secs_f64()
}
