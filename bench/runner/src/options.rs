//! The arguments of the runner.

use std::path::{Path, PathBuf};

use clap::{ArgAction, Parser, builder::RangedU64ValueParser};

const DEFAULT_OUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../results");

/// Runs the benchmark's client programs, and reports the results.
#[derive(Parser)]
#[command(bin_name = "bench/run", args_override_self = true)]
pub(crate) struct Options {
    /// Measures each client N times.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = positive())]
    pub(crate) rounds: usize,
    /// Selects workloads, such as `latency,reads`. The default is all.
    #[arg(long, value_delimiter = ',', action = ArgAction::Set)]
    pub(crate) workloads: Vec<String>,
    /// Selects clients, such as `baseline,zk-tokio-ct`. The default is all.
    #[arg(long, value_delimiter = ',', action = ArgAction::Set)]
    pub(crate) clients: Vec<String>,
    /// Reports each round's ratio to this client and to the best peer, in separate files.
    #[arg(long, value_name = "CLIENT")]
    pub(crate) against: Option<String>,
    /// The folder for the results.
    #[arg(long, value_name = "FOLDER", default_value = DEFAULT_OUT)]
    pub(crate) out: PathBuf,
    /// Multiplies the number of operations, for example by 0.1.
    #[arg(long, value_name = "X", default_value_t = 1.0)]
    pub(crate) scale: f64,
    /// The number of clients in the workload `fleet`.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = positive())]
    pub(crate) fleet_size: usize,
    /// Uses a real ZooKeeper instead of `bench-server`.
    #[arg(long = "real")]
    pub(crate) uses_real_server: bool,
    /// Renders the saved results again, and measures nothing.
    #[arg(long = "draw")]
    pub(crate) only_draws: bool,
}

impl Options {
    pub(crate) fn selects_client(&self, client: &str) -> bool {
        self.clients.is_empty() || self.clients.iter().chain(&self.against).any(|name| name == client)
    }

    /// Returns whether `out` is `bench/results`, so that a run replaces the repository's results.
    pub(crate) fn has_default_out(&self) -> bool {
        self.out == Path::new(DEFAULT_OUT)
    }
}

fn positive() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..)
}
