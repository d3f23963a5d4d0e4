//! Upgrades and rolls back a real ensemble under the clients of [`chaos`](super), which also run
//! every recipe. `.ci/nightly upgrades` fetches the servers and runs this.
//!
//! The ensemble follows a *route* of versions. Each *step* restarts one server in the next version,
//! lets the clients work, and compares the trees of all servers. The run ends at the first
//! violation, because a later step may replace a damaged tree. The history checks and the exit
//! codes are those of `chaos`.

mod route;
mod steps;
mod trees;

use std::{env, error::Error, process::ExitCode};

use self::route::{HELP, Route};
use super::client_process;

/// Runs with the command-line arguments, and returns the exit code.
pub fn main() -> ExitCode {
    try_main().unwrap_or_else(|error| {
        eprintln!("upgrades: {error}");
        ExitCode::from(2)
    })
}

fn try_main() -> Result<ExitCode, Box<dyn Error>> {
    if client_process::run_if_client_process()? {
        return Ok(ExitCode::SUCCESS);
    }
    if env::args().any(|flag| flag == "--help" || flag == "-h") {
        println!("{HELP}");
        return Ok(ExitCode::SUCCESS);
    }
    let route = Route::parse(env::args().skip(1)).map_err(|error| format!("{error}\n\n{HELP}"))?;
    Ok(if steps::run(&route)? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
