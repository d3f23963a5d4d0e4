//! A run from its beginning to its end.

use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use super::admin::Admin;
use super::check::{Violation, check};
use super::client_process::{Adapter, COMPARE, EXIT, FINISH};
use super::clock;
use super::evidence;
use super::history::Op;
use super::report::Report;
use super::schedule::{FaultSchedule, FaultTargets};
use super::status::Status;
use super::testbed::Testbed;

/// How long the servers may take to recover after the last fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// How long clients continue to work after that.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// How long clients may take to finish their operations after that.
const FINISH_TIMEOUT: Duration = Duration::from_secs(90);
/// How often the history is checked during the run, if that takes at most a twentieth of the time.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How long faults happen.
    pub duration: Duration,
    /// Decides on faults, and on what clients do.
    pub seed: u64,
    /// The number of servers.
    pub servers: usize,
    /// The adapters, with a client process for each.
    pub adapters: Vec<Adapter>,
    /// The number of clients in each process.
    pub clients: u32,
    /// The number of operations on registers a second, by all client processes together.
    pub rate: u32,
    /// Where faults happen.
    pub fault_targets: FaultTargets,
    /// The timeout that clients request.
    pub session_timeout: Duration,
    /// The command of a process that only calls
    /// [`run_if_client_process`](super::run_if_client_process).
    pub client_process: fn() -> io::Result<Command>,
    /// The injected bug to enable in the clients, which must be built with `--cfg zk_broken`.
    pub mistake: Option<String>,
    /// The folder for the history and the servers' logs, which are saved after a violation.
    pub evidence: PathBuf,
}

/// Runs a plan, and checks the history.
///
/// # Errors
///
/// When the servers or client processes cannot be started or repaired. Then the run says nothing
/// about the client.
pub fn run(plan: &Plan) -> io::Result<Report> {
    let testbed = Testbed::build(plan)?;
    let admin = Admin::connect(&testbed.ensemble.connect_string())?;
    admin.create_initial_nodes(testbed.processes.len(), plan.clients)?;
    let (schedule, start_time) = (FaultSchedule::default(), clock::now());
    let mut violations = Vec::new();
    thread::scope(|scope| {
        // Client processes die with the thread that has started them, so this one stays until the
        // end.
        let (done, is_done) = mpsc::channel::<()>();
        let (started, is_started) = mpsc::channel();
        let (testbed, schedule) = (&testbed, &schedule);
        let to_clients = scope.spawn(move || {
            let outcome = (0..testbed.processes.len()).try_for_each(|process| testbed.start(process));
            _ = started.send(());
            let cause_faults = || schedule.cause_client_faults(testbed, plan.session_timeout, plan.seed ^ 1);
            let outcome = outcome
                .and_then(|()| if plan.fault_targets == FaultTargets::Servers { Ok(()) } else { cause_faults() });
            let outcome = schedule.note(outcome);
            _ = started.send(());
            _ = is_done.recv();
            outcome
        });
        let to_servers = scope.spawn(move || {
            _ = is_started.recv();
            let cause_faults = || schedule.cause_server_faults(testbed, plan.seed);
            let outcome =
                schedule.note(if plan.fault_targets == FaultTargets::Clients { Ok(()) } else { cause_faults() });
            // Waits until the other thread causes no more faults.
            _ = is_started.recv();
            outcome
        });
        violations = monitor(plan, testbed, schedule);
        schedule.end();
        let outcome = to_servers.join().expect("it does not panic");
        let ended = outcome.and_then(|()| finish(plan, testbed, &admin, &mut violations));
        drop(done);
        to_clients.join().expect("it does not panic").and(ended)
    })?;

    let mut history = testbed.collector.history();
    history.in_doubt = schedule.in_doubt();
    let (found, checked) = check(&history);
    violations.extend(found);
    violations.sort();
    violations.dedup();
    if !violations.is_empty() {
        match evidence::save(&plan.evidence, &history, &schedule.periods(), &testbed.ensemble) {
            Ok(()) => eprintln!("the history and the servers' logs are in {}", plan.evidence.display()),
            Err(error) => eprintln!("cannot save the history in {}: {error}", plan.evidence.display()),
        }
    }
    Ok(Report::new(plan, &history, schedule.periods().clone(), violations, checked, start_time))
}

/// Shows the progress and checks the history until the time is up.
fn monitor(plan: &Plan, testbed: &Testbed, schedule: &FaultSchedule) -> Vec<Violation> {
    let (start_time, mut status) = (Instant::now(), Status::new(plan.duration));
    let (mut next_check, mut known) = (start_time + CHECK_INTERVAL, 0);
    let mut violations = Vec::new();
    while start_time.elapsed() < plan.duration && !schedule.has_failed() {
        thread::sleep(Duration::from_millis(100));
        if let Some(process) = testbed.processes.iter().find(|process| process.has_ended()) {
            let what = format!("the process on {} has ended by itself", process.adapter.name());
            violations.push(Violation::new("alive", what, []));
            return violations;
        }
        if Instant::now() >= next_check {
            let from = Instant::now();
            let mut history = testbed.collector.history();
            history.in_doubt = schedule.in_doubt();
            let (found, _) = check(&history);
            drop(history);
            for violation in found.iter().filter(|violation| !violations.contains(*violation)) {
                status.interrupt(&format!("VIOLATION {violation}"));
            }
            violations = found;
            known = violations.len();
            next_check = Instant::now() + CHECK_INTERVAL.max(from.elapsed() * 20);
        }
        status.show(&testbed.collector, &schedule.periods(), known);
    }
    status.end();
    violations
}

/// Lets all clients finish their operations, and checks the final state.
fn finish(plan: &Plan, testbed: &Testbed, admin: &Admin, violations: &mut Vec<Violation>) -> io::Result<()> {
    testbed.heal()?;
    testbed.restore_servers(RECOVERY_TIMEOUT)?;
    thread::sleep(QUIET_TIME);
    for (word, times) in [(FINISH, 1), (COMPARE, 2)] {
        testbed.collector.send_command(word);
        for process in testbed.collector.wait_phase_done(times, FINISH_TIMEOUT) {
            let what = format!(
                "the clients on {} have not finished within {FINISH_TIMEOUT:?} although all is well ({word})",
                testbed.processes[process].adapter.name()
            );
            let history = testbed.collector.history();
            let number = u32::try_from(process + 1).unwrap_or(0);
            let latest = |op: &&Op| op.client_id / 10_000 == latest_incarnation(&history.ops, number);
            let unfinished =
                history.ops.values().filter(|op| op.end.is_none() && op.client_id % 10_000 / 100 == number);
            violations.push(Violation::new("liveness", what, unfinished.filter(latest).take(20)));
        }
    }
    // Ephemeral nodes of killed processes stay until their sessions expire.
    let timeout = plan.session_timeout * 2 + Duration::from_secs(20);
    let mut final_state = admin.read_final_state(timeout)?;
    testbed.collector.send_command(EXIT);
    for late in testbed.end() {
        violations.push(Violation::new("liveness", format!("the process on {late} does not end"), []));
    }
    final_state.ephemerals = admin.ephemerals(timeout)?;
    testbed.collector.history().final_state = Some(final_state);
    Ok(())
}

/// Returns how often a client process was started again.
fn latest_incarnation(ops: &std::collections::BTreeMap<u64, Op>, process: u32) -> u32 {
    let own = ops.values().filter(|op| op.client_id % 10_000 / 100 == process);
    own.map(|op| op.client_id / 10_000).max().unwrap_or(0)
}
