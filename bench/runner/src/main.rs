//! Runs the benchmark's client programs, and reports the results. `bench/run` builds them first.
//!
//! | argument | effect |
//! |---|---|
//! | `--rounds N` | measures each client N times |
//! | `--workloads latency,reads` | selects workloads |
//! | `--clients baseline,zk-tokio-ct` | selects clients |
//! | `--out FOLDER` | writes the results there |
//! | `--scale X` | multiplies the number of operations, for example by 0.1 |
//! | `--real` | uses a real ZooKeeper instead of `bench-server` |
//! | `--draw` | renders the saved results again, and measures nothing |
//! | `--fleet-size N` | sets the number of clients in the workload `fleet` |

mod clients;
mod contention;
mod fleet;
mod options;
mod plan;
mod plot;
mod process;
mod proxy;
mod results;
mod round;
mod servers;
mod table;

use std::{error::Error, fs, process::Command, thread};

use crate::{contention::rows::Row, options::Options, plan::Plan, results::Results};

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

fn main() -> Result<()> {
    let options = Options::from_args()?;
    // There are three kinds of workloads. A *plan* measures each client library alone. A *row* lets
    // workers compete for a recipe, such as a lock. `fleet` runs many clients at once.
    let plans = plan::plans(&options)?;
    let rows = contention::rows::selected(&options);
    if options.only_draws || !plans.is_empty() || !rows.is_empty() {
        update_results(plans, rows, &options)?;
    }
    if !options.only_draws {
        fleet::run(&options, &describe_machine())?;
    }
    Ok(())
}

/// Measures the selected workloads except `fleet`, and updates the JSON, tables and diagrams.
fn update_results(plans: Vec<&Plan>, rows: Vec<&Row>, options: &Options) -> Result<()> {
    fs::create_dir_all(&options.out)?;
    let path = options.out.join(if options.is_real { "real.json" } else { "results.json" });
    let mut results = if path.exists() { Results::read(&path)? } else { Results::default() };
    if !options.only_draws && !plans.is_empty() {
        let clients = clients::find(options)?;
        results.machine = describe_machine();
        for client in &clients.missing {
            println!("not measured: {}", client);
        }
        results.missing = clients.missing;
        for plan in plans {
            let measured = round::measure(plan, &clients.found, options)?;
            results.replace(plan.name, measured);
            // Saves the results so far, in case a later workload fails.
            results.write(&path)?;
        }
        servers::remove_temp_files();
    }
    if !options.only_draws && !rows.is_empty() {
        let bench = contention::Bench::start(options)?;
        results.machine = describe_machine();
        for row in rows {
            results.replace(row.name, bench.measure(row, options)?);
            results.write(&path)?;
        }
    }
    let table = table::render(&results);
    println!("{table}");
    fs::write(path.with_extension("md"), table)?;
    plot::draw(&results, &options.out, options.is_real)?;
    Ok(())
}

/// Returns a line about the machine.
fn describe_machine() -> String {
    let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model =
        cpus.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": ")).map_or("", |(_, name)| name);
    let system = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let rust = Command::new("rustc").arg("--version").output().map(|output| output.stdout).unwrap_or_default();
    let rust = String::from_utf8_lossy(&rust);
    let count = thread::available_parallelism().map_or(1, usize::from);
    format!("{count} cores of {model}, Linux {}, {}", system.trim(), rust.trim())
}
