//! Measures a workload in rounds: each round runs every client once, and collects what it prints.
//!
//! A `Client` is a benchmark program for one ZooKeeper library. A `Plan` has the workload, its
//! size, and the cores to run on.

use std::{
    collections::BTreeMap,
    process::{Command, Stdio},
};

use bench_harness::{Workload, tree_paths};

use crate::{
    Result,
    clients::{Client, Speed, Threads},
    options::Options,
    paired,
    plan::{Placement, Plan},
    servers::{Server, certificate},
};

/// The numbers that a client has printed, by name, one for each round.
pub(crate) type Samples = BTreeMap<String, Vec<f64>>;

/// The numbers that a client has printed in one run. Empty if the run has failed.
pub(crate) type Figures = Vec<(String, f64)>;

/// A client that takes longer than this in one run is stopped, in seconds.
const TIMEOUT_SECS: &str = "300";

/// Runs every client once in each round.
pub(crate) fn measure(plan: &Plan, clients: &[Client], options: &Options) -> Result<Vec<(String, Samples)>> {
    let clients: Vec<&Client> = clients.iter().filter(|client| client.supports(plan.workload)).collect();
    if let Some(reference) = &options.against
        && !clients.iter().any(|client| client.name == *reference)
    {
        println!("not measured: {}, which {reference} cannot run", plan.name);
        return Ok(Vec::new());
    }
    // `Tree` caches a tree, and `Bundles` reads its nodes with many reads in flight.
    let has_tree = matches!(plan.workload, Workload::Tree | Workload::Bundles);
    // Slower clients may get fewer operations, so size the server's tree for the fastest.
    let tree_nodes = if has_tree { plan.operations(Speed::Fast, options) } else { 0 };
    // All runs share a real server, but each run gets a fresh `bench-server`.
    let real_server = if options.uses_real_server { Some(Server::start_real(tree_nodes, plan.delay)?) } else { None };
    let run_client = |index: usize, round: usize| {
        let server = match &real_server {
            Some(server) => server,
            None => &Server::start_mock(plan)?,
        };
        server.wait_until_idle()?;
        eprintln!("{} {} {round}/{}", plan.name, clients[index].name, options.rounds);
        run(plan, clients[index], server, options)
    };
    let samples = match options.against {
        Some(_) => paired::run_rounds(clients.len(), options.rounds, run_client)?,
        None => run_rotating_rounds(clients.len(), options.rounds, run_client)?,
    };
    Ok(clients.iter().map(|client| client.name.clone()).zip(samples).collect())
}

/// Returns the samples of each client. `run` takes a client's index and the round, counted from 1.
fn run_rotating_rounds(
    clients: usize,
    rounds: usize,
    run: impl Fn(usize, usize) -> Result<Figures>,
) -> Result<Vec<Samples>> {
    let mut samples = vec![Samples::new(); clients];
    for round in 0..rounds {
        for index in rotation(clients, round) {
            record(&mut samples[index], run(index, round + 1)?);
        }
    }
    Ok(samples)
}

pub(crate) fn record(samples: &mut Samples, figures: Figures) {
    for (name, value) in figures {
        samples.entry(name).or_default().push(value);
    }
}

/// Returns the indices of `count` clients in the order in which they run in `round`.
pub(crate) fn rotation(count: usize, round: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |position| (position + round) % count)
}

/// Runs a client once, and returns the figures that it prints. Returns no figures if the client
/// fails, or misses nodes or events.
fn run(plan: &Plan, client: &Client, server: &Server, options: &Options) -> Result<Figures> {
    let operations = plan.operations(client.speed, options);
    let mut command = client_command(plan, client, server, operations);
    let (certificate, _key) = certificate()?;
    let output = command.env("BENCH_CERTIFICATE", certificate).stdin(Stdio::null()).output()?;
    if !output.status.success() {
        let error_text = String::from_utf8_lossy(&output.stderr);
        eprintln!("  {}: {}", output.status, error_text.lines().next().unwrap_or_default());
        return Ok(Vec::new());
    }
    let figures = parse_figures(&String::from_utf8(output.stdout)?);
    if let Err(why) = check_result(plan.workload, operations, &figures) {
        eprintln!("  {why}");
        return Ok(Vec::new());
    }
    Ok(figures)
}

