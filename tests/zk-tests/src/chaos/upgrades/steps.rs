//! One run: takes the ensemble along its route, step by step.
//!
//! A step lasts until the clients have done a certain amount of work, so a busy machine makes a run
//! longer, but not weaker.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use zk_testing::ensemble::{Builder, Ensemble, Server};

use super::route::Route;
use super::trees;
use crate::chaos::admin::Admin;
use crate::chaos::check::Violation;
use crate::chaos::client_process::{Adapter, Writes, recipes};
use crate::chaos::history::{Call, History, Observation, Op, Time, now, seconds};
use crate::chaos::plan::Plan;
use crate::chaos::run::{check_processes_alive, conclude, finish};
use crate::chaos::testbed::{ClientProcess, Testbed};

/// How long an election may take. A server of 3.4 that misses a vote backs off for up to a minute.
const ELECTION_TIMEOUT: Duration = Duration::from_mins(3);
/// How long the work of a step may take. It needs some ten seconds on an idle machine.
const WORK_TIMEOUT: Duration = Duration::from_mins(3);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A server writes a snapshot after at most this many transactions, which take a few seconds.
const SNAP_COUNT: u32 = 600;

/// Runs a route, and prints the result. Returns and fails as [`conclude`] does.
pub(super) fn run(route: &Route) -> io::Result<bool> {
    let plan = Plan {
        seed: route.seed,
        // Servers cannot tell adapters apart. Two processes are enough to keep one on the restarted
        // server, and a round needs two clients.
        adapters: [Adapter::Tokio, Adapter::AsyncStd].into(),
        clients: 2,
        rate: 80,
        // The rounds make most of the load.
        pause_factor: 4,
        session_timeout: Duration::from_secs(20),
        has_rounds: true,
        out: route.out.clone(),
        ..Plan::default()
    };
    fs::create_dir_all(&plan.out)?;
    let testbed = Testbed::around(start_ensemble(route, plan.servers)?, &plan)?;
    let mut run = Run { route, plan: &plan, testbed: &testbed, steps: Vec::new(), violations: Vec::new() };
    let outcome = run.follow_route();
    print_rounds(&testbed.collector.lock_history());
    conclude(&plan, &testbed, &run.steps, run.violations, outcome)
}

fn start_ensemble(route: &Route, size: usize) -> io::Result<Ensemble> {
    Builder::new()
        .class_path(route.class_path(&route.versions[0]))
        // ZooKeeper's usual tick, with which a busy machine does not cost a leader its followers.
        .tick_time(Duration::from_secs(2))
        .property("snapCount", SNAP_COUNT.to_string())
        // In KiB. Each snapshot begins a new log, which takes 64 MiB by default.
        .property("preAllocSize", "256")
        .start_ensemble(size)
}

struct Run<'a> {
    route: &'a Route,
    plan: &'a Plan,
    testbed: &'a Testbed,
    /// A line for each step so far.
    steps: Vec<String>,
    violations: Vec<Violation>,
}

impl Run<'_> {
    fn follow_route(&mut self) -> io::Result<()> {
        let (route, testbed) = (self.route, self.testbed);
        let servers = testbed.ensemble.connect_string();
        testbed.ensemble.servers().iter().try_for_each(|server| expect_version(server, &route.versions[0]))?;
        Admin::connect(&servers)?.create_initial_nodes(testbed.processes.len(), self.plan.clients)?;
        let mut current_writes = None;
        for (index, version) in route.versions.iter().enumerate() {
            if index > 0 {
                self.replace_servers(version)?;
            }
            let writes = route.writes_from(index);
            if self.violations.is_empty() && current_writes != Some(writes) {
                current_writes = Some(writes);
                self.replace_clients(writes)?;
            }
            if !self.violations.is_empty() {
                return Ok(());
            }
        }
        finish(self.plan, testbed, &Admin::connect(&servers)?, &mut self.violations)
    }

    /// Starts the client processes, in place of those that run.
    fn replace_clients(&mut self, writes: Writes) -> io::Result<()> {
        let start = now();
        for process in 0..self.testbed.processes.len() {
            self.testbed.kill_process(process)?;
            self.testbed.start_process(process, writes)?;
        }
        self.complete_step(start, &format!("clients start as {writes:?}"))
    }

    /// Restarts each server in this version, one at a time. Stops at a violation.
    fn replace_servers(&mut self, version: &str) -> io::Result<()> {
        let testbed = self.testbed;
        let mut pending: Vec<usize> = (0..testbed.ensemble.servers().len()).collect();
        while self.violations.is_empty() {
            let leader = testbed.ensemble.wait_quorum(ELECTION_TIMEOUT)?;
            let Some(index) = self.route.next_server(&pending, leader) else { break };
            pending.retain(|other| *other != index);

            let start = now();
            let role = if index == leader { "leader" } else { "follower" };
            let what = format!("{role} {} restarts as {version}", index + 1);
            let server = testbed.ensemble.server(index);
            server.stop()?;
            server.set_class_path(self.route.class_path(version))?;
            // A write that a server cannot apply may keep it from starting or joining.
            if let Err(error) = server.start_again().and_then(|()| testbed.ensemble.wait_quorum(ELECTION_TIMEOUT)) {
                self.violations.push(Violation::new("quorum", format!("{what}: {error}"), []));
                break;
            }
            expect_version(server, version)?;
            // All clients have left this server, and would not come back by themselves.
            testbed.processes[self.steps.len() % testbed.processes.len()].confine_to(index);
            self.complete_step(start, &what)?;
        }
        Ok(())
    }

    /// Lets the clients work, compares the trees, and prints a line about the step.
    fn complete_step(&mut self, start: Time, what: &str) -> io::Result<()> {
        let ensemble = &self.testbed.ensemble;
        let work_start = now();
        self.wait_for_work()?;
        let comparison_start = now();
        // A paused process stops in the middle of its recipes, so their transient nodes count too.
        self.testbed.processes.iter().for_each(ClientProcess::pause);
        let trees = trees::read_all(ensemble);
        self.testbed.heal()?;
        let trees = match trees {
            Ok(trees) => trees,
            Err(error) => {
                self.violations.push(Violation::new("quorum", format!("after {what}: {error}"), []));
                return Ok(());
            }
        };
        let differences = trees::differences(&trees);
        let line = format!(
            "{:10.4}  {what}: {}; {} nodes, {} differ; {:.0} s to start, {:.0} s of work, {:.0} s to compare",
            seconds(start),
            describe_servers(ensemble),
            trees[0].len(),
            differences.len(),
            seconds(work_start - start),
            seconds(comparison_start - work_start),
            seconds(now() - comparison_start),
        );
        println!("{line}");
        self.steps.push(line);
        self.violations.extend(differences);
        Ok(())
    }

    /// Waits until each process has begun and completed a round of every recipe, and each server
    /// has written a snapshot. Returns early after a violation.
    fn wait_for_work(&mut self) -> io::Result<()> {
        let servers = self.testbed.ensemble.servers();
        let start = now();
        let deadline = Instant::now() + WORK_TIMEOUT;
        let snapshots_before = servers.iter().map(count_snapshots).collect::<io::Result<Vec<_>>>()?;
        loop {
            thread::sleep(POLL_INTERVAL);
            self.violations.extend(check_processes_alive(self.testbed));
            let history = self.testbed.collector.lock_history();
            if history.observations.iter().any(|seen| matches!(seen, Observation::Violation { .. })) {
                self.violations.push(Violation::new("found by a client", "the run has ended early", []));
            }
            let mut missing = missing_rounds(&history, self.testbed, start);
            drop(history);
            for (server, before) in servers.iter().zip(&snapshots_before) {
                if count_snapshots(server)? == *before {
                    missing.push(Violation::new("liveness", format!("{} writes no snapshot", server.address()), []));
                }
            }
            if missing.is_empty() || !self.violations.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                self.violations.extend(missing);
                return Ok(());
            }
        }
    }
}

