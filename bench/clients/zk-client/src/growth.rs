//! The time of a recipe's operation among many entries, compared with its time among few.

use std::time::{Duration, Instant};

use bench_harness::{Order, SMALL_DATA, print_metric};
use zk_proto::{
    client::Client,
    recipes::{
        ChildrenCache, Group, Queue, QueueLayout, Settled, SharedMap, Taken, TreeCache, Utf8, WorkQueue,
        delete_recursive, ensure_path,
    },
    request::Op,
};

use crate::{Runtime, trees::write};

const ROOT: &str = "/growth";
/// The number of entries that is compared with the order's.
const FEW: usize = 500;
/// The number of measured operations at each size.
const OPERATIONS: usize = 200;

/// Measures taking from queues, and the time from a write until a view shows it.
///
/// [`run`](crate::run) leaves this workload out, because its future is not `Send`.
pub async fn run<R: Runtime>(order: Order) {
    let client = &R::connect(&order.server, Duration::from_secs(30)).await;
    let sizes = Sizes { client, many: order.operations.max(FEW) };
    sizes.compare("queue", |number| format!("qn-{number:010}"), |path| queue(client, path)).await;
    let work = |number| format!("entries/e-100000000-{number:036}-{number:010}");
    sizes.compare("work_queue", work, |path| work_queue(client, path)).await;
    let child = |number| format!("n{number}");
    sizes.compare("tree_cache", child, |path| tree_cache(client, path)).await;
    sizes.compare("children_cache", child, |path| children_cache(client, path)).await;
    sizes.compare("map", child, |path| map(client, path)).await;
    sizes.compare("group", child, |path| group(client, path)).await;
}

struct Sizes<'a> {
    client: &'a Client,
    many: usize,
}

impl Sizes<'_> {
    /// Runs an operation at both sizes in turns, and prints the medians and their ratio. The
    /// operation gets a different text each time.
    async fn compare<O: AsyncFn(&str)>(&self, name: &str, entry: fn(usize) -> String, open: impl AsyncFn(String) -> O) {
        let few = open(self.fill("few", FEW, entry).await).await;
        let many = open(self.fill("many", self.many, entry).await).await;
        let mut series = [(few, Vec::new()), (many, Vec::new())];
        for turn in 0..OPERATIONS {
            let text = turn.to_string();
            for (operation, times) in &mut series {
                let began = Instant::now();
                operation(&text).await;
                times.push(began.elapsed());
            }
        }
        // A queue lists its entries at the first take.
        print_metric(&format!("{name}_first_ms"), series[1].1[0].as_secs_f64() * 1e3);
        let [few, many] = series.map(|(_, times)| median_us(times));
        print_metric(&format!("{name}_few_us"), few);
        print_metric(&format!("{name}_many_us"), many);
        print_metric(name, many / few);
        delete_recursive(self.client, ROOT).await.expect("it succeeds");
    }

    /// Creates a node with entries below it, and returns its path.
    async fn fill(&self, name: &str, entries: usize, entry: fn(usize) -> String) -> String {
        let path = |number| format!("{ROOT}/{name}/{}", entry(number));
        let first = path(0);
        let (parent, _) = first.rsplit_once('/').expect("it is below the root");
        ensure_path(self.client, parent, None).await.expect("it succeeds");
        write(self.client, (0..entries).map(|number| Op::create(path(number), &SMALL_DATA)).collect()).await;
        format!("{ROOT}/{name}")
    }
}

fn median_us(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64() * 1e6
}

async fn queue(client: &Client, path: String) -> impl AsyncFn(&str) {
    let queue = Queue::new(client, &path).expect("a good path").layout(QueueLayout::Simple);
    async move |_: &str| assert!(matches!(queue.take().await, Ok(Taken::Item(_))))
}

async fn work_queue(client: &Client, path: String) -> impl AsyncFn(&str) {
    let queue = WorkQueue::new(client, &path).expect("a good path");
    async move |_: &str| assert_eq!(queue.take().await.expect("there is work").ack().await, Ok(Settled::Done))
}

async fn tree_cache(client: &Client, path: String) -> impl AsyncFn(&str) {
    let cache = TreeCache::new(client, &path).expect("a good path");
    cache.synced().await.expect("the server is there");
    let changed = format!("{path}/n77");
    async move |data: &str| {
        let mut view = cache.snapshot();
        client.set_data(&changed, data.as_bytes()).await.expect("it is there");
        while view.get(&changed).expect("it is there").data != data {
            view = cache.changed(&view).await.expect("the server is there");
        }
    }
}

async fn children_cache(client: &Client, path: String) -> impl AsyncFn(&str) {
    let cache = ChildrenCache::new(client, &path).expect("a good path");
    cache.synced().await.expect("the server is there");
    async move |name: &str| {
        let mut view = cache.snapshot();
        client.create(&format!("{path}/{name}"), &SMALL_DATA).await.expect("it is new");
        while view.get(name).is_none() {
            view = cache.changed(&view).await.expect("the server is there");
        }
    }
}

async fn map(client: &Client, path: String) -> impl AsyncFn(&str) {
    let map = SharedMap::new(client, &path, Utf8).expect("a good path");
    map.ready().await.expect("the server is there");
    async move |value: &str| {
        let mut view = map.current();
        client.set_data(&format!("{path}/n77"), value.as_bytes()).await.expect("it is there");
        while view.get("n77").is_none_or(|seen| seen != value) {
            view = map.changed(&view).await.expect("the server is there");
        }
    }
}

async fn group(client: &Client, path: String) -> impl AsyncFn(&str) {
    let members = Group::new(client, &path).expect("a good path").members().expect("the client runs");
    members.synced().await.expect("the server is there");
    async move |id: &str| {
        let mut view = members.snapshot();
        client.create(&format!("{path}/{id}"), &SMALL_DATA).await.expect("it is new");
        while view.by_id(id).next().is_none() {
            view = members.changed(&view).await.expect("the server is there");
        }
    }
}
