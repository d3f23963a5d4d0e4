//! Many nodes: filling caches, and bulk writes.

use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use bench_harness::{Measure, Order, SMALL_DATA, TREE, print_metric, tree_paths};
use zk_proto::{
    client::{Client, ResponseFuture},
    recipes::{BulkWrites, TreeCache, TreeWalk},
    request::Op,
};

use crate::Runtime;

/// The size that the nodes of the tree are promised to have at most.
pub(crate) const PROMISE: usize = 4096;
/// The number of single writes in flight.
const SINGLES: usize = 1000;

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

    let began = Instant::now();
    let mut pending = VecDeque::new();
    for path in &paths {
        if pending.len() == SINGLES {
            next(&mut pending).await;
        }
        pending.push_back(client.create(path, &SMALL_DATA).send());
    }
    while !pending.is_empty() {
        next(&mut pending).await;
    }
    print_metric("create_each_ms", began.elapsed().as_secs_f64() * 1e3);

    let began = Instant::now();
    let mut pending = VecDeque::new();
    for path in &paths {
        if pending.len() == SINGLES {
            next(&mut pending).await;
        }
        pending.push_back(client.delete(path).send());
    }
    while !pending.is_empty() {
        next(&mut pending).await;
    }
    print_metric("delete_each_ms", began.elapsed().as_secs_f64() * 1e3);
    client.delete("/bulk").await.expect("it is empty");
}

/// Fills a cache for each session, and waits until the runner has restarted the server. The runner
/// measures.
pub(crate) async fn reconnect<R: Runtime>(clients: &[Client], order: &Order) {
    let nodes = tree_paths(order.operations).count();
    let caches: Vec<_> = clients.iter().map(|client| TreeCache::new(client, TREE).expect("a good path")).collect();
    for cache in &caches {
        assert_eq!(cache.synced().await.expect("the server is there").len(), nodes);
    }
    print_metric("filled", caches.len());
    // The runner closes the input when the server has nothing more to do.
    let is_over = Arc::new(AtomicBool::new(false));
    let ending = is_over.clone();
    thread::spawn(move || {
        _ = io::stdin().read_line(&mut String::new());
        ending.store(true, Ordering::Relaxed);
    });
    while !is_over.load(Ordering::Relaxed) {
        R::sleep(Duration::from_millis(50)).await;
    }
    let views = caches.iter().map(TreeCache::snapshot);
    print_metric("caches", views.filter(|view| !view.is_stale() && view.len() == nodes).count());
}

pub(crate) async fn write(client: &Client, ops: Vec<Op<'static>>) {
    let mut writes = BulkWrites::new(client, ops);
    while let Some(written) = writes.next().await {
        written.result.expect("it succeeds");
    }
}

pub(crate) async fn next<T>(pending: &mut VecDeque<ResponseFuture<T>>) {
    pending.pop_front().expect("some are in flight").await.expect("it succeeds");
}