fn rounds(history: &History) -> impl Iterator<Item = (&str, &Op)> {
    history.ops.values().filter_map(|op| match &op.call {
        Call::Round { recipe } => Some((recipe.as_str(), op)),
        _ => None,
    })
}

/// Returns a violation for each recipe of which a process has completed no round that began after
/// `start`. The evidence is its last round.
fn missing_rounds(history: &History, testbed: &Testbed, start: Time) -> Vec<Violation> {
    let mut last_begun = BTreeMap::new();
    let mut last_completed = BTreeMap::new();
    for (recipe, op) in rounds(history) {
        last_begun.insert((op.process(), recipe), op);
        if op.acked_at().is_some() {
            last_completed.insert((op.process(), recipe), op);
        }
    }
    let mut missing = Vec::new();
    for (number, process) in (1..).zip(&testbed.processes) {
        for recipe in recipes() {
            if last_completed.get(&(number, recipe)).is_none_or(|op| op.start_time < start) {
                let what = format!("{} completed no round of {recipe} in {WORK_TIMEOUT:?}", process.adapter.name());
                missing.push(Violation::new("liveness", what, last_begun.get(&(number, recipe)).copied()));
            }
        }
    }
    missing
}

fn print_rounds(history: &History) {
    for recipe in recipes() {
        let (completed, others): (Vec<_>, Vec<_>) =
            rounds(history).filter(|(name, _)| *name == recipe).partition(|(_, op)| op.acked_at().is_some());
        println!("{:>9} rounds of {recipe}, and {} interrupted", completed.len(), others.len());
    }
}

fn count_snapshots(server: &Server) -> io::Result<usize> {
    let files = fs::read_dir(server.data_directory().join("version-2"))?.collect::<io::Result<Vec<_>>>()?;
    Ok(files.iter().filter(|file| file.file_name().to_string_lossy().starts_with("snapshot.")).count())
}

/// Returns the version that a server reports. It reports none while it has no leader.
fn version_of(server: &Server) -> Option<String> {
    let answer = server.four_letter("srvr").ok()?;
    Some(answer.strip_prefix("Zookeeper version: ")?.split(['-', ',']).next()?.to_owned())
}

/// Fails if a class path has led to another version than the route names.
fn expect_version(server: &Server, expected: &str) -> io::Result<()> {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    loop {
        match version_of(server) {
            Some(found) if found == expected => return Ok(()),
            Some(found) => return Err(io::Error::other(format!("the server for {expected} has version {found}"))),
            None if Instant::now() >= deadline => return Err(io::Error::other("a server reports no version")),
            None => thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Lists the servers' versions, and marks the leader.
fn describe_servers(ensemble: &Ensemble) -> String {
    let leader = ensemble.leader();
    let describe = |(index, server)| {
        let version = version_of(server).unwrap_or_else(|| "unknown".to_owned());
        if leader == Some(index) { format!("{version} (leader)") } else { version }
    };
    ensemble.servers().iter().enumerate().map(describe).collect::<Vec<_>>().join(", ")
}
