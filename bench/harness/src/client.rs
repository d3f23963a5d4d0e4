//! The workloads for clients with asynchronous calls.

use std::{collections::VecDeque, future::Future, time::Duration, time::Instant};

use futures_util::{StreamExt, stream::FuturesUnordered};

use crate::{
    BIG, BIG_BYTES, BIG_DATA, BIG_WINDOW, Latencies, Measure, Order, SMALL, SMALL_DATA, Sampled, TASKS, WINDOW,
    Workload, burst, idle, next_node, watching,
};

/// A client with asynchronous calls. An error ends the program, because only successful calls are
/// measured.
pub trait Client: Clone + Send + Sync + 'static {
    /// Whether a call is sent before it is awaited. If not, a window needs a combinator that polls
    /// all of its calls.
    const EAGER: bool;
    /// The result of a read.
    type Data: AsRef<[u8]> + Send;
    /// A watch that was set.
    type Watcher: Send;

    /// Opens a session.
    fn connect(server: &str, timeout: Duration) -> impl Future<Output = Self> + Send;
    /// Reads a node, for a caller that awaits it at once.
    fn read<'a>(&'a self, path: &'a str) -> impl Future<Output = Self::Data> + Send + 'a;
    /// Reads a node, for a caller that awaits it later.
    fn start_read<'a>(&'a self, path: &'a str) -> impl Future<Output = Self::Data> + Send + 'a;
    /// Writes a node.
    fn start_write<'a>(&'a self, path: &'a str, data: &'static [u8]) -> impl Future<Output = ()> + Send + 'a;
    /// Reads a node, and sets a one-shot watch.
    fn start_watch<'a>(&'a self, path: &'a str) -> impl Future<Output = Self::Watcher> + Send + 'a;
    /// Waits until all watches have fired, and returns their number. May wait for ever.
    fn all_fired(watchers: Vec<Self::Watcher>) -> impl Future<Output = usize> + Send;

    /// Runs a future beside the caller, by default on tokio. Returns a future that waits for its
    /// end.
    fn spawn<T: Send + 'static>(
        work: impl Future<Output = T> + Send + 'static,
    ) -> impl Future<Output = T> + Send + 'static {
        let task = tokio::spawn(work);
        async { task.await.expect("a task does not panic") }
    }

    /// Sleeps, by default on tokio.
    fn sleep(time: Duration) -> impl Future<Output = ()> + Send {
        tokio::time::sleep(time)
    }
}

/// Returns tokio's runtime of the order's flavour: `mt` has two workers, `ct` is the current
/// thread.
pub fn tokio_runtime(order: &Order) -> tokio::runtime::Runtime {
    let mut builder = match order.flavour.as_str() {
        "mt" => tokio::runtime::Builder::new_multi_thread(),
        _ => tokio::runtime::Builder::new_current_thread(),
    };
    builder.worker_threads(2).enable_all().build().expect("the system has a poll")
}

/// Runs the workload that the command line names, in a task of tokio.
pub fn run_on_tokio<C: Client>() {
    let order = Order::from_args();
    tokio_runtime(&order).block_on(async { tokio::spawn(run::<C>(order)).await }).expect("nothing panics");
}

/// Runs a workload, and prints the results.
pub async fn run<C: Client>(order: Order) {
    const TIMEOUT: Duration = Duration::from_secs(30);
    if order.workload == Workload::Idle {
        return idle::run::<C>(&order).await;
    }
    if order.workload == Workload::Burst {
        return burst::run(&C::connect(&order.server, burst::TIMEOUT).await, &order).await;
    }
    let client = C::connect(&order.server, TIMEOUT).await;
    match order.workload {
        Workload::Watches => watching::watches(&client, &order).await,
        Workload::Rewatch => watching::rewatch(&client, &order).await,
        _ => {
            calls(&client, &order, order.warm_up()).await;
            let measure = Measure::begin();
            let latencies = calls(&client, &order, order.operations).await;
            measure.print(&order);
            latencies.print_metric();
        }
    }
}

