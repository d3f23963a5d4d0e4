//! Runs clients on real servers while faults happen, and checks what ZooKeeper and the recipes
//! promise.
//!
//! ```text
//! cargo run --release -p zk-testing --example chaos -- --minutes 10
//! ```
//!
//! It starts three real servers, and for each adapter a process with many clients. Meanwhile it
//! kills, halts, cuts off and wipes servers, and cuts off, halts and kills clients, in an order
//! that the seed decides. Clients record all their operations. Checkers compare this history with
//! the promises of ZooKeeper and the recipes. At the end the program prints a summary and the
//! violations, and draws the run. The exit code is 1 if a promise was broken, and 2 if nothing is
//! known: for wrong flags, and without servers.

#[cfg(unix)]
mod args;
#[cfg(unix)]
mod rig;

#[cfg(unix)]
fn main() -> std::process::ExitCode {
    use std::process::ExitCode;

    use args::{Args, HELP};

    match rig::run_if_client_process() {
        Ok(true) => return ExitCode::SUCCESS,
        Ok(false) => {}
        Err(error) => {
            eprintln!("chaos, a process of clients: {error}");
            return ExitCode::from(2);
        }
    }
    match Args::parse(std::env::args().skip(1)) {
        Ok(Some(args)) => match chaos(args) {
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
#[cfg(unix)]
fn chaos(args: args::Args) -> std::io::Result<bool> {
    let client_process = || std::env::current_exe().map(std::process::Command::new);
    // Fails early, before the run, if the folder cannot be written.
    std::fs::create_dir_all(&args.out)?;
    let plan = rig::Plan {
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
    let report = rig::run(&plan)?;
    println!("{report}");
    std::fs::write(args.out.join("summary.txt"), format!("{report}\n"))?;
    std::fs::write(args.out.join("chaos.svg"), report.svg())?;
    println!("see {}", args.out.join("chaos.svg").display());
    Ok(report.violations.is_empty())
}

#[cfg(not(unix))]
fn main() {
    eprintln!("real servers are started on Unix only");
}
