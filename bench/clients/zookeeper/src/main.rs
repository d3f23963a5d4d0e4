//! The crate `zookeeper` has blocking calls, so a window consists of threads.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use bench_harness::{
    BIG, BIG_DATA, BIG_WINDOW, FIRE, IDLE_TIMEOUT_MS, Measure, Order, PINGS, SMALL, SMALL_DATA, TASKS, Workload,
    blocking::{crowd, one_by_one},
    cpu_time, next_node, print_metric, raise_file_limit, resident_bytes, thread_count, watched_path,
};
use zookeeper::{WatchedEvent, Watcher, ZooKeeper};

struct Ignore;

impl Watcher for Ignore {
    fn handle(&self, _: WatchedEvent) {}
}

fn main() {
    let order = &Order::from_args();
    if order.workload == Workload::Idle {
        return idle(order);
    }
    let client = &connect(order, Duration::from_secs(30));
    let read = |path: &str| client.get_data(path, false).expect("it is there");
    let write = |path: &str, data: &[u8]| client.set_data(path, data.to_vec(), None).expect("it succeeds");
    match order.workload {
        Workload::OneByOne => one_by_one(order, || read(SMALL)),
        // Uses the number of threads that gives the highest throughput.
        Workload::Reads | Workload::Crowd => crowd(order, TASKS, || read(next_node())),
        Workload::Writes => crowd(order, TASKS, || write(SMALL, &SMALL_DATA)),
        Workload::BigReads => crowd(order, BIG_WINDOW, || read(BIG)),
        Workload::BigWrites => crowd(order, BIG_WINDOW, || write(BIG, &BIG_DATA)),
        Workload::Watches => watches(client, order),
        _ => order.refuse(),
    }
}

fn connect(order: &Order, timeout: Duration) -> ZooKeeper {
    ZooKeeper::connect(&order.server, timeout, Ignore).expect("a server is there")
}

fn watches(client: &ZooKeeper, order: &Order) {
    static EVENTS: AtomicUsize = AtomicUsize::new(0);
    let paths: Vec<String> = (0..order.operations).map(watched_path).collect();
    let next = AtomicUsize::new(0);
    let resident = resident_bytes();
    let measure = Measure::begin();
    thread::scope(|scope| {
        for _ in 0..TASKS {
            scope.spawn(|| {
                while let Some(path) = paths.get(next.fetch_add(1, Relaxed)) {
                    let count = |_: WatchedEvent| _ = EVENTS.fetch_add(1, Relaxed);
                    client.get_data_w(path, count).expect("it is there");
                }
            });
        }
    });
    measure.print_watches(order, resident);
    let measure = Measure::begin();
    let began = Instant::now();
    client.set_data(FIRE, Vec::new(), None).expect("it succeeds");
    while EVENTS.load(Relaxed) < order.operations && began.elapsed() < Duration::from_secs(30) {
        thread::sleep(Duration::from_millis(1));
    }
    measure.print_events(order, EVENTS.load(Relaxed));
}

fn idle(order: &Order) {
    raise_file_limit();
    let before = resident_bytes();
    let timeout = Duration::from_millis(IDLE_TIMEOUT_MS);
    let clients: Vec<_> = (0..order.operations).map(|_| connect(order, timeout)).collect();
    thread::sleep(Duration::from_secs(1));
    let pings_before = pings(&clients[0]);
    let began = cpu_time();
    thread::sleep(Duration::from_secs(5));
    let cpu = cpu_time() - began;
    let pings = pings(&clients[0]) - pings_before;
    print_metric("cpu_us_per_ping", cpu.as_secs_f64() * 1e6 / pings);
    print_metric("cpu_ms_per_s", cpu.as_secs_f64() * 1e3 / 5.0);
    print_metric("bytes_per_session", (resident_bytes() - before) as f64 / order.operations as f64);
    print_metric("threads", thread_count());
    // Closing a thousand clients takes long.
    std::process::exit(0);
}

fn pings(client: &ZooKeeper) -> f64 {
    let reported = client.get_data(PINGS, false).expect("it is there").0;
    str::from_utf8(&reported).ok().and_then(|text| text.parse().ok()).expect("the server counts")
}