/// Returns the command that runs a client with a time limit, pinned to its cores.
fn client_command(plan: &Plan, client: &Client, server: &Server, operations: usize) -> Command {
    let cores = match (plan.placement, client.threads) {
        (Placement::SharedCore, _) | (Placement::SeparateCores, Threads::One) => "0",
        (Placement::SeparateCores, Threads::Many) | (Placement::ClientOnAllCores, _) => "0,1",
    };
    let mut command = Command::new("timeout");
    command.args([TIMEOUT_SECS, "taskset", "-c", cores]).args(&client.program);
    command.args([plan.workload.to_string(), server.address(plan.workload), operations.to_string()]);
    // The flavour selects a variant of a program that has several.
    if !client.flavour.is_empty() {
        command.arg(client.flavour);
    }
    command
}

/// Parses lines of the form `NAME NUMBER`, and skips all others.
fn parse_figures(output: &str) -> Figures {
    let pairs = output.lines().filter_map(|line| line.split_once(' '));
    pairs.filter_map(|(name, value)| Some((name.to_owned(), value.parse().ok()?))).collect()
}

/// Checks that a client has received all nodes of a tree, or all watch events. Other workloads need
/// no check, because a client exits with an error at its first failed call.
fn check_result(workload: Workload, operations: usize, figures: &[(String, f64)]) -> Result<(), String> {
    let figure = |wanted| figures.iter().find(|(name, _)| name == wanted).map(|(_, value)| *value);
    let (name, expected) = match workload {
        Workload::Tree => ("nodes", tree_paths(operations).count()),
        Workload::Watches => ("events", operations),
        // A client that never restores its watches reports NaN as `rewatch_ms`. That is a valid
        // result, which the table shows, so the events are checked only with a finite time.
        Workload::Rewatch if figure("rewatch_ms").is_some_and(f64::is_finite) => ("events", operations),
        _ => return Ok(()),
    };
    let found = figure(name).unwrap_or(0.0);
    if found == expected as f64 { Ok(()) } else { Err(format!("it has {found} of {expected} {name}")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(workload: Workload, figures: &[(&str, f64)]) -> Result<(), String> {
        let figures: Vec<_> = figures.iter().map(|&(name, value)| (name.to_owned(), value)).collect();
        check_result(workload, 100_000, &figures)
    }

    #[test]
    fn two_clients_alternate_in_running_first() {
        let rounds: Vec<Vec<usize>> = (0..3).map(|round| rotation(2, round).collect()).collect();

        assert_eq!(rounds, [[0, 1], [1, 0], [0, 1]]);
    }

    #[test]
    fn a_tree_measurement_is_rejected_if_nodes_are_missing() {
        // A tree of about 100,000 nodes has a root, and 990 parents with 100 children each:
        // 1 + 990 * 101 = 99,991.
        assert_eq!(check(Workload::Tree, &[("nodes", 99_991.0)]), Ok(()));
        assert_eq!(check(Workload::Tree, &[("nodes", 66_525.0)]), Err("it has 66525 of 99991 nodes".into()));
        assert!(check(Workload::Tree, &[("cache_ms", 1.0)]).is_err());
    }

    #[test]
    fn a_watch_measurement_is_rejected_if_events_are_missing() {
        assert_eq!(check(Workload::Watches, &[("events", 100_000.0)]), Ok(()));
        assert!(check(Workload::Watches, &[("events", 99_999.0)]).is_err());
        assert!(check(Workload::Rewatch, &[("rewatch_ms", 12.0), ("events", 0.0)]).is_err());
        assert_eq!(check(Workload::Rewatch, &[("rewatch_ms", f64::NAN), ("events", 0.0)]), Ok(()));
    }
}
