//! Stores the measured samples, computes their medians, and saves them as JSON.

use std::{collections::BTreeMap, fs, path::Path};

use serde_json::{Value, json};

use crate::{Result, clients::BASELINE, round::Samples};

#[derive(Default)]
pub(crate) struct Results {
    /// The hardware, the compiler and this client's version in the latest run.
    pub(crate) machine: String,
    /// The `machine` of each workload, since a run can replace only some of them.
    machines: BTreeMap<String, String>,
    /// The clients that could not run, each with the reason.
    pub(crate) missing: Vec<String>,
    /// For each workload, a JSON object `{client: {metric: [one sample per round]}}`. Its clients
    /// are in the order in which they were run.
    workloads: BTreeMap<String, Value>,
}

/// The median of some values, with the lowest and the highest.
#[derive(Clone, Copy)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
}

impl Spread {
    /// Returns `None` if there are no values.
    pub(crate) fn of(values: impl Iterator<Item = f64>) -> Option<Self> {
        let mut values: Vec<f64> = values.collect();
        values.sort_by(f64::total_cmp);
        let min = *values.first()?;
        let max = *values.last()?;
        let low = values[(values.len() - 1) / 2];
        let high = values[values.len() / 2];
        Some(Self { median: f64::midpoint(low, high), min, max })
    }
}

impl Results {
    /// Replaces all results of a workload, unless `measured` has no samples at all.
    ///
    /// Old results of clients that did not run are removed too, because only figures from the same
    /// run are comparable.
    pub(crate) fn replace(&mut self, workload: &str, measured: Vec<(String, Samples)>) {
        if measured.iter().all(|(_, reported)| reported.is_empty()) {
            return;
        }
        let clients = measured.into_iter().map(|(client, reported)| (client, json!(reported)));
        self.workloads.insert(workload.to_owned(), clients.collect());
        self.machines.insert(workload.to_owned(), self.machine.clone());
    }

    /// Returns a sentence that says where and with which version a workload was measured.
    pub(crate) fn origin(&self, workload: &str) -> String {
        format!("Measured on {}.", self.machines.get(workload).map_or("an unrecorded machine", String::as_str))
    }

    /// Returns the clients of a workload.
    pub(crate) fn clients(&self, workload: &str) -> impl Iterator<Item = &str> {
        self.workloads.get(workload).and_then(Value::as_object).into_iter().flatten().map(|(name, _)| name.as_str())
    }

    /// Returns the clients of other projects in a workload.
    pub(crate) fn peers(&self, workload: &str) -> impl Iterator<Item = &str> {
        // The baseline is not a client library: it only sends pre-encoded requests.
        self.clients(workload).filter(|client| !is_ours(client) && *client != BASELINE)
    }

    /// Returns a metric of a client, if it was measured.
    pub(crate) fn spread(&self, workload: &str, client: &str, metric: &str) -> Option<Spread> {
        // JSON has null for a number that is not finite.
        let reported = self.workloads.get(workload)?[client][metric].as_array()?;
        Spread::of(reported.iter().filter_map(Value::as_f64))
    }

    /// Returns a client's metric divided by that of `reference`, for each round.
    pub(crate) fn ratios(&self, workload: &str, client: &str, reference: &str, metric: &str) -> Vec<f64> {
        let Some(clients) = self.workloads.get(workload) else { return Vec::new() };
        let samples = |name: &str| clients[name][metric].as_array().into_iter().flatten();
        let pairs = samples(client).zip(samples(reference));
        let ratios = pairs.filter_map(|(value, divisor)| Some(value.as_f64()? / divisor.as_f64()?));
        ratios.filter(|ratio| ratio.is_finite()).collect()
    }

    /// Returns the best median of a metric among the clients of other projects: the highest rate,
    /// or the lowest cost.
    pub(crate) fn best_peer(&self, workload: &str, metric: &str) -> Option<f64> {
        let better = if is_rate(metric) { f64::max } else { f64::min };
        self.peers(workload).filter_map(|client| Some(self.spread(workload, client, metric)?.median)).reduce(better)
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        let mut value: Value = serde_json::from_str(&fs::read_to_string(path)?)?;
        Ok(Self {
            machine: serde_json::from_value(value["machine"].take())?,
            machines: serde_json::from_value::<Option<_>>(value["machines"].take())?.unwrap_or_default(),
            missing: serde_json::from_value(value["missing"].take())?,
            workloads: serde_json::from_value(value["workloads"].take())?,
        })
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        let value = json!({
            "machine": self.machine,
            "machines": self.machines,
            "missing": self.missing,
            "workloads": self.workloads,
        });
        fs::write(path, serde_json::to_string_pretty(&value)?)?;
        Ok(())
    }
}

/// Returns whether more of a metric is better. All other metrics are costs.
pub(crate) fn is_rate(metric: &str) -> bool {
    metric.ends_with("_per_s")
}

/// Returns whether a client belongs to this project.
pub(crate) fn is_ours(client: &str) -> bool {
    client.starts_with("zk-")
}
