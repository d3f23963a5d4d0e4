//! The workloads for clients with asynchronous calls.
//!
//! A *window* is the maximum number of requests in flight.

use std::{collections::VecDeque, future::Future, time::Duration, time::Instant};

use futures_util::{StreamExt, stream::FuturesUnordered};

use crate::{
    Args, LARGE_BYTES, LARGE_DATA, LARGE_NODE, LARGE_WINDOW, Latencies, LatencySampler, Measurement, SMALL_DATA,
    SMALL_NODE, TASKS, WINDOW, Workload, blocking, burst, idle, is_next_call_a_write, next_node, watching,
};

/// A client with asynchronous calls. An error ends the program, because only successful calls are
/// measured.
pub trait Client: Clone + Send + Sync + 'static {
    /// Whether a call is sent before it is awaited. If not, pipelining needs a combinator that
    /// polls all calls in flight.
    const EAGER: bool;
    /// The result of a read.
    type Data: AsRef<[u8]> + Send;
    /// A watch that was set.
    type Watcher: Send;

    /// Opens a session.
    fn connect(server: &str, timeout: Duration) -> impl Future<Output = Self> + Send;
    /// Reads a node, for a caller that awaits it at once.
    fn read<'a>(&'a self, path: &'a str) -> impl Future<Output = Self::Data> + Send + 'a;
    /// Reads a node, for a caller that awaits it later. Unlike `read`, this must queue the request
    /// at once if the client is [`EAGER`](Self::EAGER).
    fn start_read<'a>(&'a self, path: &'a str) -> impl Future<Output = Self::Data> + Send + 'a;
    /// Writes a node.
    fn start_write<'a>(&'a self, path: &'a str, data: &'static [u8]) -> impl Future<Output = ()> + Send + 'a;
    /// Reads a node, and sets a one-shot watch.
    fn start_watch<'a>(&'a self, path: &'a str) -> impl Future<Output = Self::Watcher> + Send + 'a;
    /// Waits until all watches have fired, and returns their number. May wait for ever.
    fn all_fired(watchers: Vec<Self::Watcher>) -> impl Future<Output = usize> + Send;

    /// Spawns a task, by default on tokio. Returns a future of its result.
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

/// Builds a tokio runtime: with two workers if `args.flavour` is `mt` or `main`, otherwise
/// current-thread.
pub fn tokio_runtime(args: &Args) -> tokio::runtime::Runtime {
    let mut builder = match args.flavour.as_str() {
        "mt" | "main" => tokio::runtime::Builder::new_multi_thread(),
        _ => tokio::runtime::Builder::new_current_thread(),
    };
    builder.worker_threads(2).enable_all().build().expect("the runtime starts")
}

/// Runs `workload` on the flavour's runtime, in a spawned task. The flavour `main` runs it as the
/// body of `#[tokio::main]` does: on the main thread, while a worker drives the connection.
pub fn block_on_tokio(args: &Args, workload: impl Future<Output = ()> + Send + 'static) {
    let runtime = tokio_runtime(args);
    if args.flavour == "main" {
        return runtime.block_on(workload);
    }
    runtime.block_on(runtime.spawn(workload)).expect("the workload does not panic");
}

/// Runs the workload that the command line names, on tokio.
pub fn run_on_tokio<C: Client>() {
    let args = Args::from_command_line();
    block_on_tokio(&args, run::<C>(args.clone()));
}

/// Runs a workload, and prints the results.
pub async fn run<C: Client>(args: Args) {
    const TIMEOUT: Duration = Duration::from_secs(30);
    // These two workloads have their own session timeouts.
    if args.workload == Workload::Idle {
        return idle::run::<C>(&args).await;
    }
    if args.workload == Workload::Burst {
        return burst::run(&C::connect(&args.server, burst::TIMEOUT).await, &args).await;
    }
    let client = C::connect(&args.server, TIMEOUT).await;
    match args.workload {
        Workload::Watches => watching::watches(&client, &args).await,
        Workload::Rewatch => watching::rewatch(&client, &args).await,
        Workload::Threads => on_threads(client, args).await,
        _ => {
            calls(&client, &args, args.warm_up()).await;
            let measurement = Measurement::begin();
            let latencies = calls(&client, &args, args.operations).await;
            measurement.print(&args);
            latencies.print_percentiles();
        }
    }
}

