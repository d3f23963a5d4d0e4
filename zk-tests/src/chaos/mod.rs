//! Runs clients on real servers while faults happen, and checks what ZooKeeper and the recipes
//! promise.
//!
//! ```text
//! cargo run --release -p zk-tests --bin chaos -- --minutes 10
//! ```
//!
//! It starts three real servers, and for each adapter a process with many clients. Meanwhile it
//! kills, halts, cuts off and wipes servers, and cuts off, halts and kills clients, in an order
//! that the seed decides. Clients record all their operations. Checkers compare this history with
//! the promises of ZooKeeper and the recipes. At the end the program prints a summary and the
//! violations, and draws the run. The exit code is 1 if a promise was broken, and 2 if nothing is
//! known: for wrong flags, and without servers.

mod args;
mod rig;

use std::{
    env, fs, io,
    process::{Command, ExitCode},
};

use self::args::{Args, HELP};
pub use self::rig::{Adapter, FaultTargets, Plan, Report, Violation, run, run_if_client_process};

/// Runs the rig as the arguments of this process say, and returns the exit code.
pub fn main() -> ExitCode {
    match run_if_client_process() {
        Ok(true) => return ExitCode::SUCCESS,
        Ok(false) => {}
        Err(error) => {
            eprintln!("chaos, a process of clients: {error}");
            return ExitCode::from(2);
        }
    }
    match Args::parse(env::args().skip(1)) {
        Ok(Some(args)) => match run_and_report(args) {
            Ok(true) => ExitCode::SUCCESS,
            Ok(false) => ExitCode::FAILURE,
            Err(error) => {
                eprintln!("chaos: {error}");
                ExitCode::from(2)
            }
        },
        Ok(None) => {
            println!("{HELP}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("chaos: {error}\n\n{HELP}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether every promise was kept.
fn run_and_report(args: Args) -> io::Result<bool> {
    let client_process = || env::current_exe().map(Command::new);
    // Fails early, before the run, if the folder cannot be written.
    fs::create_dir_all(&args.out)?;
    let plan = Plan {
        duration: args.duration,
        seed: args.seed,
        servers: args.servers,
        adapters: args.adapters,
        clients: args.clients,
        rate: args.rate,
        fault_targets: args.fault_targets,
        session_timeout: args.timeout,
        client_process,
        mistake: args.mistake,
        evidence: args.out.clone(),
    };
    let report = run(&plan)?;
    println!("{report}");
    fs::write(args.out.join("summary.txt"), format!("{report}\n"))?;
    fs::write(args.out.join("chaos.svg"), report.svg())?;
    println!("see {}", args.out.join("chaos.svg").display());
    Ok(report.violations.is_empty())
}
