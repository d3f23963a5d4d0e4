//! The command-line flags of the `simulate` example.

use std::ops::{Range, RangeInclusive};
use std::str::FromStr;
use std::time::Duration;

use zk_simulator::sim::{self, Config, Fault, Faults, Refusal};

/// The text of `--help`.
pub(crate) const HELP: &str = "\
Usage: simulate [--seeds FIRST..END | --seed N] [flags]
       simulate --list, which prints the names of the workloads

  --seeds FIRST..END  the seeds to run (default 0..10000)
  --seed N            one run
  --workload NAME     what the clients do (default mixed)
  --keep-going        continue after a failure, and list all failing seeds
  --trace             tell everything that happens
  --digests           print the digest of each run instead of the coverage
  --clients N[..=M]   how many clients there are at a time
  --servers N[..=M]   how many servers there are
  --fault-phase SECONDS
                      how long faults are injected
  --faults N          how many faults there are at most
  --without A,B,…     kinds of faults to leave out
  --help              this text";

/// The parsed flags.
#[derive(Clone, Debug)]
pub(crate) struct Args {
    /// The seeds to simulate, one run each.
    pub(crate) seeds: Range<u64>,
    /// The name of the workload.
    pub(crate) workload: String,
    /// The settings of each run.
    pub(crate) config: Config,
    /// Whether no flag has set the clients, servers or faults. Only then can `simulate` require
    /// full coverage, because other settings may make some situations unreachable.
    pub(crate) has_default_config: bool,
    /// Whether to print a hash of each run instead of the coverage.
    pub(crate) prints_digests: bool,
    /// Whether to run the remaining seeds after a failure.
    pub(crate) keeps_going: bool,
}

impl Args {
    /// Parses a command line. Returns `None` for `--help`. An error names the wrong flag.
    pub(crate) fn parse(mut words: impl Iterator<Item = String>) -> Result<Option<Self>, String> {
        let mut args = Self {
            seeds: 0..10_000,
            workload: "mixed".to_owned(),
            config: Config::default(),
            has_default_config: true,
            prints_digests: false,
            keeps_going: false,
        };
        while let Some(flag) = words.next() {
            match flag.as_str() {
                "--help" | "-h" => return Ok(None),
                "--trace" => args.config.trace = true,
                "--keep-going" => args.keeps_going = true,
                "--digests" => args.prints_digests = true,
                _ => args.set_value(&flag, words.next().as_deref())?,
            }
        }
        Ok(Some(args))
    }

    /// Applies a flag that takes a value.
    fn set_value(&mut self, flag: &str, value: Option<&str>) -> Result<(), String> {
        match flag {
            "--seed" => self.seeds = parse_value(flag, value, parse_seed)?,
            "--seeds" => self.seeds = parse_value(flag, value, parse_seed_range)?,
            "--workload" => self.workload = parse_value(flag, value, parse_workload)?,
            _ => self.set_config_value(flag, value)?,
        }
        Ok(())
    }

    /// Applies a flag that sets the clients, servers or faults.
    fn set_config_value(&mut self, flag: &str, value: Option<&str>) -> Result<(), String> {
        self.has_default_config = false;
        let config = &mut self.config;
        match flag {
            "--clients" => config.clients = parse_value(flag, value, parse_count_range)?,
            "--servers" => config.servers = parse_value(flag, value, parse_count_range)?,
            "--fault-phase" => config.fault_phase = parse_value(flag, value, parse_seconds)?,
            "--faults" => config.fault_limit = Some(parse_value(flag, value, parse_number)?),
            "--without" => config.faults = parse_value(flag, value, |names| disable_faults(config.faults, names))?,
            _ => return Err(format!("there is no flag {flag}")),
        }
        Ok(())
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

/// Removes faults by their comma-separated names. The simulator has two enums for them: `Refusal`
/// for those in which servers refuse requests, such as throttling, and `Fault` for the rest.
fn disable_faults(mut enabled: Faults, names: &str) -> Result<Faults, String> {
    for name in names.split(',') {
        if let Some(fault) = Fault::named(name) {
            enabled = enabled.without(fault);
        } else if let Some(refusal) = Refusal::named(name) {
            enabled = enabled.without_refusal(refusal);
        } else {
            return Err(format!("there is no fault {name}"));
        }
    }
    Ok(enabled)
}

fn disabled_fault_names(enabled: Faults) -> Vec<&'static str> {
    let enabled_refusals: Vec<Refusal> = enabled.refusals().collect();
    let faults = Faults::ALL.iter().filter(|fault| !enabled.contains(*fault));
    let refusals = Faults::ALL.refusals().filter(|refusal| !enabled_refusals.contains(refusal));
    faults.map(Fault::name).chain(refusals.map(Refusal::name)).collect()
}

/// Calls `parse` on a flag's value, and names the flag in any error.
fn parse_value<T>(flag: &str, value: Option<&str>, parse: impl Fn(&str) -> Result<T, String>) -> Result<T, String> {
    let value = value.ok_or_else(|| format!("{flag} wants a value"))?;
    parse(value).map_err(|reason| format!("{flag} {value}: {reason}"))
}

/// Parses `N` as the range `N..N + 1`, which rules out `u64::MAX`.
fn parse_seed(text: &str) -> Result<Range<u64>, String> {
    let seed: u64 = parse_number(text)?;
    let end = seed.checked_add(1).ok_or("the greatest number of all is not a seed")?;
    Ok(seed..end)
}

fn parse_seed_range(text: &str) -> Result<Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("a range is written FIRST..END")?;
    let seeds: Range<u64> = parse_number(first)?..parse_number(end)?;
    if seeds.is_empty() {
        return Err("there is no seed in this range".to_owned());
    }
    Ok(seeds)
}

fn parse_workload(name: &str) -> Result<String, String> {
    sim::workload(name).ok_or("there is no such workload")?;
    Ok(name.to_owned())
}

fn parse_seconds(text: &str) -> Result<Duration, String> {
    Duration::try_from_secs_f64(parse_number(text)?).map_err(|error| error.to_string())
}

fn parse_number<T: FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{text:?} is not such a number"))
}

/// Parses `N` or `N..=M` as a non-empty range of positive counts.
fn parse_count_range(text: &str) -> Result<RangeInclusive<usize>, String> {
    let (min, max) = text.split_once("..=").unwrap_or((text, text));
    let min = parse_number(min)?;
    let max = parse_number(max)?;
    if min == 0 || min > max {
        return Err("there must be one at least".to_owned());
    }
    Ok(min..=max)
}
