//! Simulates clients, servers and a faulty network once for each seed, and prints what the runs
//! covered, and how often they used each allowed exception.
//!
//! ```text
//! cargo run --release -p zk-simulator --features simulator --example simulate -- --seeds 0..10000
//! ```
//!
//! If a run violates an invariant, the program shrinks it: it runs it again with fewer faults and
//! clients while the same violation remains. Then it prints the command that repeats the smallest
//! run, and the trace. With `--keep-going`, it runs all seeds first, shrinks only the first failure,
//! and lists all of them. The exit code is 1 for a violation, a panic or a failed coverage check,
//! and 2 for invalid flags.

mod args;
mod runner;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use args::Args;
use clap::Parser;
use runner::{Totals, run_in_parallel};
use zk_simulator::sim::{self, Config, Coverage, Failure, Workload};

/// With this many seeds and the default settings, every case that `sim::expected` lists must occur.
const FULL_COVERAGE_SEEDS: u64 = 2_000;

fn main() -> ExitCode {
    let args = Args::parse();
    if args.lists_workloads {
        sim::workloads().for_each(|workload| println!("{}", workload.name()));
        return ExitCode::SUCCESS;
    }
    let config = args.config();
    let workload = sim::workload(&args.workload).expect("clap has checked the name");
    if args.prints_digests { print_digests(&args, &config, workload) } else { simulate(&args, &config, workload) }
}

/// Prints the digest (hash) of each run, in seed order. `.ci/checks/same-runs` compares these
/// lines.
fn print_digests(args: &Args, config: &Config, workload: &'static dyn Workload) -> ExitCode {
    let mut exit_code = ExitCode::SUCCESS;
    for seed in args.seeds() {
        match sim::run(seed, config, workload) {
            Ok(report) => println!("{} seed {seed}: {:016x}", args.workload, report.digest),
            Err(failure) => {
                println!("{} {failure}", args.workload);
                exit_code = ExitCode::FAILURE;
            }
        }
    }
    exit_code
}

fn simulate(args: &Args, config: &Config, workload: &'static dyn Workload) -> ExitCode {
    let started = Instant::now();
    let totals = run_in_parallel(args, config, workload);
    let elapsed = started.elapsed();

    for seed in &totals.task_panics {
        println!("FAILED: {} seed {seed}: a background task has panicked", args.workload);
    }
    if let Some(first) = totals.failures.values().next() {
        shrink_and_print(first, config, workload);
        if args.keeps_going {
            println!();
            print_totals(&totals, elapsed);
            totals.failures.values().for_each(|failure| println!("FAILED: {} {failure}", args.workload));
        }
        return ExitCode::FAILURE;
    }
    print_totals(&totals, elapsed);
    if !totals.task_panics.is_empty() {
        return ExitCode::FAILURE;
    }
    let needs_full_coverage = args.has_default_config() && totals.runs >= FULL_COVERAGE_SEEDS;
    check_coverage(&totals.coverage, workload, needs_full_coverage)
}

fn print_totals(totals: &Totals, elapsed: Duration) {
    let seconds = elapsed.as_secs_f64();
    let speed = totals.runs as f64 / seconds.max(0.001);
    let hours = totals.simulated_time.as_secs_f64() / 3600.0;
    print!("{}", totals.coverage);
    println!("{} seeds in {seconds:.1} s, {speed:.0} seeds/s, {hours:.1} hours simulated", totals.runs);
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

fn shrink_and_print(failure: &Failure, config: &Config, workload: &'static dyn Workload) {
    println!("{failure}");
    eprintln!("looking for a smaller run with the same fault …");
    let (smaller, failure) = sim::shrink(failure, config, workload);
    failure.trace.iter().for_each(|line| println!("{line}"));
    println!("\n{failure}\n\nTo repeat it:\n");
    println!(
        "    cargo run --release -p zk-simulator --features simulator --example simulate -- --workload {} --seed {} --trace{}",
        workload.name(),
        failure.seed,
        args::flags_for(&smaller)
    );
}
