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
    reconnect,
    servers::{DELAY, Server, certificate, on_cores},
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
    let has_tree = matches!(plan.workload, Workload::Tree | Workload::Bundles | Workload::Reconnect);
    let tree = if has_tree { plan.operations(Pace::Fast, options) } else { 0 };
    let real = if options.is_real { Some(Server::start_real(tree, plan.delay())?) } else { None };
    for round in 0..options.rounds {
        for turn in 0..clients.len() {
            let index = (turn + round) % clients.len();
            let client = clients[index];
            let fresh = if real.is_some() { None } else { Some(Server::start(plan)?) };
            let server = fresh.as_ref().or(real.as_ref()).ok_or("there is a server")?;
            let mut command = Command::new("timeout");
            command.arg(LIMIT_S).args(words(plan, client)).args(arguments(plan, client, server, options, 1));
            eprintln!("{} {} {}/{}", plan.name, client.name, round + 1, options.rounds);
            let reported = match server {
                Server::Real(server, _) if plan.workload == Workload::Reconnect => {
                    reconnect::run(&mut command, server)?
                }
                _ => run(&mut command)?,
            };
            for (name, value) in reported {
                results[index].1.entry(name).or_default().push(value);
            }
        }
    }
    Ok(results)
}

/// Returns the commands that wrap that of the client.
fn words(plan: &Plan, client: &Client) -> Vec<String> {
    let cores = match (plan.placement, client.threads) {
        (Placement::Together, _) | (Placement::Apart, Threads::One) => "0",
        (Placement::Apart, Threads::Many) | (Placement::Free, _) => "0,1",
    };
    let pinned = on_cores(cores);
    let mut words = vec![pinned.get_program().display().to_string()];
    words.extend(pinned.get_args().map(|arg| arg.display().to_string()));
    words
}

/// Returns the command line of a client, for a multiple of the usual number of operations.
pub(crate) fn arguments(plan: &Plan, client: &Client, server: &Server, options: &Options, times: usize) -> Vec<String> {
    let operations = plan.operations(client.pace, options) * times;
    let mut words = client.program.clone();
    words.extend([plan.workload.name().to_owned(), server.address(plan.workload), operations.to_string()]);
    words.extend((!client.flavour.is_empty()).then(|| client.flavour.to_owned()));
    words
}

/// Reads the numbers that a client has printed.
pub(crate) fn numbers(reported: &str) -> Vec<(String, f64)> {
    let pairs = reported.lines().filter_map(|line| line.split_once(' '));
    pairs.filter_map(|(name, value)| Some((name.to_owned(), value.parse().ok()?))).collect()
}

/// Runs a client, and reads the numbers that it prints. A client that fails has none.
pub(crate) fn run(command: &mut Command) -> Outcome<Vec<(String, f64)>> {
    let (certificate, _) = certificate()?;
    command.env("BENCH_CERTIFICATE", certificate).env("BENCH_DELAY_MS", DELAY.as_millis().to_string());
    let output = command.stdin(Stdio::null()).stderr(Stdio::piped()).output()?;
    if !output.status.success() {
        let error_text = String::from_utf8_lossy(&output.stderr);
        eprintln!("  {}: {}", output.status, error_text.lines().next().unwrap_or_default());
        return Ok(Vec::new());
    }
    Ok(numbers(&String::from_utf8(output.stdout)?))
}
