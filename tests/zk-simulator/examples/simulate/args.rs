//! The command-line flags of the `simulate` example.

use std::error::Error;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use clap::{Parser, builder::PossibleValuesParser};
use zk_simulator::sim::{self, Config, Fault, Faults, Refusal};

/// Simulates clients, servers and a faulty network once for each seed.
#[derive(Debug, Parser)]
#[command(name = "simulate", args_override_self = true, allow_negative_numbers = true)]
pub(crate) struct Args {
    /// Prints the names of the workloads.
    #[arg(long = "list", exclusive = true)]
    pub(crate) lists_workloads: bool,
    /// The seeds to run.
    #[arg(long, value_name = "FIRST..END", default_value = "0..10000", value_parser = parse_seed_range)]
    seeds: Range<u64>,
    /// Runs only this seed.
    #[arg(long, value_name = "N", overrides_with = "seeds", value_parser = clap::value_parser!(u64).range(..u64::MAX))]
    seed: Option<u64>,
    /// What the clients do.
    #[arg(long, value_name = "NAME", default_value = "mixed")]
    #[arg(value_parser = PossibleValuesParser::new(sim::workloads().map(|workload| workload.name())))]
    pub(crate) workload: String,
    /// Continues after a failure, and lists all failing seeds.
    #[arg(long = "keep-going")]
    pub(crate) keeps_going: bool,
    /// Prints every event.
    #[arg(long)]
    trace: bool,
    /// Prints the digest of each run instead of the coverage.
    #[arg(long = "digests")]
    pub(crate) prints_digests: bool,
    #[command(flatten)]
    overrides: Overrides,
}

/// The flags that set the clients, servers or faults.
#[derive(Debug, Default, PartialEq, clap::Args)]
struct Overrides {
    /// How many clients run at a time.
    #[arg(long, value_name = "N[..=M]", value_parser = parse_count_range)]
    clients: Option<RangeInclusive<usize>>,
    /// How many servers the ensemble has.
    #[arg(long, value_name = "N[..=M]", value_parser = parse_count_range)]
    servers: Option<RangeInclusive<usize>>,
    /// How long faults are injected.
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds)]
    fault_phase: Option<Duration>,
    /// The maximum number of faults.
    #[arg(long = "faults", value_name = "N")]
    fault_limit: Option<usize>,
    /// Kinds of faults to leave out.
    #[arg(long, value_name = "A,B,…", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(disabled_fault_names(Faults::NONE)))]
    without: Vec<String>,
}

impl Args {
    /// Returns the seeds to simulate, one run each.
    pub(crate) fn seeds(&self) -> Range<u64> {
        self.seed.map_or(self.seeds.clone(), |seed| seed..seed + 1)
    }

    /// Returns the settings of each run.
    pub(crate) fn config(&self) -> Config {
        let Overrides { clients, servers, fault_phase, fault_limit, without } = &self.overrides;
        let mut config = Config::default();
        config.clients = clients.clone().unwrap_or(config.clients);
        config.servers = servers.clone().unwrap_or(config.servers);
        config.fault_phase = fault_phase.unwrap_or(config.fault_phase);
        config.fault_limit = *fault_limit;
        config.faults = without.iter().fold(config.faults, |enabled, name| disable_fault(enabled, name));
        config.trace = self.trace;
        config
    }

    /// Returns whether no flag has set the clients, servers or faults. Only then can `simulate`
    /// require full coverage, because other settings may make some situations unreachable.
    pub(crate) fn has_default_config(&self) -> bool {
        self.overrides == Overrides::default()
    }
}

/// Returns the flags that reproduce `config`, each after a space. Omits default settings.
pub(crate) fn flags_for(config: &Config) -> String {
    let default = Config::default();
    let mut flags = String::new();
    if config.clients != default.clients {
        flags += &format!(" --clients {}..={}", config.clients.start(), config.clients.end());
    }
    if config.servers != default.servers {
        flags += &format!(" --servers {}..={}", config.servers.start(), config.servers.end());
    }
    if config.fault_phase != default.fault_phase {
        flags += &format!(" --fault-phase {}", config.fault_phase.as_secs_f64());
    }
    if let Some(limit) = config.fault_limit {
        flags += &format!(" --faults {limit}");
    }
    let disabled = disabled_fault_names(config.faults);
    if !disabled.is_empty() {
        flags += &format!(" --without {}", disabled.join(","));
    }
    flags
}

/// Removes a fault by its name. The simulator has two enums for faults: `Refusal` for those in
/// which servers refuse requests, such as throttling, and `Fault` for the rest.
fn disable_fault(enabled: Faults, name: &str) -> Faults {
    match Fault::named(name) {
        Some(fault) => enabled.without(fault),
        None => enabled.without_refusal(Refusal::named(name).expect("clap has checked the name")),
    }
}

fn disabled_fault_names(enabled: Faults) -> Vec<&'static str> {
    let enabled_refusals: Vec<Refusal> = enabled.refusals().collect();
    let faults = Faults::ALL.iter().filter(|fault| !enabled.contains(*fault));
    let refusals = Faults::ALL.refusals().filter(|refusal| !enabled_refusals.contains(refusal));
    faults.map(Fault::name).chain(refusals.map(Refusal::name)).collect()
}

type Parsed<T> = Result<T, Box<dyn Error + Send + Sync>>;

fn parse_seed_range(text: &str) -> Parsed<Range<u64>> {
    let (first, end) = text.split_once("..").ok_or("a range is written FIRST..END")?;
    let seeds: Range<u64> = first.parse()?..end.parse()?;
    if seeds.is_empty() {
        return Err("there is no seed in this range".into());
    }
    Ok(seeds)
}

fn parse_seconds(text: &str) -> Parsed<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse()?)?)
}

/// Parses `N` or `N..=M` as a non-empty range of positive counts.
fn parse_count_range(text: &str) -> Parsed<RangeInclusive<usize>> {
    let (min, max) = text.split_once("..=").unwrap_or((text, text));
    let min = min.parse()?;
    let max = max.parse()?;
    if min == 0 || min > max {
        return Err("there must be one at least".into());
    }
    Ok(min..=max)
}
