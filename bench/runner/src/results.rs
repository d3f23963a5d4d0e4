//! Results, in memory and as JSON.

use std::{collections::BTreeMap, fs, path::Path};

use serde_json::{Map, Value, json};

use crate::{Outcome, clients::BASELINE, round::Samples};

#[derive(Default)]
pub(crate) struct Results {
    pub(crate) machine: String,
    pub(crate) missing: Vec<String>,
    /// By workload, then by client in the order in which they were run.
    rows: BTreeMap<String, Vec<(String, Samples)>>,
}

/// The median of some values, with the lowest and the highest.
#[derive(Clone, Copy)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) most: f64,
}

impl Results {
    /// Replaces the results of these clients.
    pub(crate) fn take(&mut self, workload: &str, measured: Vec<(String, Samples)>) {
        for (client, reported) in measured {
            let row = self.rows.entry(workload.to_owned()).or_default();
            match row.iter_mut().find(|(name, _)| *name == client) {
                Some((_, old)) => *old = reported,
                None => row.push((client, reported)),
            }
        }
    }

    /// Returns the clients of a workload.
    pub(crate) fn clients(&self, workload: &str) -> impl Iterator<Item = &str> {
        self.rows.get(workload).into_iter().flatten().map(|(name, _)| name.as_str())
    }

    /// Returns a metric of a client, if it was measured.
    pub(crate) fn spread(&self, workload: &str, client: &str, metric: &str) -> Option<Spread> {
        let (_, reported) = self.rows.get(workload)?.iter().find(|(name, _)| name == client)?;
        let mut values: Vec<f64> = reported.get(metric)?.iter().copied().filter(|value| value.is_finite()).collect();
        values.sort_by(f64::total_cmp);
        let (least, most) = (*values.first()?, *values.last()?);
        let (low, high) = (values[(values.len() - 1) / 2], values[values.len() / 2]);
        Some(Spread { median: f64::midpoint(low, high), least, most })
    }

    /// Returns the lowest median of a metric among the clients of other projects.
    pub(crate) fn best_peer(&self, workload: &str, metric: &str) -> Option<f64> {
        let peers = self.clients(workload).filter(|client| !is_ours(client) && *client != BASELINE);
        peers.filter_map(|client| Some(self.spread(workload, client, metric)?.median)).reduce(f64::min)
    }

    pub(crate) fn read(path: &Path) -> Outcome<Self> {
        let value: Value = serde_json::from_str(&fs::read_to_string(path)?)?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut results = Self {
            machine: text(&value["machine"]),
            missing: value["missing"].as_array().into_iter().flatten().map(text).collect(),
            rows: BTreeMap::new(),
        };
        for (workload, clients) in value["workloads"].as_object().into_iter().flatten() {
            let row = clients.as_object().into_iter().flatten().map(|(client, reported)| {
                let reported = reported.as_object().into_iter().flatten();
                let numbers =
                    |values: &Value| values.as_array().into_iter().flatten().filter_map(Value::as_f64).collect();
                (client.clone(), reported.map(|(metric, values)| (metric.clone(), numbers(values))).collect())
            });
            results.rows.insert(workload.clone(), row.collect());
        }
        Ok(results)
    }

    pub(crate) fn write(&self, path: &Path) -> Outcome<()> {
        let workloads: Map<String, Value> = self
            .rows
            .iter()
            .map(|(workload, row)| {
                let row: Map<String, Value> =
                    row.iter().map(|(client, reported)| (client.clone(), json!(reported))).collect();
                (workload.clone(), Value::Object(row))
            })
            .collect();
        let value = json!({ "machine": self.machine, "missing": self.missing, "workloads": workloads });
        fs::write(path, serde_json::to_string_pretty(&value)?)?;
        Ok(())
    }
}

/// Returns whether a client belongs to this project.
pub(crate) fn is_ours(client: &str) -> bool {
    client.starts_with("zk-")
}
