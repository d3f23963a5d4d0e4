//! The settings of a run, and the flags that set them.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use super::{client_process::Adapter, faults::Fault};
use crate::in_range;

/// Runs clients against real servers under injected faults, and checks their guarantees.
#[derive(Parser)]
#[command(name = "chaos", args_override_self = true)]
pub(crate) struct Plan {
    /// How long faults are injected.
    #[arg(long, value_name = "N", default_value_t = 10.0, value_parser = in_range::<f64>(0.1..=1_440.0))]
    pub(crate) minutes: f64,
    /// The same in seconds.
    #[arg(long, value_name = "N", overrides_with = "minutes", value_parser = in_range::<f64>(5.0..=86_400.0))]
    pub(crate) seconds: Option<f64>,
    /// Decides the faults, and what clients do.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) seed: u64,
    /// The number of servers, 3 to 7.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = in_range::<usize>(3..=7))]
    pub(crate) servers: usize,
    /// `all`, or a comma-separated list of `tokio`, `async-std` and `blocking`.
    #[arg(long = "adapter", value_name = "NAMES", default_value = "all", value_parser = parse_adapters)]
    pub(crate) adapters: Box<[Adapter]>,
    /// The number of clients on each adapter, 1 to 90.
    // A client id has two decimal digits for the client's number.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = in_range::<u32>(1..=90))]
    pub(crate) clients: u32,
    /// Register reads and writes a second, of all clients together.
    #[arg(long, value_name = "N", default_value_t = 600, value_parser = in_range::<u32>(3..=100_000))]
    pub(crate) rate: u32,
    /// Where faults are injected. `leader` only deposes leaders.
    #[arg(long, value_name = "WHERE", default_value = "all")]
    pub(crate) faults_in: FaultsIn,
    /// The session timeout, 2 to 60.
    #[arg(long = "timeout", value_name = "SECONDS", default_value = "6", value_parser = parse_session_timeout)]
    pub(crate) session_timeout: Duration,
    /// Where the history and the servers' logs are saved after a violation.
    #[arg(long, value_name = "DIR", default_value = "target/chaos")]
    pub(crate) out: PathBuf,
    /// A bug to enable in the client, if `.ci/tools/with-injected-bugs` has built it.
    #[arg(long, value_name = "NAME", value_parser = parse_injected_bug)]
    pub(crate) injected_bug: Option<String>,
    /// Multiplies all pauses between operations, and so also divides `rate`.
    #[arg(skip = 1_u32)]
    pub(crate) pause_factor: u32,
    /// Whether clients also run [rounds](super::history::Call::Round) of every recipe. No flag sets
    /// this, because some calls of a round trust `sync`, which a deposed leader breaks.
    #[arg(skip)]
    pub(crate) has_rounds: bool,
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum FaultsIn {
    Servers,
    Clients,
    Leader,
    All,
}

impl Default for Plan {
    fn default() -> Self {
        Self::parse_from(["chaos"])
    }
}

impl Plan {
    /// Returns how long faults are injected.
    pub(crate) fn duration(&self) -> Duration {
        Duration::from_secs_f64(self.seconds.unwrap_or(self.minutes * 60.0))
    }

    pub(crate) fn server_faults(&self) -> &'static [Fault] {
        match self.faults_in {
            FaultsIn::Servers | FaultsIn::All => &Fault::SERVER_FAULTS,
            FaultsIn::Leader => &[Fault::LeaderDeposed],
            FaultsIn::Clients => &[],
        }
    }

    pub(crate) fn has_client_faults(&self) -> bool {
        matches!(self.faults_in, FaultsIn::Clients | FaultsIn::All)
    }
}

fn parse_session_timeout(seconds: &str) -> Result<Duration, String> {
    in_range(2.0..=60.0)(seconds).map(Duration::from_secs_f64)
}

fn parse_injected_bug(name: &str) -> Result<String, &'static str> {
    if !cfg!(zk_broken) {
        return Err("the client has no injected bugs: build it with .ci/tools/with-injected-bugs");
    }
    Ok(name.to_owned())
}

fn parse_adapters(names: &str) -> Result<Box<[Adapter]>, String> {
    if names == "all" { Ok(Adapter::ALL.into()) } else { names.split(',').map(adapter).collect() }
}

fn adapter(name: &str) -> Result<Adapter, String> {
    Adapter::ALL
        .into_iter()
        .find(|adapter| adapter.name() == name)
        .ok_or_else(|| format!("there is no adapter {name:?}"))
}
