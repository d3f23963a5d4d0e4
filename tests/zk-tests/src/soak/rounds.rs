//! Runs the soak test in rounds. After each, it waits until no client is left, and takes a sample.

use std::{
    array,
    hint::black_box,
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use async_std::task::block_on;
use zk_async_std::AsyncStd;
use zk_blocking::{Blocking, Wait};
use zk_proto::client::Builder;
use zk_testing::{
    TestServer,
    ensemble::{self, Proxy},
};
use zk_tokio::Tokio;

use super::{
    Args, Leak,
    measure::{self, Sample, ServerCounters},
    scenarios::{SCENARIOS, SoakContext},
};

/// How long the server may take to forget abandoned sessions.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(8);

/// How long the server may fail to report its counters before the soak fails.
const COUNTERS_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of tasks on each adapter.
const TASKS: u64 = 3;

/// Runs for as long as asked, and returns the measurements.
pub(super) fn run(args: &Args, allocated_bytes: fn() -> usize) -> Vec<Sample> {
    let server = Server::start(args);
    let address = server.address();
    let proxy = Proxy::start(address).expect("a local port is free");
    let completed: [AtomicU64; SCENARIOS.len()] = array::from_fn(|_| AtomicU64::new(0));
    // Allocate up front, because a growing vector would look like a leak. A round takes at least a
    // second, so one slot per second is enough.
    let mut samples = Vec::with_capacity(usize::try_from(args.duration().as_secs()).unwrap_or(0) + 1);
    let mut leaked_memory = Vec::new();
    let mut leaked_clients = Vec::new();
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");

    let start = Instant::now();
    while start.elapsed() < args.duration() {
        let context = SoakContext {
            servers: address.to_string(),
            proxy: &proxy,
            memory_server: server.in_memory(),
            until: Instant::now() + args.round,
            completed: &completed,
        };
        let round = samples.len() as u64;
        run_round(&context, &tokio, round);
        let counters = wait_until_quiet(address, leaked_clients.len() as u64);
        let sample = measure::measure(start.elapsed(), allocated_bytes(), counters);
        eprintln!("{sample:.0?}");
        samples.push(sample);
        // Leak on purpose if `--leak` asks for it, to test that the leak is detected.
        match args.leak {
            None => {}
            Some(Leak::Memory) => leaked_memory.push(vec![1_u8; 256 << 10]),
            Some(Leak::Client) => {
                let _runtime_guard = tokio.enter();
                let builder = Builder::new(&context.servers).expect("an address").with_runtime(Tokio);
                leaked_clients.push(tokio.block_on(builder.connect()).expect("the server is reachable"));
            }
        }
    }
    // Keeps the optimizer from removing the leak.
    black_box(leaked_memory);
    for (name, count) in SCENARIOS.iter().zip(&completed) {
        println!("{name:>24}: completed {} times", count.load(Ordering::Relaxed));
    }
    samples
}

enum Server {
    Real(Box<ensemble::Server>),
    InMemory(Box<TestServer>),
}

impl Server {
    fn start(args: &Args) -> Self {
        if args.real {
            Self::Real(Box::new(ensemble::Server::start().expect("a real server")))
        } else {
            Self::InMemory(Box::new(TestServer::start().expect("a local port is free")))
        }
    }

    fn address(&self) -> SocketAddr {
        match self {
            Self::Real(server) => server.address(),
            Self::InMemory(server) => server.address(),
        }
    }

    fn in_memory(&self) -> Option<&TestServer> {
        match self {
            Self::Real(_) => None,
            Self::InMemory(server) => Some(server),
        }
    }
}

/// Runs the scenarios on all three adapters at once, until the round ends.
fn run_round(context: &SoakContext<'_>, tokio: &tokio::runtime::Runtime, round: u64) {
    thread::scope(|scope| {
        for task in 0..TASKS {
            // Three consecutive seeds, one per adapter, unique to this round and task.
            let seed = 3 * (TASKS * round + task);
            scope.spawn(move || tokio.block_on(context.run(Tokio, seed, format!("tokio-{task}"))));
            scope.spawn(move || block_on(context.run(AsyncStd, seed + 1, format!("async-std-{task}"))));
            scope.spawn(move || Box::pin(context.run(Blocking, seed + 2, format!("blocking-{task}"))).wait());
        }
    });
}

/// Waits until the server has at most `max_sessions` sessions and their connections, or until
/// `EXPIRY_TIMEOUT` has passed. Returns the server's counters.
fn wait_until_quiet(server: SocketAddr, max_sessions: u64) -> ServerCounters {
    let start = Instant::now();
    loop {
        match measure::server_counters(server) {
            Ok(counters) => {
                // `+ 1` is the connection that reads the counters.
                let is_quiet = counters.sessions <= max_sessions && counters.connections <= max_sessions + 1;
                if is_quiet || start.elapsed() > EXPIRY_TIMEOUT {
                    // The last threads and descriptors take a moment to be released.
                    thread::sleep(Duration::from_millis(200));
                    return measure::server_counters(server).unwrap_or(counters);
                }
            }
            Err(error) => assert!(start.elapsed() < COUNTERS_TIMEOUT, "cannot read the server's counters: {error}"),
        }
        thread::sleep(Duration::from_millis(20));
    }
}
