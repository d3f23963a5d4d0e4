//! Runs clients in turns.

use std::{
    collections::BTreeMap,
    process::{Command, Stdio},
};

use bench_harness::Workload;

use crate::{
    Outcome,
    clients::{Client, Pace, Threads},
    options::Options,
    plan::{Placement, Plan},
    servers::{Server, certificate},
};

/// The numbers that a client has printed, by name, one for each round.
pub(crate) type Samples = BTreeMap<String, Vec<f64>>;

/// A client that takes longer than this in one run is stopped, in seconds.
const LIMIT_S: &str = "300";

/// Runs every client once in each round. The order rotates from round to round.
pub(crate) fn measure(plan: &Plan, clients: &[Client], options: &Options) -> Outcome<Vec<(String, Samples)>> {
    let clients: Vec<&Client> = clients.iter().filter(|client| client.does(plan.workload)).collect();
    let mut results: Vec<(String, Samples)> =
        clients.iter().map(|client| (client.name.clone(), Samples::new())).collect();
    let has_tree = matches!(plan.workload, Workload::Tree | Workload::Bundles);
    let tree = if has_tree { plan.operations(Pace::Fast, options) } else { 0 };
    let real = if options.is_real { Some(Server::start_real(tree, plan.delay())?) } else { None };
    for round in 0..options.rounds {
        for turn in 0..clients.len() {
            let index = (turn + round) % clients.len();
            let client = clients[index];
            let fresh = if real.is_some() { None } else { Some(Server::start(plan)?) };
            let server = fresh.as_ref().or(real.as_ref()).ok_or("there is a server")?;
            eprintln!("{} {} {}/{}", plan.name, client.name, round + 1, options.rounds);
            for (name, value) in run(plan, client, server, options)? {
                results[index].1.entry(name).or_default().push(value);
            }
        }
    }
    Ok(results)
}

/// Runs a client, and reads the numbers that it prints. A client that fails has none.
fn run(plan: &Plan, client: &Client, server: &Server, options: &Options) -> Outcome<Vec<(String, f64)>> {
    let cores = match (plan.placement, client.threads) {
        (Placement::Together, _) | (Placement::Apart, Threads::One) => "0",
        (Placement::Apart, Threads::Many) | (Placement::Free, _) => "0,1",
    };
    let operations = plan.operations(client.pace, options).to_string();
    let mut command = Command::new("timeout");
    command.args([LIMIT_S, "taskset", "-c", cores]).args(&client.program);
    command.args([plan.workload.name(), &server.address(plan.workload), &operations]);
    command.args((!client.flavour.is_empty()).then_some(client.flavour));
    let output = command.env("BENCH_CERTIFICATE", certificate()?.0).stdin(Stdio::null()).output()?;
    if !output.status.success() {
        let error_text = String::from_utf8_lossy(&output.stderr);
        eprintln!("  {}: {}", output.status, error_text.lines().next().unwrap_or_default());
        return Ok(Vec::new());
    }
    let reported = String::from_utf8(output.stdout)?;
    let pairs = reported.lines().filter_map(|line| line.split_once(' '));
    Ok(pairs.filter_map(|(name, value)| Some((name.to_owned(), value.parse().ok()?))).collect())
}
