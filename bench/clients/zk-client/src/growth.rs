//! The workload `growth`: checks that a recipe's operation is no slower among many entries than
//! among few.

use std::time::{Duration, Instant};

use bench_harness::{Args, SMALL_DATA, print_metric};
use zk_proto::{
    client::Client,
    recipes::{
        ChildrenCache, Group, Queue, QueueLayout, Settled, SharedMap, Taken, TreeCache, Utf8, WorkQueue,
        delete_recursive, ensure_path,
    },
    request::Op,
};

use crate::{Runtime, trees::write_in_bulk};

const ROOT: &str = "/growth";
/// The smaller number of entries. This workload takes the larger one from `Args::operations`.
const FEW: usize = 500;
/// The number of measured operations at each size.
const OPERATIONS: usize = 200;
/// An arbitrary entry that exists at both sizes.
const CHANGED_ENTRY: &str = "n77";

/// Measures each recipe. For a queue, the operation takes an item. For a cache, map or group, it
/// writes a node and waits until the recipe's local view shows the write.
///
/// [`crate::run`], which runs the other workloads, leaves this one out because its future is not
/// `Send`.
pub async fn run<R: Runtime>(args: Args) {
    let client = &R::connect(&args.server, Duration::from_secs(30)).await;
    let comparison = Comparison { client, many: args.operations.max(FEW) };
    // Entries are created in bulk, so their names must imitate those that each queue's `put` makes.
    comparison.run("queue", |number| format!("qn-{number:010}"), |path| queue(client, path)).await;
    // The fields are the encoded priority 0, a stand-in for a UUID, and the sequence number.
    let work = |number| format!("entries/e-100000000-{number:036}-{number:010}");
    comparison.run("work_queue", work, |path| work_queue(client, path)).await;
    let child = |number| format!("n{number}");
    comparison.run("tree_cache", child, |path| tree_cache(client, path)).await;
    comparison.run("children_cache", child, |path| children_cache(client, path)).await;
    comparison.run("map", child, |path| map(client, path)).await;
    comparison.run("group", child, |path| group(client, path)).await;
}

/// Compares a recipe that has `FEW` entries with one that has `many`.
struct Comparison<'a> {
    client: &'a Client,
    many: usize,
}

impl Comparison<'_> {
    /// Runs an operation alternately at both sizes, and prints the medians and their ratio.
    ///
    /// `entry` names the nodes to create. `open` starts the recipe at a path, and returns the
    /// operation to time. Each call of the operation gets a unique string, to use as node data or
    /// as a node name.
    async fn run<O: AsyncFn(&str)>(&self, name: &str, entry: fn(usize) -> String, open: impl AsyncFn(String) -> O) {
        let few_path = self.fill("few", FEW, entry).await;
        let among_few = open(few_path).await;
        let many_path = self.fill("many", self.many, entry).await;
        let among_many = open(many_path).await;

        let mut few_times = Vec::new();
        let mut many_times = Vec::new();
        for iteration in 0..OPERATIONS {
            let unique = iteration.to_string();
            few_times.push(time(among_few(&unique)).await);
            many_times.push(time(among_many(&unique)).await);
        }
        // The first operation has its own metric, because a queue lists all its entries then.
        print_metric(&format!("{name}_first_ms"), many_times[0].as_secs_f64() * 1e3);
        // Stops the recipes before their nodes are deleted.
        drop(among_few);
        drop(among_many);

        let few_us = median_us(few_times);
        let many_us = median_us(many_times);
        print_metric(&format!("{name}_few_us"), few_us);
        print_metric(&format!("{name}_many_us"), many_us);
        print_metric(name, many_us / few_us);
        delete_recursive(self.client, ROOT).await.expect("the request succeeds");
    }

    /// Creates a node with entries below it, and returns its path.
    async fn fill(&self, name: &str, entries: usize, entry: fn(usize) -> String) -> String {
        let path = |number| format!("{ROOT}/{name}/{}", entry(number));
        let first = path(0);
        let (parent, _) = first.rsplit_once('/').expect("it is below the root");
        ensure_path(self.client, parent, None).await.expect("the request succeeds");
        write_in_bulk(self.client, (0..entries).map(|number| Op::create(path(number), &SMALL_DATA)).collect()).await;
        format!("{ROOT}/{name}")
    }
}

async fn time(operation: impl Future<Output = ()>) -> Duration {
    let began = Instant::now();
    operation.await;
    began.elapsed()
}

fn median_us(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64() * 1e6
}

async fn queue(client: &Client, path: String) -> impl AsyncFn(&str) {
    let queue = Queue::new(client, &path).expect("the path is valid").layout(QueueLayout::Simple);
    async move |_: &str| assert!(matches!(queue.take().await, Ok(Taken::Item(_))))
}

async fn work_queue(client: &Client, path: String) -> impl AsyncFn(&str) {
    let queue = WorkQueue::new(client, &path).expect("the path is valid");
    async move |_: &str| assert_eq!(queue.take().await.expect("there is work").ack().await, Ok(Settled::Done))
}

async fn tree_cache(client: &Client, path: String) -> impl AsyncFn(&str) {
    let cache = TreeCache::new(client, &path).expect("the path is valid");
    cache.synced().await.expect("the server is reachable");
    let changed = format!("{path}/{CHANGED_ENTRY}");
    async move |data: &str| {
        let mut view = cache.snapshot();
        client.set_data(&changed, data.as_bytes()).await.expect("the node exists");
        while view.get(&changed).expect("the node exists").data != data {
            view = cache.changed(&view).await.expect("the server is reachable");
        }
    }
}

async fn children_cache(client: &Client, path: String) -> impl AsyncFn(&str) {
    let cache = ChildrenCache::new(client, &path).expect("the path is valid");
    cache.synced().await.expect("the server is reachable");
    async move |name: &str| {
        let mut view = cache.snapshot();
        client.create(&format!("{path}/{name}"), &SMALL_DATA).await.expect("the node is new");
        while view.get(name).is_none() {
            view = cache.changed(&view).await.expect("the server is reachable");
        }
    }
}

async fn map(client: &Client, path: String) -> impl AsyncFn(&str) {
    let map = SharedMap::new(client, &path, Utf8).expect("the path is valid");
    map.ready().await.expect("the server is reachable");
    async move |value: &str| {
        let mut view = map.current();
        client.set_data(&format!("{path}/{CHANGED_ENTRY}"), value.as_bytes()).await.expect("the node exists");
        while view.get(CHANGED_ENTRY).is_none_or(|seen| seen != value) {
            view = map.changed(&view).await.expect("the server is reachable");
        }
    }
}

async fn group(client: &Client, path: String) -> impl AsyncFn(&str) {
    let members = Group::new(client, &path).expect("the path is valid").members().expect("the client runs");
    members.synced().await.expect("the server is reachable");
    async move |id: &str| {
        let mut view = members.snapshot();
        client.create(&format!("{path}/{id}"), &SMALL_DATA).await.expect("the node is new");
        while view.by_id(id).next().is_none() {
            view = members.changed(&view).await.expect("the server is reachable");
        }
    }
}
