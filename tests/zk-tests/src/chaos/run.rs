//! One chaos run: starts servers and clients, injects faults, and checks the history.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::mpsc;
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

use zk_testing::ensemble::Ensemble;

use super::EPHEMERALS;
use super::admin::Admin;
use super::check::{Violation, check};
use super::client_process::{COMPARE, EXIT, FINISH, Writes};
use super::history::{History, Op};
use super::plan::Plan;
use super::schedule::FaultSchedule;
use super::testbed::Testbed;

/// How long the servers may take to recover after the last fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(2);
/// How long clients continue to work after that.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// How long clients may take to finish their operations after that.
const FINISH_TIMEOUT: Duration = Duration::from_secs(90);
/// The most violations of one guarantee that are printed.
const MAX_PRINTED_VIOLATIONS: usize = 20;
/// The most unfinished operations that a violation lists as evidence.
const MAX_LISTED_OPS: usize = 20;

/// Runs a plan, checks the history, and prints the result. Returns whether all guarantees held.
///
/// # Errors
///
/// When the run is inconclusive: servers or client processes cannot be started or repaired, or a
/// checker had nothing to compare.
pub(crate) fn run(plan: &Plan) -> io::Result<bool> {
    // Fails before the run if the folder cannot be written.
    fs::create_dir_all(&plan.out)?;
    let testbed = Testbed::build(plan)?;
    let admin = Admin::connect(&testbed.ensemble.connect_string())?;
    admin.create_initial_nodes(testbed.processes.len(), plan.clients)?;
    let schedule = FaultSchedule::default();
    let mut violations = Vec::new();
    let outcome = run_clients(plan, &testbed, &admin, &schedule, &mut violations);

    let faults = schedule.periods();
    conclude(plan, &testbed, &faults, violations, outcome)
}

/// Checks the history of a run that has ended with `outcome`, and prints the result. `violations`
/// are those that the run has found itself. Returns and fails as [`run`] does.
pub(crate) fn conclude(
    plan: &Plan,
    testbed: &Testbed,
    faults: &[impl Display],
    mut violations: Vec<Violation>,
    outcome: io::Result<()>,
) -> io::Result<bool> {
    // Check the history even if `outcome` is an error, because a violation may have caused it.
    let mut history = testbed.collector.lock_history();
    history.session_timeout = plan.session_timeout.as_nanos().try_into().map_err(io::Error::other)?;
    let (found, comparison_counts) = check(&history);
    violations.extend(found);
    violations.sort();
    violations.dedup();
    print_checks_and_violations(&comparison_counts, &violations);
    println!(
        "seed {}: {} operations, {} faults, {} violations",
        plan.seed,
        history.ops.len(),
        faults.len(),
        violations.len()
    );
    if !violations.is_empty() {
        eprintln!("saving the history and the servers' logs in {}", plan.out.display());
        let saved = save(&plan.out, &history, faults, &testbed.ensemble);
        // Returning an error would mark the run as inconclusive, although it has found violations.
        // So an error from saving or from the run is only printed.
        if let Err(error) = saved.and(outcome) {
            eprintln!("chaos: {error}");
        }
        return Ok(false);
    }
    outcome?;
    ensure_conclusive(&comparison_counts)?;
    Ok(true)
}

fn print_checks_and_violations(comparison_counts: &[(&str, usize)], violations: &[Violation]) {
    for (guarantee, compared) in comparison_counts {
        println!("{compared:>9} checks that {guarantee}");
    }
    for of_guarantee in violations.chunk_by(|one, other| one.guarantee == other.guarantee) {
        of_guarantee.iter().take(MAX_PRINTED_VIOLATIONS).for_each(|violation| println!("VIOLATION {violation}"));
    }
}

/// Fails if a checker had nothing to compare, and so could not have found a violation.
fn ensure_conclusive(comparison_counts: &[(&str, usize)]) -> io::Result<()> {
    for &(guarantee, compared) in comparison_counts {
        if compared == 0 {
            return Err(io::Error::other(format!("the run was too short to check that {guarantee}")));
        }
    }
    Ok(())
}

