//! The settings of a run, and the flags that set them.

use std::path::PathBuf;
use std::time::Duration;

use super::{client_process::Adapter, faults::Fault};
use crate::parse_in_range;

pub(crate) const HELP: &str = "\
Usage: chaos [flags]

  --minutes N         how long there are faults (default 10)
  --seconds N         the same in seconds
  --seed N            decides on faults and what clients do (default 1)
  --servers N         how many servers, 3 to 7 (default 3)
  --adapter NAMES     all, or some of tokio, async-std, blocking, with commas between (default all)
  --clients N         how many clients each adapter has, 1 to 90 (default 3)
  --rate N            reads and writes of registers a second, all together (default 600)
  --faults-in WHERE   where faults happen: servers, clients, or all (default all); leader only deposes leaders
  --timeout SECONDS   the timeout of sessions, 2 to 60 (default 6)
  --out DIR           where the history and the servers' logs go after a violation (default target/chaos)
  --injected-bug NAME a bug to enable in the client, if .ci/tools/with-injected-bugs has built it
  --help              this text";

/// The settings of a run, as [`HELP`] describes them.
pub(crate) struct Plan {
    pub(crate) duration: Duration,
    pub(crate) seed: u64,
    pub(crate) servers: usize,
    pub(crate) adapters: Vec<Adapter>,
    pub(crate) clients: u32,
    pub(crate) rate: u32,
    /// Multiplies all pauses between operations, and so also divides `rate`. No flag sets this.
    pub(crate) pause_factor: u32,
    pub(crate) server_faults: &'static [Fault],
    pub(crate) has_client_faults: bool,
    pub(crate) session_timeout: Duration,
    /// Whether clients also run [rounds](super::history::Call::Round) of every recipe. No flag sets
    /// this, because some calls of a round trust `sync`, which a deposed leader breaks.
    pub(crate) has_rounds: bool,
    pub(crate) out: PathBuf,
    pub(crate) injected_bug: Option<String>,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            duration: Duration::from_mins(10),
            seed: 1,
            servers: 3,
            adapters: Adapter::ALL.to_vec(),
            clients: 3,
            rate: 600,
            pause_factor: 1,
            server_faults: &Fault::SERVER_FAULTS,
            has_client_faults: true,
            session_timeout: Duration::from_secs(6),
            has_rounds: false,
            out: PathBuf::from("target/chaos"),
            injected_bug: None,
        }
    }
}

impl Plan {
    /// Parses flags. The error names the wrong one.
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut plan = Self::default();
        while let Some(flag) = args.next() {
            let value = args.next().ok_or_else(|| format!("{flag} needs a value"))?;
            plan.set(&flag, &value).map_err(|error| format!("{flag}: {error}"))?;
        }
        Ok(plan)
    }

    fn set(&mut self, flag: &str, value: &str) -> Result<(), String> {
        match flag {
            "--minutes" => self.duration = Duration::from_secs_f64(parse_in_range(value, 0.1, 1_440.0)? * 60.0),
            "--seconds" => self.duration = Duration::from_secs_f64(parse_in_range(value, 5.0, 86_400.0)?),
            "--seed" => self.seed = parse_in_range(value, 0, u64::MAX)?,
            "--servers" => self.servers = parse_in_range(value, 3, 7)?,
            "--adapter" if value == "all" => self.adapters = Adapter::ALL.to_vec(),
            "--adapter" => self.adapters = value.split(',').map(adapter).collect::<Result<_, _>>()?,
            // A client id has two decimal digits for the client's number.
            "--clients" => self.clients = parse_in_range(value, 1, 90)?,
            "--rate" => self.rate = parse_in_range(value, 3, 100_000)?,
            "--faults-in" => {
                self.server_faults = match value {
                    "servers" | "all" => &Fault::SERVER_FAULTS,
                    "leader" => &[Fault::LeaderDeposed],
                    "clients" => &[],
                    _ => return Err("expected servers, clients, leader, or all".to_owned()),
                };
                self.has_client_faults = matches!(value, "clients" | "all");
            }
            "--timeout" => self.session_timeout = Duration::from_secs_f64(parse_in_range(value, 2.0, 60.0)?),
            "--out" => self.out = PathBuf::from(value),
            "--injected-bug" if cfg!(zk_broken) => self.injected_bug = Some(value.to_owned()),
            "--injected-bug" => {
                return Err("the client has no injected bugs: build it by .ci/tools/with-injected-bugs".to_owned());
            }
            _ => return Err("there is no such flag".to_owned()),
        }
        Ok(())
    }
}

fn adapter(name: &str) -> Result<Adapter, String> {
    Adapter::ALL
        .into_iter()
        .find(|adapter| adapter.name() == name)
        .ok_or_else(|| format!("there is no adapter {name:?}"))
}
