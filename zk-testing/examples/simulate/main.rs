//! Simulates clients, servers and a faulty network once for each seed, and prints what the runs
//! covered.
//!
//! ```text
//! cargo run --release -p zk-testing --example simulate -- --seeds 0..10000
//! ```
//!
//! If a run violates an invariant, the program shrinks it: it runs it again with fewer faults and
//! clients while the same violation remains. Then it prints the command that repeats the smallest
//! run, and the trace. The exit code is 1 for a violation or a failed coverage check, and 2 for
//! invalid flags.

mod args;

use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use args::{Args, HELP};
use zk_testing::sim::{self, Config, Coverage, Failure, Workload};

/// With this many seeds and the default settings, every case that `sim::expected` lists must occur.
const FULL_COVERAGE_SEEDS: u64 = 2_000;

const ERASE_LINE: &str = "\r\x1b[K";

fn main() -> ExitCode {
    if std::env::args().skip(1).eq(["--list"]) {
        sim::workloads().for_each(|workload| println!("{}", workload.name()));
        return ExitCode::SUCCESS;
    }
    match Args::parse(std::env::args().skip(1)) {
        Ok(Some(args)) if args.prints_digests => print_digests(&args),
        Ok(Some(args)) => simulate(&args),
        Ok(None) => {
            println!("{HELP}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("simulate: {error}\n\n{HELP}");
            ExitCode::from(2)
        }
    }
}

/// Prints the digest (hash) of each run, in seed order. `.ci/same-runs` compares these lines.
fn print_digests(args: &Args) -> ExitCode {
    let workload = sim::workload(&args.workload).expect("`Args::parse` checked the name");
    let mut exit_code = ExitCode::SUCCESS;
    for seed in args.seeds.clone() {
        match sim::run(seed, &args.config, workload) {
            Ok(report) => println!("{} seed {seed}: {:016x}", args.workload, report.digest),
            Err(failure) => {
                println!("{} {failure}", args.workload);
                exit_code = ExitCode::FAILURE;
            }
        }
    }
    exit_code
}

fn simulate(args: &Args) -> ExitCode {
    let workload = sim::workload(&args.workload).expect("`Args::parse` checked the name");
    let started = Instant::now();
    let totals = run_in_parallel(args, workload);
    let elapsed = started.elapsed();

    if let Some(failure) = &totals.failure {
        shrink_and_print(failure, &args.config, workload);
        return ExitCode::FAILURE;
    }
    totals.print(elapsed);
    let needs_full_coverage = args.has_default_config && totals.runs >= FULL_COVERAGE_SEEDS;
    check_coverage(&totals.coverage, workload, needs_full_coverage)
}

/// Runs the seeds on all processors, until none is left or a run has failed.
fn run_in_parallel(args: &Args, workload: &'static dyn Workload) -> Totals {
    let next_seed = AtomicU64::new(args.seeds.start);
    let totals = Mutex::new(Totals::default());
    let lock_totals = || totals.lock().unwrap_or_else(PoisonError::into_inner);
    let run_seeds = || {
        while lock_totals().failure.is_none() {
            let seed = next_seed.fetch_add(1, Ordering::Relaxed);
            if seed >= args.seeds.end {
                return;
            }
            match sim::run(seed, &args.config, workload) {
                Ok(report) => lock_totals().record_success(&report),
                Err(failure) => lock_totals().record_failure(failure),
            }
        }
    };
    thread::scope(|scope| {
        let threads = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(run_seeds)).collect();
        let seed_count = args.seeds.end - args.seeds.start;
        wait_with_progress(&workers, seed_count, || lock_totals().runs);
    });
    totals.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// The combined results of all threads.
#[derive(Default)]
struct Totals {
    runs: u64,
    coverage: Coverage,
    simulated_time: Duration,
    /// The failure with the smallest seed, so that thread timing does not affect the report.
    failure: Option<Failure>,
}

impl Totals {
    /// Adds a run, and prints its trace if it has one.
    fn record_success(&mut self, report: &sim::Report) {
        self.runs += 1;
        self.coverage.add(&report.coverage);
        self.simulated_time += report.simulated;
        report.trace.iter().for_each(|line| println!("{line}"));
    }

    fn record_failure(&mut self, failure: Failure) {
        self.runs += 1;
        match &self.failure {
            Some(known) if known.seed <= failure.seed => {}
            _ => self.failure = Some(failure),
        }
    }

    fn print(&self, elapsed: Duration) {
        let seconds = elapsed.as_secs_f64();
        let speed = self.runs as f64 / seconds.max(0.001);
        let hours = self.simulated_time.as_secs_f64() / 3600.0;
        print!("{}", self.coverage);
        println!("{} seeds in {seconds:.1} s, {speed:.0} seeds/s, {hours:.1} hours simulated", self.runs);
    }
}

fn check_coverage(coverage: &Coverage, workload: &'static dyn Workload, needs_full_coverage: bool) -> ExitCode {
    let missing = coverage.missing(sim::expected(workload));
    for (class, name) in &missing {
        println!("never seen: {class} {name}");
    }
    // An operation, error or event for which the simulator has no counter yet.
    let saw_unclassified_case = coverage.has_undecided();
    let missed_required_case = needs_full_coverage && !missing.is_empty();
    if saw_unclassified_case || missed_required_case { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn wait_with_progress(workers: &[thread::ScopedJoinHandle<'_, ()>], seed_count: u64, finished_runs: impl Fn() -> u64) {
    let is_terminal = std::io::stderr().is_terminal();
    let interval = if is_terminal { Duration::from_millis(200) } else { Duration::from_secs(10) };
    let started = Instant::now();
    let mut last_shown = started;
    while workers.iter().any(|worker| !worker.is_finished()) {
        thread::sleep(Duration::from_millis(20));
        if last_shown.elapsed() > interval {
            last_shown = Instant::now();
            show_progress(finished_runs(), seed_count, started.elapsed(), is_terminal);
        }
    }
    if is_terminal {
        eprint!("{ERASE_LINE}");
    }
}

fn show_progress(done: u64, count: u64, elapsed: Duration, is_terminal: bool) {
    const WIDTH: usize = 40;
    let fraction = done as f64 / count.max(1) as f64;
    let speed = done as f64 / elapsed.as_secs_f64().max(0.001);
    let left = (count - done.min(count)) as f64 / speed.max(0.001);
    if is_terminal {
        let full = ((fraction * WIDTH as f64) as usize).min(WIDTH);
        let bar = "█".repeat(full) + &"░".repeat(WIDTH - full);
        eprint!("{ERASE_LINE}{bar} {done}/{count} seeds, {speed:.0}/s, {left:.0} s left");
    } else {
        eprintln!("{done}/{count} seeds, {speed:.0}/s, {left:.0} s left");
    }
    _ = std::io::stderr().flush();
}

fn shrink_and_print(failure: &Failure, config: &Config, workload: &'static dyn Workload) {
    println!("{failure}");
    eprintln!("looking for a smaller world with the same fault …");
    let (smaller, failure) = sim::shrink(failure, config, workload);
    failure.trace.iter().for_each(|line| println!("{line}"));
    println!("\n{failure}\n\nTo repeat it:\n");
    println!(
        "    cargo run --release -p zk-testing --example simulate -- --workload {} --seed {} --trace{}",
        workload.name(),
        failure.seed,
        args::flags_for(&smaller)
    );
}