/// The thread that starts the client processes, and injects client faults.
///
/// Where the system supports it, a client process dies with the thread that has started it. So this
/// thread stays alive after its last fault, until `stop` is called.
struct ProcessOwner<'scope> {
    thread: ScopedJoinHandle<'scope, io::Result<()>>,
    faults_ended: mpsc::Receiver<()>,
    /// Dropping this lets the thread exit.
    keep_alive: mpsc::Sender<()>,
}

impl<'scope> ProcessOwner<'scope> {
    /// Spawns the thread. It signals `startup_ended` when all processes run, or one fails to start.
    fn spawn(
        scope: &'scope Scope<'scope, '_>,
        plan: &'scope Plan,
        testbed: &'scope Testbed,
        schedule: &'scope FaultSchedule,
        startup_ended: mpsc::Sender<()>,
    ) -> Self {
        let (faults_ended_sender, faults_ended) = mpsc::channel();
        let (keep_alive, keep_alive_dropped) = mpsc::channel::<()>();
        let thread = scope.spawn(move || {
            let started =
                (0..testbed.processes.len()).try_for_each(|process| testbed.start_process(process, Writes::Default));
            _ = startup_ended.send(());
            let outcome = started.and_then(|()| inject_client_faults(plan, testbed, schedule));
            if outcome.is_err() {
                schedule.mark_failed();
            }
            _ = faults_ended_sender.send(());
            _ = keep_alive_dropped.recv();
            outcome
        });
        Self { thread, faults_ended, keep_alive }
    }

    fn wait_until_faults_end(&self) {
        _ = self.faults_ended.recv();
    }

    fn stop(self) -> io::Result<()> {
        drop(self.keep_alive);
        self.thread.join().expect("the process owner does not panic")
    }
}

/// Lets the clients work under client and server faults until the time is up, and then finish.
fn run_clients(
    plan: &Plan,
    testbed: &Testbed,
    admin: &Admin,
    schedule: &FaultSchedule,
    violations: &mut Vec<Violation>,
) -> io::Result<()> {
    thread::scope(|scope| {
        let (startup_ended_sender, startup_ended) = mpsc::channel();
        let process_owner = ProcessOwner::spawn(scope, plan, testbed, schedule, startup_ended_sender);
        let server_faults = scope.spawn(move || {
            _ = startup_ended.recv();
            if plan.server_faults().is_empty() {
                return Ok(());
            }
            schedule
                .cause_server_faults(testbed, plan.server_faults(), plan.seed)
                .inspect_err(|_| schedule.mark_failed())
        });

        violations.extend(wait_for_end_of_run(plan, testbed, schedule));
        schedule.end();
        let server_outcome = server_faults.join().expect("the server fault thread does not panic");
        process_owner.wait_until_faults_end();

        let finished = server_outcome.and_then(|()| finish(plan, testbed, admin, violations));
        let client_outcome = process_owner.stop();
        client_outcome.and(finished)
    })
}

fn inject_client_faults(plan: &Plan, testbed: &Testbed, schedule: &FaultSchedule) -> io::Result<()> {
    if !plan.has_client_faults() {
        return Ok(());
    }
    // Use another seed than the server faults.
    let seed = plan.seed ^ 1;
    schedule.cause_client_faults(testbed, plan.session_timeout, seed)
}

/// Waits until the time is up, a fault-injecting thread fails, or a client process ends by itself.
/// Only the last is a violation.
fn wait_for_end_of_run(plan: &Plan, testbed: &Testbed, schedule: &FaultSchedule) -> Option<Violation> {
    let end = Instant::now() + plan.duration();
    while Instant::now() < end && !schedule.has_failed() {
        thread::sleep(Duration::from_millis(100));
        if let Some(violation) = check_processes_alive(testbed) {
            return Some(violation);
        }
    }
    None
}

