//! Upgrades and rolls back a real ensemble under the clients of [`chaos`](super), which also run
//! every recipe. `.ci/nightly upgrades` fetches the servers and runs this.
//!
//! The ensemble follows a *route* of versions. Each *step* restarts one server in the next version,
//! lets the clients work, and compares the trees of all servers. The run ends at the first
//! violation, because a later step may replace a damaged tree. The history checks and the exit
//! codes are those of `chaos`.
//!
//! The nightly stage restarts the leader first in one run, and last in another. Clients use
//! `compatible_with_3_4` until the last server of 3.4 is gone, and are then replaced by default
//! clients.
//!
//! After each restart, half of the clients use only the restarted server. A step lasts until every
//! recipe has worked again and every server has written a snapshot. Then the test pauses the
//! clients, and compares the data, `Stat` and ACL of every node outside `/zookeeper` on all
//! servers, at the same zxid.
//!
//! Any difference fails the run, also one that a server bug has caused. The history and the
//! servers' logs are then in `target/upgrades`. For a shorter route, name its versions:
//! `.ci/nightly upgrades -- 3.8.0 3.9.4 3.8.0`.

mod route;
mod steps;
mod trees;

use std::{error::Error, process::ExitCode};

use clap::Parser;

use self::route::Route;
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
    let route = Route::parse();
    route.validate()?;
    Ok(if steps::run(&route)? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
