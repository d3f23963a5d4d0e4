//! Creates and drops clients on tokio, async-std and blocking threads for a given time, and checks
//! that the resource use does not grow.
//!
//! ```text
//! cargo run --release -p zk-tests --bin soak -- --minutes 30
//! cargo run --release -p zk-tests --bin soak -- --minutes 10 --real
//! cargo run --release -p zk-tests --bin soak -- --seconds 20 --leak memory
//! ```
//!
//! The test runs in rounds. Each round uses clients for a few seconds, with cancellations,
//! disconnects and session expiries. It then waits until all clients and sessions are gone, and
//! measures the memory, descriptors and threads of the process. After a warm-up, these must not
//! rise; see `trend.rs` for the limits. The exit code is 1 if something grows.

mod measure;
mod rounds;
mod scenarios;
mod trend;

use std::{process::ExitCode, time::Duration};

use clap::{Parser, ValueEnum};

use crate::in_range;

/// Creates and drops clients, and checks that the resource use does not grow.
#[derive(Parser)]
#[command(name = "soak", args_override_self = true)]
struct Args {
    /// How long the test runs.
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = in_range::<u64>(1..=1_000_000))]
    minutes: u64,
    /// The same in seconds.
    #[arg(long, value_name = "N", overrides_with = "minutes", value_parser = parse_seconds)]
    seconds: Option<Duration>,
    /// How long each round creates and drops clients.
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = parse_seconds)]
    round: Duration,
    /// Uses a real ZooKeeper instead of the in-memory server.
    #[arg(long)]
    real: bool,
    /// A deliberate leak, to test that it is noticed.
    #[arg(long)]
    leak: Option<Leak>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Leak {
    /// 256 KiB in each round.
    Memory,
    /// A client in each round.
    Client,
}

impl Args {
    fn duration(&self) -> Duration {
        self.seconds.unwrap_or(Duration::from_mins(self.minutes))
    }
}

fn parse_seconds(text: &str) -> Result<Duration, String> {
    in_range(1..=1_000_000)(text).map(Duration::from_secs)
}

/// Runs with the command-line arguments, and returns the exit code. `allocated`
/// returns how many bytes the process has allocated, which only its global allocator knows.
pub fn main(allocated: fn() -> usize) -> ExitCode {
    let args = Args::parse();
    let trends = trend::trends(&rounds::run(&args, allocated));
    trends.iter().for_each(|trend| println!("{trend}"));
    if trends.iter().all(|trend| trend.is_flat()) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
