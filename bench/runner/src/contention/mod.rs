//! The workload `contention`: workers that compete for a recipe on a real server, behind a proxy
//! that adds a round-trip time.
//!
//! Each of the [`cases`] is a recipe with one set of options. Its *variants* are implementations
//! to compare, such as ours and Curator's. Each variant runs once per number of workers, in a new
//! process and below a new node. That process counts the completed operations, and a proxy adds the
//! delay and counts the traffic. [`report`] writes the tables and the diagram.

pub(crate) mod cases;
pub(crate) mod report;

use std::{
    process::Command,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use zk_testing::ensemble;

use self::cases::{Case, Variant};
use crate::{
    Result,
    options::Options,
    process::Process,
    programs,
    proxy::{self, Traffic},
    round::Samples,
    servers,
};

/// Before their warm-up, `n` workers get at most this long to complete `n` operations. That can be
/// slow, for example if a hundred workers each list a long queue.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a case runs before its first measurement, to warm up the server's JVM.
const SERVER_WARM_UP: Duration = Duration::from_secs(6);

/// How long workers run before and during the measurement. Workers of a queue recipe consume
/// prepared items, so both phases end early when those run low.
const WARM_UP: Duration = Duration::from_millis(500);
const WARM_UP_PER_WORKER: Duration = Duration::from_millis(30);
const MEASURED_TIME: Duration = Duration::from_secs(2);

/// Workers beyond this number do not extend the warm-up.
const MAX_WARM_UP_WORKERS: usize = 100;

/// How often the runner checks whether a queue runs low.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A program is killed after this time, or after ten times its measured time if that is longer.
const MIN_PROGRAM_TIMEOUT: Duration = Duration::from_secs(60);

/// The server and the programs of a run.
pub(crate) struct Bench {
    traffic: Arc<Traffic>,
    /// Prepares nodes, without the proxy.
    client: zk_blocking::Client,
    server: ensemble::Server,
    /// The command of Curator's workers, or why there is none.
    curator: Result<Vec<String>, String>,
}

impl Bench {
    /// Fails if the server does not start, or if the command line names this workload but none of
    /// its clients.
    pub(crate) fn start(options: &Options) -> Result<Self> {
        // Having no variant to run is an error only if the command line names this workload.
        let is_requested_by_name = !options.workloads.is_empty();
        let has_variant = Variant::ALL.iter().any(|variant| variant.is_selected(options));
        if is_requested_by_name && !has_variant {
            return Err(
                format!("the clients of contention are {}", Variant::ALL.map(Variant::client).join(", ")).into()
            );
        }
        let server = servers::real_server()?;
        Ok(Self {
            traffic: Arc::default(),
            client: zk_blocking::connect(&server.connect_string())?,
            server,
            curator: programs::build_java("Contention", programs::CURATOR_JARS),
        })
    }

    /// Measures each selected variant of a case. A failed run is logged and yields no samples.
    pub(crate) fn measure(&self, case: &Case, options: &Options) -> Result<Vec<(String, Samples)>> {
        let mut measured = Vec::new();
        for &variant in case.variants.iter().filter(|variant| variant.is_selected(options)) {
            let program = match self.program(variant) {
                Ok(program) => program,
                Err(why) => {
                    println!("not measured: {} ({why})", variant.client());
                    continue;
                }
            };
            let is_first_variant = measured.is_empty();
            if is_first_variant {
                self.warm_server_up(case, variant, &program)?;
            }
            let samples = self.measure_variant(case, variant, &program, options)?;
            measured.push((variant.client().to_owned(), samples));
        }
        Ok(measured)
    }

    /// Runs a variant once for each number of workers.
    fn measure_variant(&self, case: &Case, variant: Variant, program: &[String], options: &Options) -> Result<Samples> {
        let proxy = proxy::start(self.server.address(), case.round_trip, Arc::clone(&self.traffic))?;
        let mut samples = Samples::new();
        for &workers in case.workers {
            eprint!("{} {} {workers}: ", case.name, variant.client());
            let path = format!("/{}-{}-{workers}", case.name, variant.client());
            let queue_len = case.prepare(&self.client, &path, variant, workers)?;
            let time = MEASURED_TIME.mul_f64(options.scale);
            let mut command = with_timeout(program, time);
            command.args([case.recipe(), &proxy.address().to_string(), &path, &workers.to_string()]);
            match self.run(&mut command, workers, queue_len, time) {
                Ok(Throughput {
                    operations_per_second: rate,
                    requests_per_operation: requests,
                    bytes_per_operation: bytes,
                }) => {
                    eprintln!("{rate:.0} a second, {requests:.2} requests and {bytes:.0} bytes each");
                    samples.insert(report::rate_key(workers), vec![rate]);
                    samples.insert(report::requests_key(workers), vec![requests]);
                    samples.insert(report::bytes_key(workers), vec![bytes]);
                }
                Err(error) => eprintln!("{error}"),
            }
        }
        Ok(samples)
    }

    /// Runs a case without the proxy, and measures nothing. Otherwise the server's JIT compiler
    /// takes a third of the processor time during the first measurements.
    fn warm_server_up(&self, case: &Case, variant: Variant, program: &[String]) -> Result<()> {
        const WORKERS: usize = 5;
        let path = format!("/{}-warm-up", case.name);
        // Without the proxy's delay, workers drain a queue much faster. So this prepares a queue as
        // long as for 100 workers, and uses at most 90 % of it.
        let queue_len = case.prepare(&self.client, &path, variant, 100)?;
        let mut command = with_timeout(program, SERVER_WARM_UP);
        command.args([case.recipe(), &self.server.address().to_string(), &path, &WORKERS.to_string()]);
        let mut workers = Workers::start(&mut command)?;
        self.wait(&mut workers, SERVER_WARM_UP, queue_len.map(|len| len / 10 * 9))?;
        Ok(())
    }

    /// Returns the command line of a variant's workers, or why it is unavailable.
    fn program(&self, variant: Variant) -> Result<Vec<String>, String> {
        let flavour = match variant {
            Variant::Curator => return self.curator.clone(),
            Variant::Kazoo => return programs::find_kazoo("jobs.py"),
            Variant::ZookeeperClient => return programs::find_rust("client-zookeeper-client-lock"),
            Variant::Recipe => "recipe",
            Variant::Baseline => "baseline",
            Variant::Plain => "plain",
        };
        let mut program = programs::find_rust("client-contention")?;
        program.push(flavour.to_owned());
        Ok(program)
    }

    /// Warms up `count` workers, and measures them for `time`. Only queues have a `queue_len`.
    fn run(&self, command: &mut Command, count: usize, queue_len: Option<u64>, time: Duration) -> Result<Throughput> {
        let mut workers = Workers::start(command)?;
        self.wait(&mut workers, START_TIMEOUT, Some(count as u64))?;
        let warm_up = WARM_UP + WARM_UP_PER_WORKER * count.min(MAX_WARM_UP_WORKERS) as u32;
        // A queue must not run empty: the warm-up ends at 30 % of it, and the measurement at 80 %.
        let first = self.wait(&mut workers, warm_up, queue_len.map(|len| len / 10 * 3))?;
        let last = self.wait(&mut workers, time, queue_len.map(|len| len / 10 * 8))?;
        let operations = (last.operations - first.operations) as f64;
        let seconds = (last.time - first.time).as_secs_f64();
        let requests = (last.requests - first.requests) as f64;
        let bytes = (last.bytes - first.bytes) as f64;
        Ok(Throughput {
            operations_per_second: operations / seconds,
            requests_per_operation: requests / operations,
            bytes_per_operation: bytes / operations,
        })
    }

    /// Waits for `time`, or until the workers have completed `max_operations` in total.
    fn wait(&self, workers: &mut Workers, time: Duration, max_operations: Option<u64>) -> Result<Progress> {
        let end = Instant::now() + time;
        loop {
            thread::sleep(POLL_INTERVAL);
            let done = workers.operations()?;
            let progress = Progress {
                time: Instant::now(),
                operations: done,
                requests: self.traffic.requests(),
                bytes: self.traffic.bytes(),
            };
            if progress.time >= end || max_operations.is_some_and(|max| done >= max) {
                return Ok(progress);
            }
        }
    }
}

/// Returns the command of a program that is stopped if it takes far longer than `time`.
fn with_timeout(program: &[String], time: Duration) -> Command {
    let mut command = Command::new("timeout");
    command.arg(MIN_PROGRAM_TIMEOUT.max(time * 10).as_secs().to_string()).args(program);
    command
}

/// The costs are not finite if no operation has succeeded, which is a valid result of a peak.
struct Throughput {
    operations_per_second: f64,
    requests_per_operation: f64,
    bytes_per_operation: f64,
}

/// The counts at one moment.
struct Progress {
    time: Instant,
    operations: u64,
    requests: u64,
    bytes: u64,
}

/// The process with the workers of a client.
struct Workers(Process);

impl Workers {
    /// Starts the process, and waits until its workers run.
    fn start(command: &mut Command) -> Result<Self> {
        let mut process = Process::start(command)?;
        process.read_line()?;
        Ok(Self(process))
    }

    /// Returns the number of completed operations, which the process prints for any line of input.
    fn operations(&mut self) -> Result<u64> {
        Ok(*self.0.ask("")?.first().ok_or("the client did not answer with a number")?)
    }
}
