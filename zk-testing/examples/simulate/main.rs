//! Simulates clients, servers and a faulty network once for each seed, and prints what the runs
//! covered.
//!
//! ```text
//! cargo run --release -p zk-testing --example simulate -- --seeds 0..10000
//! ```
//!
//! If a run violates an invariant, the program shrinks it: it runs it again with fewer faults and
//! clients while the same violation remains. Then it prints the command that repeats the smallest
//! run, and the trace. The exit code is 1 then, and 2 for wrong flags.

mod args;

use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use args::{Args, HELP};
use zk_testing::sim::{self, Config, Coverage, Failure, Workload};

/// With this many seeds and the default settings, every case that `sim::expected` lists must occur.
const FULL_COVERAGE_SEEDS: u64 = 2_000;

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

/// The combined results of all threads.
#[derive(Default)]
struct Totals {
    coverage: Coverage,
    simulated: Duration,
    failure: Option<Failure>,
}

/// Runs the seeds on all processors, and then reports either a failure or the coverage.
fn simulate(args: &Args) -> ExitCode {
    let workload = sim::workload(&args.workload).expect("`Args::parse` checked the name");
    let begun = Instant::now();
    let next_seed = AtomicU64::new(args.seeds.start);
    let done = AtomicU64::new(0);
    let has_failed = AtomicBool::new(false);
    let totals = Mutex::new(Totals::default());
    let count = args.seeds.end - args.seeds.start;
    // Each worker thread takes the next seed, until none is left or a run has failed.
    let work = || {
        while !has_failed.load(Ordering::Relaxed) {
            let seed = next_seed.fetch_add(1, Ordering::Relaxed);
            if seed >= args.seeds.end {
                return;
            }
            let outcome = sim::run(seed, &args.config, workload);
            done.fetch_add(1, Ordering::Relaxed);
            let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
            match outcome {
                Ok(report) => {
                    totals.coverage.add(&report.coverage);
                    totals.simulated += report.simulated;
                    report.trace.iter().for_each(|line| println!("{line}"));
                }
                Err(failure) => {
                    has_failed.store(true, Ordering::Relaxed);
                    // Keeps the smallest failing seed, so that thread timing does not affect the
                    // report.
                    if totals.failure.as_ref().is_none_or(|known| known.seed > failure.seed) {
                        totals.failure = Some(failure);
                    }
                }
            }
        }
    };
    thread::scope(|scope| {
        let threads = thread::available_parallelism().map_or(1, usize::from);
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        // Meanwhile, this thread shows the progress: often on a terminal, rarely in a log.
        let mut shown = Instant::now();
        while workers.iter().any(|worker| !worker.is_finished()) {
            thread::sleep(Duration::from_millis(20));
            let is_terminal = std::io::stderr().is_terminal();
            if shown.elapsed() > Duration::from_millis(if is_terminal { 200 } else { 10_000 }) {
                shown = Instant::now();
                show_progress(done.load(Ordering::Relaxed), count, begun.elapsed(), is_terminal);
            }
        }
    });
    if std::io::stderr().is_terminal() {
        // Erases the progress bar.
        eprint!("\r\x1b[K");
    }
    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    let done = done.load(Ordering::Relaxed);
    let seconds = begun.elapsed().as_secs_f64();
    if let Some(failure) = totals.failure {
        print_failure(&failure, &args.config, workload);
        return ExitCode::FAILURE;
    }
    print!("{}", totals.coverage);
    println!(
        "{done} seeds in {seconds:.1} s, {:.0} seeds/s, {:.1} hours simulated",
        done as f64 / seconds.max(0.001),
        totals.simulated.as_secs_f64() / 3600.0
    );
    // Checks the coverage. A case is "missing" if it was expected and never occurred, and
    // "undecided" if it occurred and `sim::expected` does not classify it.
    let missing = totals.coverage.missing(sim::expected(workload));
    for (class, name) in &missing {
        println!("never seen: {class} {name}");
    }
    let is_full_run = args.is_default && count >= FULL_COVERAGE_SEEDS;
    if totals.coverage.has_undecided() || (is_full_run && !missing.is_empty()) {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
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
        eprint!("\r\x1b[K{bar} {done}/{count} seeds, {speed:.0}/s, {left:.0} s left");
    } else {
        eprintln!("{done}/{count} seeds, {speed:.0}/s, {left:.0} s left");
    }
    // An error about a progress bar would not help the user.
    _ = std::io::stderr().flush();
}

fn print_failure(failure: &Failure, config: &Config, workload: &'static dyn Workload) {
    println!("{failure}");
    eprintln!("looking for a smaller world with the same fault …");
    let (smaller, failure) = sim::shrink(failure, config, workload);
    failure.trace.iter().for_each(|line| println!("{line}"));
    println!("\n{failure}\n\nTo repeat it:\n");
    println!(
        "    cargo run --release -p zk-testing --example simulate -- --workload {} --seed {} --trace{}",
        workload.name(),
        failure.seed,
        args::flags(&smaller)
    );
}
