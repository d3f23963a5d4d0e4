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

use std::{env, process::ExitCode, time::Duration};

use crate::parse_in_range;

const USAGE: &str = "usage: soak [--minutes N | --seconds N] [--round SECONDS] [--real] [--leak memory|client]";

struct Args {
    duration: Duration,
    /// How long each round creates and drops clients.
    round: Duration,
    /// Whether to use a real ZooKeeper instead of the in-memory server.
    real: bool,
    leak: Option<Leak>,
}

/// A deliberate leak, to test that it is noticed.
#[derive(Clone, Copy)]
enum Leak {
    /// 256 KiB in each round.
    Memory,
    /// A client in each round.
    Client,
}

impl Args {
    fn from_env() -> Result<Self, String> {
        let mut words = env::args().skip(1).peekable();
        let mut args =
            Self { duration: Duration::from_mins(30), round: Duration::from_secs(5), real: false, leak: None };
        let number = |value: &str| parse_in_range(value, 1_u64, 1_000_000);
        while let Some(flag) = words.next() {
            let value = words.next_if(|word| !word.starts_with("--")).unwrap_or_default();
            match (flag.as_str(), value.as_str()) {
                ("--minutes", value) => args.duration = Duration::from_secs(number(value)? * 60),
                ("--seconds", value) => args.duration = Duration::from_secs(number(value)?),
                ("--round", value) => args.round = Duration::from_secs(number(value)?),
                ("--real", "") => args.real = true,
                ("--leak", "memory") => args.leak = Some(Leak::Memory),
                ("--leak", "client") => args.leak = Some(Leak::Client),
                _ => return Err(format!("unknown flag: {flag} {value}")),
            }
        }
        Ok(args)
    }
}

/// Runs with the command-line arguments, and returns the exit code. `allocated`
/// returns how many bytes the process has allocated, which only its global allocator knows.
pub fn main(allocated: fn() -> usize) -> ExitCode {
    let args = match Args::from_env() {
        Ok(args) => args,
        Err(error) => {
            eprintln!("soak: {error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let trends = trend::trends(&rounds::run(&args, allocated));
    trends.iter().for_each(|trend| println!("{trend}"));
    if trends.iter().all(|trend| trend.is_flat()) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
