//! Rounds in which clients come and go, with quiet points between.

use std::{
    array,
    net::SocketAddr,
    sync::{
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use zk_async_std::AsyncStd;
use zk_blocking::{Blocking, Wait};
use zk_proto::client::Client;
use zk_testing::{
    TestServer,
    ensemble::{self, Proxy},
    sim::Rng,
};
use zk_tokio::Tokio;

use super::{
    args::{Args, Leak},
    measure::{self, Sample, ServerCounters},
    scenarios::{SCENARIOS, SoakContext, run_scenarios},
};

/// How long the server may take to forget abandoned sessions.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(8);

/// The number of tasks on each adapter.
const TASKS: u64 = 3;

enum Server {
    Memory(TestServer),
    Real(Box<ensemble::Server>),
}

impl Server {
    fn address(&self) -> SocketAddr {
        match self {
            Self::Memory(server) => server.address(),
            Self::Real(server) => server.address(),
        }
    }
}

/// Runs for as long as asked, and returns the measurements.
pub fn run(args: &Args, allocated: fn() -> usize) -> Vec<Sample> {
    let server = match args.real {
        false => Server::Memory(TestServer::builder().start().expect("a port of this machine")),
        true => Server::Real(Box::new(ensemble::Server::start().expect("a real server"))),
    };
    let proxy = Proxy::start(server.address()).expect("a port of this machine");
    let completed: [AtomicU64; SCENARIOS.len()] = array::from_fn(|_| AtomicU64::new(0));
    let (mut samples, mut leaked) = (Vec::with_capacity(max_samples(args)), Leaked::default());
    let tokio = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");

    let start = Instant::now();
    let mut rounds = 0;
    while start.elapsed() < args.duration {
        let context = SoakContext {
            servers: server.address().to_string(),
            proxy: &proxy,
            memory_server: if let Server::Memory(server) = &server { Some(server) } else { None },
            until: Instant::now() + args.round,
            completed: &completed,
        };
        let take = |is_quiet, counters| measure::measure(start.elapsed(), is_quiet, allocated(), counters);
        thread::scope(|scope| {
            let (over, is_over) = mpsc::channel::<()>();
            for task in 0..TASKS {
                let (context, tokio, number) = (&context, &tokio, 3 * (TASKS * rounds + task));
                let ends = [over.clone(), over.clone(), over.clone()];
                let [first, second, third] = ends;
                scope.spawn(move || {
                    let _end = first;
                    tokio.block_on(run_scenarios(Tokio, context, Rng::new(number), &format!("tokio-{task}")));
                });
                scope.spawn(move || {
                    let _end = second;
                    async_std::task::block_on(run_scenarios(
                        AsyncStd,
                        context,
                        Rng::new(number + 1),
                        &format!("async-std-{task}"),
                    ));
                });
                scope.spawn(move || {
                    let _end = third;
                    Box::pin(run_scenarios(Blocking, context, Rng::new(number + 2), &format!("blocking-{task}")))
                        .wait();
                });
            }
            drop(over);
            while is_over.recv_timeout(Duration::from_secs(1)) == Err(mpsc::RecvTimeoutError::Timeout) {
                if let Ok(counters) = measure::server_counters(server.address()) {
                    samples.push(take(false, counters));
                }
            }
        });
        let counters = wait_until_quiet(server.address(), leaked.clients.len() as u64);
        samples.push(take(true, counters));
        leaked.add(args.leak, &context.servers, &tokio);
        rounds += 1;
        status(rounds, &samples, &completed);
    }
    samples
}

/// Returns the most samples that there can be, so that storing them allocates no memory later.
fn max_samples(args: &Args) -> usize {
    usize::try_from(args.duration.as_secs()).unwrap_or(0) * 3 + 100
}

/// Waits until the server has at most this many sessions.
fn wait_until_quiet(server: SocketAddr, left: u64) -> ServerCounters {
    let start = Instant::now();
    loop {
        match measure::server_counters(server) {
            // The connection that asks counts too.
            Ok(counters)
                if start.elapsed() > EXPIRY_TIMEOUT
                    || (counters.sessions <= left && counters.connections <= left + 1) =>
            {
                // The last threads and descriptors take a moment to go.
                thread::sleep(Duration::from_millis(200));
                return measure::server_counters(server).unwrap_or(counters);
            }
            _ => thread::sleep(Duration::from_millis(20)),
        }
    }
}

/// Deliberate leaks. They are kept here, and never freed during a run.
#[derive(Default)]
struct Leaked {
    memory: Vec<Vec<u8>>,
    clients: Vec<Client>,
}

impl Leaked {
    fn add(&mut self, leak: Option<Leak>, servers: &str, tokio: &tokio::runtime::Runtime) {
        match leak {
            None => {}
            Some(Leak::Memory) => self.memory.push(vec![1; 256 << 10]),
            Some(Leak::Client) => {
                let _inside = tokio.enter();
                let client = zk_proto::client::Builder::new(servers).expect("an address").with_runtime(Tokio);
                self.clients.push(tokio.block_on(client.connect()).expect("the server is there"));
            }
        }
    }
}

fn status(rounds: u64, samples: &[Sample], completed: &[AtomicU64; SCENARIOS.len()]) {
    let Some(Sample { at, resident_bytes, allocated_bytes, descriptors, threads, watches, sessions, .. }) =
        samples.last()
    else {
        return;
    };
    let counts =
        SCENARIOS.iter().zip(completed).map(|(name, count)| format!("{} {name}", count.load(Ordering::Relaxed)));
    let counts = counts.collect::<Vec<_>>().join(", ");
    eprintln!(
        "{at:.0} s, round {rounds}: {:.1} MiB resident, {:.0} KiB allocated, {descriptors} descriptors, {threads} threads; \
         on the server {sessions} sessions, {watches} watches; {counts}",
        resident_bytes / 1_048_576.0,
        allocated_bytes / 1024.0,
    );
}
