//! Benchmarks the crate `zookeeper`. Its calls block, so each request in flight needs a thread.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use bench_harness::{
    Args, FIRE, IDLE_TIMEOUT_MS, LARGE_DATA, LARGE_NODE, LARGE_WINDOW, Measurement, PINGS, SMALL_DATA, SMALL_NODE,
    TASKS, Workload,
    blocking::{on_threads, one_by_one},
    cpu_time, next_node, print_metric, raise_file_limit, resident_bytes, thread_count, watched_path,
};
use zookeeper::{WatchedEvent, Watcher, ZooKeeper};

/// How long idle sessions are measured.
const IDLE_TIME: Duration = Duration::from_secs(5);

struct IgnoreEvents;

impl Watcher for IgnoreEvents {
    fn handle(&self, _: WatchedEvent) {}
}

fn main() {
    let args = &Args::from_command_line();
    if args.workload == Workload::Idle {
        return idle(args);
    }
    let client = &connect(args, Duration::from_secs(30));
    let read = |path: &str| client.get_data(path, false).expect("the node exists");
    let write = |path: &str, data: &[u8]| client.set_data(path, data.to_vec(), None).expect("the request succeeds");
    match args.workload {
        Workload::OneByOne => one_by_one(args, || read(SMALL_NODE)),
        // `on_threads` runs the given number of threads, which each make one call at a time. So
        // `TASKS` or `LARGE_WINDOW` is the number of requests in flight.
        Workload::Reads | Workload::Tasks => on_threads(args, TASKS, || read(next_node())),
        Workload::Writes => on_threads(args, TASKS, || write(SMALL_NODE, &SMALL_DATA)),
        Workload::LargeReads => on_threads(args, LARGE_WINDOW, || read(LARGE_NODE)),
        Workload::LargeWrites => on_threads(args, LARGE_WINDOW, || write(LARGE_NODE, &LARGE_DATA)),
        Workload::Watches => watches(client, args),
        _ => args.exit_unsupported(),
    }
}

fn connect(args: &Args, timeout: Duration) -> ZooKeeper {
    ZooKeeper::connect(&args.server, timeout, IgnoreEvents).expect("the server is reachable")
}

/// Measures setting one-shot watches, and then receiving an event for each.
fn watches(client: &ZooKeeper, args: &Args) {
    static EVENTS: AtomicUsize = AtomicUsize::new(0);
    let paths: Vec<String> = (0..args.operations).map(watched_path).collect();
    let next = AtomicUsize::new(0);
    let resident = resident_bytes();
    let measurement = Measurement::begin();
    thread::scope(|scope| {
        for _ in 0..TASKS {
            scope.spawn(|| {
                while let Some(path) = paths.get(next.fetch_add(1, Relaxed)) {
                    let count = |_: WatchedEvent| _ = EVENTS.fetch_add(1, Relaxed);
                    client.get_data_w(path, count).expect("the node exists");
                }
            });
        }
    });
    measurement.print_watches(args, resident);
    let measurement = Measurement::begin();
    let began = Instant::now();
    // A write to this node makes the mock server fire all watches of the connection.
    client.set_data(FIRE, Vec::new(), None).expect("the request succeeds");
    while EVENTS.load(Relaxed) < args.operations && began.elapsed() < Duration::from_secs(30) {
        thread::sleep(Duration::from_millis(1));
    }
    measurement.print_events(args, EVENTS.load(Relaxed));
}

/// Measures sessions that only send pings.
fn idle(args: &Args) {
    raise_file_limit();
    let resident_before = resident_bytes();
    let timeout = Duration::from_millis(IDLE_TIMEOUT_MS);
    let clients: Vec<_> = (0..args.operations).map(|_| connect(args, timeout)).collect();
    // Keeps the handshakes out of the measurement.
    thread::sleep(Duration::from_secs(1));
    let pings_before = pings(&clients[0]);
    let cpu_before = cpu_time();
    thread::sleep(IDLE_TIME);
    let cpu = cpu_time() - cpu_before;
    let pings = pings(&clients[0]) - pings_before;
    print_metric("cpu_us_per_ping", cpu.as_secs_f64() * 1e6 / pings);
    print_metric("cpu_ms_per_s", cpu.as_secs_f64() * 1e3 / IDLE_TIME.as_secs_f64());
    print_metric("bytes_per_session", (resident_bytes() - resident_before) as f64 / args.operations as f64);
    print_metric("threads", thread_count());
    // Skips the destructors, because closing a thousand clients is slow.
    std::process::exit(0);
}

/// Returns the number of pings that the server has answered so far.
fn pings(client: &ZooKeeper) -> f64 {
    // The mock server publishes the count as the data of this node.
    let reported = client.get_data(PINGS, false).expect("the node exists").0;
    str::from_utf8(&reported).ok().and_then(|text| text.parse().ok()).expect("the data is a number")
}