pub(crate) fn check_processes_alive(testbed: &Testbed) -> Option<Violation> {
    let process = testbed.processes.iter().find(|process| process.has_ended())?;
    Some(Violation::new("alive", format!("the process on {} has ended by itself", process.adapter.name()), []))
}

/// Ends all faults, lets the clients finish and exit, and adds the final state to the history.
pub(crate) fn finish(plan: &Plan, testbed: &Testbed, admin: &Admin, violations: &mut Vec<Violation>) -> io::Result<()> {
    testbed.heal()?;
    testbed.restore_servers(RECOVERY_TIMEOUT)?;
    thread::sleep(QUIET_TIME);
    run_final_phases(testbed, violations);
    // Both `admin` calls wait for ephemeral nodes to be deleted. Those of a killed process stay
    // until its sessions expire. That takes one session timeout; the rest is a generous margin.
    let expiry_timeout = plan.session_timeout * 2 + Duration::from_secs(20);
    let mut final_state = admin.read_final_state(expiry_timeout)?;
    testbed.collector.send_command(EXIT);
    for adapter in testbed.wait_for_exit_or_kill() {
        violations.push(Violation::new("liveness", format!("the process on {adapter} does not end"), []));
    }
    final_state.ephemerals = admin.wait_until_childless(EPHEMERALS, Instant::now() + expiry_timeout)?;
    let mut history = testbed.collector.lock_history();
    history.final_state = Some(final_state);
    Ok(())
}

/// Tells the clients to finish their operations (phase 1), and then to report their caches for
/// comparison (phase 2). Adds a violation for each process that takes too long.
fn run_final_phases(testbed: &Testbed, violations: &mut Vec<Violation>) {
    for (phase, command) in (1..).zip([FINISH, COMPARE]) {
        testbed.collector.send_command(command);
        let unfinished = testbed.collector.wait_phase_done(phase, FINISH_TIMEOUT);
        for process in unfinished {
            let what = format!(
                "the clients on {} have not finished within {FINISH_TIMEOUT:?} although all is well ({command})",
                testbed.processes[process].adapter.name()
            );
            let history = testbed.collector.lock_history();
            violations.push(Violation::new("liveness", what, hanging_ops(&history, process).take(MAX_LISTED_OPS)));
        }
    }
}

/// Returns the operations that a client process has begun since its last start, and not finished.
fn hanging_ops(history: &History, process_index: usize) -> impl Iterator<Item = &Op> {
    // The history numbers processes from 1.
    let process = u32::try_from(process_index + 1).expect("there is only one process for each runtime");
    let incarnation = latest_incarnation(&history.ops, process);
    history
        .ops
        .values()
        .filter(move |op| op.end.is_none() && op.process() == process && op.incarnation() == incarnation)
}

/// Returns how often a client process was started again.
fn latest_incarnation(ops: &BTreeMap<u64, Op>, process: u32) -> u32 {
    let own = ops.values().filter(|op| op.process() == process);
    own.map(Op::incarnation).max().unwrap_or(0)
}

/// Writes the faults, the operations and the observations to `history.txt`, and the log of each
/// server beside it. A run is not reproducible, so these files are the only evidence of a
/// violation.
fn save(folder: &Path, history: &History, faults: &[impl Display], ensemble: &Ensemble) -> io::Result<()> {
    let mut ops: Vec<&Op> = history.ops.values().collect();
    ops.sort_by_key(|op| op.start_time);
    let mut file = BufWriter::new(File::create(folder.join("history.txt"))?);
    faults.iter().try_for_each(|fault| writeln!(file, "{fault}"))?;
    ops.iter().try_for_each(|op| writeln!(file, "{op}"))?;
    history.observations.iter().try_for_each(|observation| writeln!(file, "{observation:?}"))?;
    file.flush()?;
    for (number, server) in (1..).zip(ensemble.servers()) {
        fs::write(folder.join(format!("server-{number}.log")), server.log()?)?;
    }
    Ok(())
}
