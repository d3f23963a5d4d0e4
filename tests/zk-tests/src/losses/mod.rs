//! Checks that clients diagnose a lost connection correctly. Injects known faults while they are
//! connected to real servers, and compares each fault with the cause that the clients report.
//!
//! ```text
//! cargo run --release -p zk-tests --bin losses -- 3
//! ```
//!
//! This injects each fault and each pair of faults three times, and prints the reported causes.
//! Fails if fewer than 95% of the clients report an injected cause, or one reports a wrong cause as
//! certain. Needs Java, `unshare`, `ip` and `tc`: `.ci/install zookeeper iproute2`. An optional second
//! argument sets how many ensembles are used at the same time; the default is 3.

mod clients;
mod faults;
mod network;

use std::{error::Error, io, process::ExitCode, sync::Mutex, thread};

use self::{
    clients::ReportedCause,
    faults::{Fault, Testbed},
};

const MIN_PERCENT_RIGHT: usize = 95;

/// Runs with the command-line arguments, and returns the exit code.
pub fn main() -> Result<ExitCode, Box<dyn Error>> {
    // The clients run in child processes of this same program.
    if clients::run_if_client_process()? {
        return Ok(ExitCode::SUCCESS);
    }
    network::enter_own_network()?;
    let numbers = std::env::args().skip(1).map(|number| number.parse()).collect::<Result<Vec<u32>, _>>()?;
    let rounds = numbers.first().copied().unwrap_or(1);
    let ensembles = numbers.get(1).copied().unwrap_or(3);
    let cases = Fault::single_and_pairs();
    let reported = run_in_parallel(&cases, rounds, ensembles)?;
    let has_passed = evaluate(&cases, &reported);
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The faults that were injected, and the cause that one client has reported.
type Report<'a> = (&'a [Fault], ReportedCause);

/// Runs each case `rounds` times. A case spends most of its time sleeping, so the cases are spread
/// over `ensembles` threads, each with its own ensemble.
fn run_in_parallel(cases: &[Vec<Fault>], rounds: u32, ensembles: u32) -> io::Result<Vec<Report<'_>>> {
    let reported = Mutex::new(Vec::new());
    let work = Mutex::new((0..rounds).flat_map(|round| cases.iter().map(move |faults| (faults, round))));
    thread::scope(|scope| {
        let run_cases = || -> io::Result<()> {
            let mut testbed = Testbed::new()?;
            loop {
                // A `while let` would keep the mutex locked while the case runs.
                let next = work.lock().unwrap().next();
                let Some((faults, round)) = next else { return Ok(()) };
                let reported_causes = run_case_with_retry(&mut testbed, faults, round)?;
                eprintln!("{faults:?}: {reported_causes:?}");
                reported.lock().unwrap().extend(reported_causes.into_iter().map(|cause| (&faults[..], cause)));
            }
        };
        let threads: Vec<_> = (0..ensembles).map(|_| scope.spawn(run_cases)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no ensemble panics"))
    })?;
    Ok(reported.into_inner().unwrap())
}

fn run_case_with_retry(testbed: &mut Testbed, faults: &[Fault], round: u32) -> io::Result<Vec<ReportedCause>> {
    let mut reported_causes = testbed.run_case(faults, round)?;
    if reported_causes.is_empty() && !testbed.is_serving() {
        eprintln!("{faults:?}: the ensemble has not recovered; repeating the case on a new one");
        *testbed = Testbed::new()?;
        reported_causes = testbed.run_case(faults, round)?;
    }
    Ok(reported_causes)
}

/// Prints a summary. Returns whether each case has caused disconnects, and enough of the reported
/// causes are right.
fn evaluate(cases: &[Vec<Fault>], reported: &[Report<'_>]) -> bool {
    let is_right = |faults: &[Fault], cause: &str| faults.iter().any(|fault| fault.accepted_causes().contains(&cause));
    let wrong: Vec<_> = reported.iter().filter(|(faults, report)| !is_right(faults, &report.cause)).collect();
    let without_reports: Vec<_> =
        cases.iter().filter(|case| reported.iter().all(|(faults, _)| *faults != case.as_slice())).collect();
    wrong.iter().for_each(|(faults, report)| println!("{faults:?}: wrongly {report:?}"));
    without_reports.iter().for_each(|faults| println!("{faults:?}: no client has named a cause"));
    let all = reported.len();
    let right = reported.len() - wrong.len();
    let wrong_and_certain = wrong.iter().filter(|(_, report)| report.is_certain).count();
    println!("{right} of {all} named a cause that was there, {wrong_and_certain} a wrong one with certainty");
    without_reports.is_empty() && right * 100 >= all * MIN_PERCENT_RIGHT && wrong_and_certain == 0
}