/// Makes this many calls of a workload. Returns their latencies, if the workload measures them.
async fn calls<C: Client>(client: &C, order: &Order, count: usize) -> Latencies {
    match order.workload {
        Workload::OneByOne => return one_by_one(client, count).await,
        Workload::Crowd => return crowd(client, count).await,
        Workload::Reads | Workload::TlsReads => reads(client, next_node, SMALL_DATA.len(), count, WINDOW).await,
        Workload::Writes => writes(client, SMALL, &SMALL_DATA, count, WINDOW).await,
        Workload::BigReads | Workload::TlsBigReads => reads(client, || BIG, BIG_BYTES, count, BIG_WINDOW).await,
        Workload::BigWrites | Workload::TlsBigWrites => writes(client, BIG, &BIG_DATA, count, BIG_WINDOW).await,
        _ => order.refuse(),
    }
    Latencies::default()
}

async fn one_by_one<C: Client>(client: &C, count: usize) -> Latencies {
    let mut latencies = Latencies::with_capacity(count);
    for _ in 0..count {
        let began = Instant::now();
        assert_eq!(client.read(SMALL).await.as_ref().len(), SMALL_DATA.len());
        latencies.note(began.elapsed());
    }
    latencies
}

async fn crowd<C: Client>(client: &C, count: usize) -> Latencies {
    async fn member<C: Client>(client: C, count: usize) -> Latencies {
        let mut sampled = Sampled::default();
        for _ in 0..count {
            sampled.begin();
            assert_eq!(client.read(next_node()).await.as_ref().len(), SMALL_DATA.len());
            sampled.end();
        }
        sampled.into_latencies()
    }

    let members: Vec<_> = (0..TASKS).map(|_| C::spawn(member(client.clone(), count / TASKS))).collect();
    let mut latencies = Latencies::default();
    for member in members {
        latencies.merge(member.await);
    }
    latencies
}

/// Reads nodes that have `data_bytes` each.
pub(crate) async fn reads<C: Client>(
    client: &C,
    path: impl Fn() -> &'static str,
    data_bytes: usize,
    count: usize,
    window: usize,
) {
    let check = |data: C::Data| assert_eq!(data.as_ref().len(), data_bytes);
    windowed::<C, _, _>(count, window, || client.start_read(path()), check).await;
}

async fn writes<C: Client>(client: &C, path: &str, data: &'static [u8], count: usize, window: usize) {
    windowed::<C, _, _>(count, window, || client.start_write(path, data), drop).await;
}

/// Makes a call for each item, at most `window` of them in flight, and passes on the items with
/// their results. For calls that are sent before they are awaited.
pub async fn pipeline<I: Copy, F: Future>(
    items: impl IntoIterator<Item = I>,
    window: usize,
    send: impl Fn(I) -> F,
    mut take: impl FnMut(I, F::Output),
) {
    let mut items = items.into_iter().map(|item| (item, send(item)));
    let mut calls: VecDeque<_> = items.by_ref().take(window).collect();
    while let Some((item, call)) = calls.pop_front() {
        take(item, call.await);
        calls.extend(items.next());
    }
}

/// Makes this many calls, at most `window` of them in flight.
pub(crate) async fn windowed<C: Client, F: Future<Output = T>, T>(
    count: usize,
    window: usize,
    mut call: impl FnMut() -> F,
    mut take: impl FnMut(T),
) {
    let mut started = 0;
    if C::EAGER {
        let mut calls = VecDeque::with_capacity(window);
        loop {
            while started < count && calls.len() < window {
                calls.push_back(call());
                started += 1;
            }
            match calls.pop_front() {
                Some(call) => take(call.await),
                None => break,
            }
        }
    } else {
        let mut calls = FuturesUnordered::new();
        loop {
            while started < count && calls.len() < window {
                calls.push(call());
                started += 1;
            }
            match calls.next().await {
                Some(output) => take(output),
                None => break,
            }
        }
    }
}
