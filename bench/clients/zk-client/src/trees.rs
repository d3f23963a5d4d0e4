//! Many nodes: reads that share requests, filling caches, and bulk writes.

use std::{collections::VecDeque, time::Instant};

use bench_harness::{Measure, Order, SMALL_DATA, TREE, WINDOW, print_metric, tree_paths};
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
    let (some, small) = (&paths[..paths.len() / 2], client.with_small_nodes(PROMISE));
    // Warms up the server, which compiles its code while it runs.
    each(&paths, |path| small.get_data(path).send()).await;

    let single = some.len() as f64 / each(some, |path| client.get_data(path).send()).await;
    let bundled = paths.len() as f64 / each(&paths, |path| small.get_data(path).send()).await;
    print_metric("single_per_s", single);
    print_metric("bundled_per_s", bundled);
    print_metric("bundled_ratio", bundled / single);
}

/// Measures reading a whole tree: by a cache and a walk with the promise of small nodes, and by a
/// cache without it.
pub(crate) async fn cache(client: &Client, order: &Order) {
    let (nodes, small) = (tree_paths(order.operations).count(), client.with_small_nodes(PROMISE));
    // Warms up the server, which compiles its code while it runs.
    walk(&small, nodes).await;

    let measure = Measure::begin();
    let cache = fill(&small, nodes).await;
    let (cpu, wall) = measure.end();
    print_metric("cache_ms", wall.as_secs_f64() * 1e3);
    print_metric("cache_cpu_us_per_node", cpu.as_secs_f64() * 1e6 / nodes as f64);
    drop(cache);

    let began = Instant::now();
    walk(&small, nodes).await;
    print_metric("walk_ms", began.elapsed().as_secs_f64() * 1e3);

    let began = Instant::now();
    let _cache = fill(client, nodes).await;
    print_metric("default_cache_ms", began.elapsed().as_secs_f64() * 1e3);
}

async fn fill(client: &Client, nodes: usize) -> TreeCache {
    let cache = TreeCache::new(client, TREE).expect("a good path");
    assert_eq!(cache.synced().await.expect("the server is there").len(), nodes);
    cache
}

async fn walk(client: &Client, nodes: usize) {
    let mut walk = TreeWalk::new(client, TREE).expect("a good path");
    let mut count = 0;
    while let Some(walked) = walk.next().await {
        walked.expect("the server is there").node.expect("anybody may read it");
        count += 1;
    }
    assert_eq!(count, nodes);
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

/// Sends a request for each path, [`WINDOW`] of them in flight. Returns the seconds that it took.
async fn each<T>(paths: &[String], send: impl Fn(&str) -> ResponseFuture<T>) -> f64 {
    let began = Instant::now();
    let mut pending: VecDeque<ResponseFuture<T>> = VecDeque::with_capacity(WINDOW);
    for path in paths {
        if pending.len() == WINDOW {
            pending.pop_front().expect("some are in flight").await.expect("it succeeds");
        }
        pending.push_back(send(path));
    }
    for response in pending {
        response.await.expect("it succeeds");
    }
    began.elapsed().as_secs_f64()
}
