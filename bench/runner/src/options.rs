//! The arguments of the runner.

use std::{env, num::NonZeroUsize, path::PathBuf};

use crate::Result;

pub(crate) struct Options {
    pub(crate) rounds: usize,
    /// The selected workloads, or empty for all.
    pub(crate) workloads: Vec<String>,
    /// The selected clients, or empty for all.
    pub(crate) clients: Vec<String>,
    /// The client by whose figures those of the others are divided, round by round.
    pub(crate) against: Option<String>,
    /// The folder for the results.
    pub(crate) out: PathBuf,
    /// A factor for the number of operations.
    pub(crate) scale: f64,
    /// The number of clients in the workload `fleet`.
    pub(crate) fleet_size: usize,
    /// Whether to use a real ZooKeeper instead of `bench-server`.
    pub(crate) uses_real_server: bool,
    /// Whether to render the saved results without measuring.
    pub(crate) only_draws: bool,
}

impl Options {
    pub(crate) fn from_args() -> Result<Self> {
        let mut options = Self {
            rounds: 5,
            workloads: Vec::new(),
            clients: Vec::new(),
            against: None,
            out: default_out(),
            scale: 1.0,
            fleet_size: 100,
            uses_real_server: false,
            only_draws: false,
        };
        let mut args = env::args().skip(1);
        while let Some(name) = args.next() {
            let mut value = || args.next().ok_or(format!("{name} wants a value"));
            let list = |text: String| text.split(',').map(str::to_owned).collect();
            match name.as_str() {
                "--rounds" => options.rounds = value()?.parse::<NonZeroUsize>()?.get(),
                "--workloads" => options.workloads = list(value()?),
                "--clients" => options.clients = list(value()?),
                "--against" => options.against = Some(value()?),
                "--out" => options.out = value()?.into(),
                "--scale" => options.scale = value()?.parse()?,
                "--fleet-size" => options.fleet_size = value()?.parse::<NonZeroUsize>()?.get(),
                "--real" => options.uses_real_server = true,
                "--draw" => options.only_draws = true,
                _ => return Err(format!("what is {name}?").into()),
            }
        }
        Ok(options)
    }

    pub(crate) fn selects_client(&self, client: &str) -> bool {
        self.clients.is_empty() || self.clients.iter().chain(&self.against).any(|name| name == client)
    }

    /// Returns whether `out` is `bench/results`, so that a run replaces the repository's results.
    pub(crate) fn has_default_out(&self) -> bool {
        self.out == default_out()
    }
}

fn default_out() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../results")
}
