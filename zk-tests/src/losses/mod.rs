//! Makes clients lose their connections to real servers, each time for a cause that is known, and
//! compares it with the cause that the clients name.
//!
//! ```text
//! cargo run --release -p zk-tests --bin losses -- 3
//! ```
//!
//! does so three times for each cause and each pair of causes, and prints the causes that were
//! named. Fails if fewer than 95 of 100 clients name a cause that was there, or one names a wrong
//! cause with certainty. Needs Java, `unshare`, `ip` and `tc`: `.ci/install zookeeper`. A second
//! number sets how many ensembles are used at the same time; the default is 3.

mod clients;
mod faults;
mod network;

use std::{error::Error, io, process::ExitCode, sync::Mutex, thread};

use self::{
    clients::NamedCause,
    faults::{Fault, Testbed},
};

/// Runs the rig as the arguments of this process say, and returns the exit code.
pub fn main() -> Result<ExitCode, Box<dyn Error>> {
    if clients::run_if_client_process()? {
        return Ok(ExitCode::SUCCESS);
    }
    network::enter_own_network()?;
    let numbers = std::env::args().skip(1).map(|number| number.parse()).collect::<Result<Vec<u32>, _>>()?;
    let rounds = numbers.first().copied().unwrap_or(1);
    let ensembles = numbers.get(1).copied().unwrap_or(3);
    let cases = Fault::single_and_pairs();
    let named = Mutex::new(Vec::new());
    let work = Mutex::new((0..rounds).flat_map(|round| cases.iter().map(move |faults| (faults, round))));
    // Most of the time passes with waiting.
    thread::scope(|scope| {
        let run_cases = || -> io::Result<()> {
            let mut testbed = Testbed::new()?;
            loop {
                let next = work.lock().unwrap().next();
                let Some((faults, round)) = next else { return Ok(()) };
                let mut named_causes = testbed.run_case(faults, round)?;
                if named_causes.is_empty() && !testbed.serves() {
                    eprintln!("{faults:?}: the ensemble has not recovered; repeating the case on a new one");
                    testbed = Testbed::new()?;
                    named_causes = testbed.run_case(faults, round)?;
                }
                eprintln!("{faults:?}: {named_causes:?}");
                named.lock().unwrap().extend(named_causes.into_iter().map(|cause| (&faults[..], cause)));
            }
        };
        let threads: Vec<_> = (0..ensembles).map(|_| scope.spawn(run_cases)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no ensemble panics"))
    })?;
    Ok(if judge(&cases, &named.into_inner().unwrap()) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints a summary. Returns whether each case has cost connections, and enough of the named causes
/// are right.
fn judge(cases: &[Vec<Fault>], named: &[(&[Fault], NamedCause)]) -> bool {
    let is_right = |faults: &[Fault], cause: &str| faults.iter().any(|fault| fault.causes().contains(&cause));
    let wrong: Vec<_> = named.iter().filter(|(faults, named)| !is_right(faults, &named.cause)).collect();
    let harmless: Vec<_> =
        cases.iter().filter(|case| named.iter().all(|(faults, _)| *faults != case.as_slice())).collect();
    wrong.iter().for_each(|(faults, named)| println!("{faults:?}: wrongly {named:?}"));
    harmless.iter().for_each(|faults| println!("{faults:?}: no client has named a cause"));
    let all = named.len();
    let right = named.len() - wrong.len();
    let certain = wrong.iter().filter(|(_, named)| named.is_certain).count();
    println!("{right} of {all} named a cause that was there, {certain} a wrong one with certainty");
    harmless.is_empty() && right * 100 >= all * 95 && certain == 0
}