/// Makes `count` calls of a workload. Returns their latencies, which are empty for the pipelined
/// workloads.
async fn calls<C: Client>(client: &C, args: &Args, count: usize) -> Latencies {
    match args.workload {
        Workload::OneByOne => return one_by_one(client, count).await,
        Workload::Tasks => return in_tasks(client, count, || false).await,
        Workload::Mix => return in_tasks(client, count, is_next_call_a_write).await,
        Workload::Reads | Workload::TlsReads => reads(client, next_node, SMALL_DATA.len(), count, WINDOW).await,
        Workload::Writes => writes(client, SMALL_NODE, &SMALL_DATA, count, WINDOW).await,
        Workload::LargeReads | Workload::TlsLargeReads => {
            reads(client, || LARGE_NODE, LARGE_BYTES, count, LARGE_WINDOW).await
        }
        Workload::LargeWrites | Workload::TlsLargeWrites => {
            writes(client, LARGE_NODE, &LARGE_DATA, count, LARGE_WINDOW).await
        }
        _ => args.exit_unsupported(),
    }
    Latencies::default()
}

async fn one_by_one<C: Client>(client: &C, count: usize) -> Latencies {
    let mut latencies = Latencies::with_capacity(count);
    for _ in 0..count {
        let began = Instant::now();
        assert_eq!(client.read(SMALL_NODE).await.as_ref().len(), SMALL_DATA.len());
        latencies.record(began.elapsed());
    }
    latencies
}

/// Spreads `count` calls over [`TASKS`] tasks, each of which makes one call at a time.
async fn in_tasks<C: Client>(client: &C, count: usize, is_write: fn() -> bool) -> Latencies {
    async fn task<C: Client>(client: C, count: usize, is_write: fn() -> bool) -> Latencies {
        let mut sampler = LatencySampler::default();
        for _ in 0..count {
            sampler.begin();
            if is_write() {
                client.start_write(next_node(), &SMALL_DATA).await;
            } else {
                assert_eq!(client.read(next_node()).await.as_ref().len(), SMALL_DATA.len());
            }
            sampler.end();
        }
        sampler.into_latencies()
    }

    let tasks: Vec<_> = (0..TASKS).map(|_| C::spawn(task(client.clone(), count / TASKS, is_write))).collect();
    let mut latencies = Latencies::default();
    for task in tasks {
        latencies.merge(task.await);
    }
    latencies
}

/// Measures [`TASKS`] threads that block on their reads, while the current tokio runtime drives the
/// connection.
async fn on_threads<C: Client>(client: C, args: Args) {
    let runtime = tokio::runtime::Handle::current();
    let read = move || runtime.block_on(client.read(next_node()));
    let measured = tokio::task::spawn_blocking(move || blocking::on_threads(&args, TASKS, read));
    measured.await.expect("a thread does not panic");
}

/// Makes `count` pipelined reads. `path` picks each node, which must have `data_bytes` of data.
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

/// Calls `send` for each item, with at most `window` requests in flight, and passes each item and
/// its result to `on_result`.
///
/// Only the oldest future is polled, so `send` must queue its request before it returns.
pub async fn pipeline<I: Copy, F: Future>(
    items: impl IntoIterator<Item = I>,
    window: usize,
    send: impl Fn(I) -> F,
    mut on_result: impl FnMut(I, F::Output),
) {
    let mut items = items.into_iter().map(|item| (item, send(item)));
    let mut calls: VecDeque<_> = items.by_ref().take(window).collect();
    while let Some((item, call)) = calls.pop_front() {
        on_result(item, call.await);
        calls.extend(items.next());
    }
}

/// Makes `count` calls, at most `window` of them in flight, and passes each result to `on_result`.
///
/// Unlike `pipeline`, this also supports clients that send a request only when it is polled.
pub(crate) async fn windowed<C: Client, F: Future<Output = T>, T>(
    count: usize,
    window: usize,
    mut call: impl FnMut() -> F,
    mut on_result: impl FnMut(T),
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
                Some(call) => on_result(call.await),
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
                Some(output) => on_result(output),
                None => break,
            }
        }
    }
}
