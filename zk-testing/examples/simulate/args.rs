//! The command-line flags of the `simulate` example.

use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use zk_testing::sim::{self, Config, Fault, Faults, Refusal};

/// The text of `--help`.
pub(crate) const HELP: &str = "\
Usage: simulate [--seeds FIRST..END | --seed N] [flags]
       simulate --list, which prints the names of the workloads

  --seeds FIRST..END  the worlds to run (default 0..10000)
  --seed N            one world
  --workload NAME     what the clients do (default mixed)
  --trace             tell everything that happens
  --digests           print the digest of each world instead of the coverage
  --clients N[..=M]   how many clients there are at a time
  --servers N[..=M]   how many servers there are
  --trouble SECONDS   how long things go wrong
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
    /// Whether the runs use the default clients, servers and faults. `--trace` does not affect
    /// this.
    pub(crate) is_default: bool,
    /// Whether to print the digest of each run instead of the coverage.
    pub(crate) prints_digests: bool,
}

impl Args {
    /// Parses flags. Returns `None` if help is asked for.
    ///
    /// # Errors
    ///
    /// With a message that names the wrong flag.
    pub(crate) fn parse(args: impl Iterator<Item = String>) -> Result<Option<Self>, String> {
        let workload = "mixed".to_owned();
        let config = Config::default();
        let mut parsed = Self { seeds: 0..10_000, workload, config, is_default: true, prints_digests: false };
        let mut args = args;
        while let Some(flag) = args.next() {
            if flag == "--help" || flag == "-h" {
                return Ok(None);
            }
            if flag == "--trace" {
                parsed.config.trace = true;
                continue;
            }
            if flag == "--digests" {
                parsed.prints_digests = true;
                continue;
            }
            let known =
                ["--seeds", "--seed", "--workload", "--clients", "--servers", "--trouble", "--faults", "--without"];
            if !known.contains(&flag.as_str()) {
                return Err(format!("there is no flag {flag}"));
            }
            let value = args.next().ok_or_else(|| format!("{flag} wants a value"))?;
            parsed.set(&flag, &value).map_err(|what| format!("{flag} {value}: {what}"))?;
        }
        Ok(Some(parsed))
    }

    /// Applies a flag that takes a value.
    fn set(&mut self, flag: &str, value: &str) -> Result<(), String> {
        let config = &mut self.config;
        self.is_default &= matches!(flag, "--seeds" | "--seed" | "--workload");
        match flag {
            "--seed" => {
                let seed: u64 = number(value)?;
                self.seeds = seed..seed.checked_add(1).ok_or("the greatest number of all is not a seed")?;
            }
            "--seeds" => {
                let (first, end) = value.split_once("..").ok_or("a range is written FIRST..END")?;
                self.seeds = number(first)?..number(end)?;
                if self.seeds.is_empty() {
                    return Err("there is no seed in this range".to_owned());
                }
            }
            "--workload" => {
                sim::workload(value).ok_or("there is no such workload")?;
                value.clone_into(&mut self.workload);
            }
            "--clients" => config.clients = range(value)?,
            "--servers" => config.servers = range(value)?,
            "--trouble" => {
                let seconds: f64 = number(value)?;
                config.trouble = Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())?;
            }
            "--faults" => config.fault_limit = Some(number(value)?),
            _ => {
                // The remaining flag is `--without`. Each name is either a `Fault` or a `Refusal`,
                // a kind of fault in which servers refuse requests.
                for name in value.split(',') {
                    config.faults = match (Fault::named(name), Refusal::named(name)) {
                        (Some(fault), _) => config.faults.without(fault),
                        (None, Some(refusal)) => config.faults.without_refusal(refusal),
                        (None, None) => return Err(format!("there is no fault {name}")),
                    };
                }
            }
        }
        Ok(())
    }
}

fn number<T: FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{text:?} is not such a number"))
}

/// Parses `N` or `N..=M` as a non-empty range of positive counts.
fn range(text: &str) -> Result<std::ops::RangeInclusive<usize>, String> {
    let (min, max) = text.split_once("..=").unwrap_or((text, text));
    let min = number(min)?;
    let max = number(max)?;
    if min == 0 || min > max {
        return Err("there must be one at least".to_owned());
    }
    Ok(min..=max)
}

/// Returns the flags for everything in a configuration that is not the default.
pub(crate) fn flags(config: &Config) -> String {
    let default = Config::default();
    let mut flags = String::new();
    for (name, actual, default_range) in
        [("clients", &config.clients, &default.clients), ("servers", &config.servers, &default.servers)]
    {
        if actual != default_range {
            flags += &format!(" --{name} {}..={}", actual.start(), actual.end());
        }
    }
    if config.trouble != default.trouble {
        flags += &format!(" --trouble {}", config.trouble.as_secs_f64());
    }
    if let Some(limit) = config.fault_limit {
        flags += &format!(" --faults {limit}");
    }
    // `--without` lists the disabled faults, and then the disabled refusals.
    let faults = Faults::ALL.iter().filter(|fault| !config.faults.contains(*fault)).map(Fault::name);
    // Starts from `Faults::ALL` and removes each enabled refusal, which leaves the disabled ones.
    let refusals = config.faults.refusals().fold(Faults::ALL, Faults::without_refusal).refusals();
    let without: Vec<&str> = faults.chain(refusals.map(Refusal::name)).collect();
    if !without.is_empty() {
        flags += &format!(" --without {}", without.join(","));
    }
    flags
}
