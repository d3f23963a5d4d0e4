//! Runs the benchmark's client programs, and reports the results. `bench/run` builds them first.
//! `bench/run --help` lists the arguments.

mod clients;
mod contention;
mod fleet;
mod options;
mod paired;
mod plan;
mod plot;
mod process;
mod programs;
mod proxy;
mod results;
mod round;
mod servers;
mod table;

use std::{error::Error, fs, path::Path, process::Command, thread};

use clap::Parser;

use crate::{contention::cases::Case, options::Options, plan::Plan, results::Results};

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

fn main() -> Result<()> {
    let options = Options::parse();
    let plans = plan::selected(&options)?;
    if let Some(reference) = &options.against {
        return update_ratios(plans, reference, &options);
    }
    let contention_cases = contention::cases::selected(&options);
    if options.only_draws || !plans.is_empty() || !contention_cases.is_empty() {
        update_results(plans, contention_cases, &options)?;
    }
    if !options.only_draws {
        // Returns at once unless the workload `fleet` is selected.
        fleet::run(&options, &describe_machine())?;
    }
    Ok(())
}

/// Measures single clients (`plans`) and competing workers (`contention_cases`), and updates the
/// JSON, tables and diagrams.
fn update_results(plans: Vec<&Plan>, contention_cases: Vec<&Case>, options: &Options) -> Result<()> {
    fs::create_dir_all(&options.out)?;
    let path = options.out.join(if options.uses_real_server { "real.json" } else { "results.json" });
    let mut results = if path.exists() { Results::read(&path)? } else { Results::default() };
    if !options.only_draws {
        measure_clients(plans, options, &mut results, &path)?;
        measure_contention(contention_cases, options, &mut results, &path)?;
    }
    let table = table::render(&results);
    println!("{table}");
    fs::write(path.with_extension("md"), table)?;
    plot::draw(&results, &options.out, options.uses_real_server)?;
    Ok(())
}

/// Compares single clients with `reference`, and updates the JSON and tables of that comparison.
fn update_ratios(plans: Vec<&Plan>, reference: &str, options: &Options) -> Result<()> {
    if let Some(name) = options.workloads.iter().find(|name| plan::find(name).is_none()) {
        return Err(format!("--against does not support the workload {name}").into());
    }
    fs::create_dir_all(&options.out)?;
    let prefix = if options.uses_real_server { "real-" } else { "" };
    let path = options.out.join(format!("{prefix}against-{reference}.json"));
    let mut results = if path.exists() { Results::read(&path)? } else { Results::default() };
    if !options.only_draws {
        measure_clients(plans, options, &mut results, &path)?;
    }
    let table = paired::render(&results, reference);
    println!("{table}");
    fs::write(path.with_extension("md"), table)?;
    Ok(())
}

/// Saves the results to `path` after each workload, in case a later one fails.
fn measure_clients(plans: Vec<&Plan>, options: &Options, results: &mut Results, path: &Path) -> Result<()> {
    if plans.is_empty() {
        return Ok(());
    }
    let clients = clients::find(options)?;
    results.machine = describe_machine();
    for client in &clients.missing {
        println!("not measured: {client}");
    }
    results.missing = clients.missing;
    for plan in plans {
        results.replace(plan.name, round::measure(plan, &clients.found, options)?);
        results.write(path)?;
    }
    servers::remove_temp_files();
    Ok(())
}

fn measure_contention(cases: Vec<&Case>, options: &Options, results: &mut Results, path: &Path) -> Result<()> {
    if cases.is_empty() {
        return Ok(());
    }
    let bench = contention::Bench::start(options)?;
    results.machine = describe_machine();
    for case in cases {
        results.replace(case.name, bench.measure(case, options)?);
        results.write(path)?;
    }
    Ok(())
}

fn describe_machine() -> String {
    let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model =
        cpus.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": ")).map_or("", |(_, name)| name);
    let system = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let rust = output_of("rustc", &["--version"]);
    let count = thread::available_parallelism().map_or(1, usize::from);
    format!("{count} cores of {model}, Linux {}, {rust}, with {}", system.trim(), describe_version())
}

fn describe_version() -> String {
    let package = output_of("cargo", &["pkgid", "--offline", "zk-proto"]);
    let version = package.rsplit(['#', '@']).next().unwrap_or_default();
    let commit = output_of("git", &["rev-parse", "--short", "HEAD"]);
    // Looks only at the crates, because a run itself changes the results.
    let is_modified = !output_of("git", &["status", "--porcelain", "--", ":/zk-*", ":/internal"]).is_empty();
    format!("zk-proto {version} (commit {commit}{})", if is_modified { ", modified" } else { "" })
}

/// Returns what a program prints, or "unknown" if it fails.
fn output_of(program: &str, args: &[&str]) -> String {
    match Command::new(program).args(args).current_dir(env!("CARGO_MANIFEST_DIR")).output() {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        _ => "unknown".to_owned(),
    }
}
