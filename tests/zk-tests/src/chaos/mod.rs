//! Runs clients against real servers under injected faults, and checks the guarantees of ZooKeeper
//! and the recipes.
//!
//! ```text
//! cargo run --release -p zk-tests --bin chaos -- --minutes 10
//! ```
//!
//! It starts three real servers, and one client process for each runtime, such as tokio. Meanwhile
//! it kills, pauses, partitions and wipes servers, and partitions, pauses and kills clients, in an
//! order that the seed decides. Clients record all their operations, and checkers examine this
//! history. At the end the program prints a summary and the violations. The exit code is 1 after a
//! violation, and 2 if the run is inconclusive: a flag is wrong, the servers do not start, or a
//! checker had nothing to compare.
//!
//! A seed does not determine the system's scheduling, so a run does not repeat exactly. After a
//! violation, the test saves the history and the servers' logs in `target/chaos`.
//!
//! Two bugs of ZooKeeper's servers can also fail these checks. Debian's ZooKeeper 3.8.0 has the
//! first, so the run uses 3.9.4.
//!
//! | clients see | cause | in the servers' logs |
//! |---|---|---|
//! | stale reads, work items finished twice | a follower logs transactions while it synchronizes, does not apply them, and becomes leader | `Truncating log`, `Digests are not matching` |
//! | ephemeral nodes of an expired session | a stopped and replaced leader continues, and reports the expiry before the new leader does | `Expiring session` on both servers |

mod admin;
mod check;
mod client_process;
mod collector;
mod faults;
mod history;
mod plan;
mod run;
mod schedule;
mod testbed;
pub mod upgrades;

use std::{error::Error, process::ExitCode};

use clap::Parser;

pub use self::client_process::run_rounds_through;
use self::plan::Plan;

/// The number of nodes that all clients read and overwrite, called *registers*.
const REGISTERS: usize = 6;
/// The tree in which clients create, change and delete nodes.
const TREE: &str = "/chaos/tree";
/// The parent of the clients' ephemeral nodes.
const EPHEMERALS: &str = "/chaos/eph";
/// The parent of the clients' sequential nodes.
const SEQUENTIALS: &str = "/chaos/log";
/// The parent of the nodes of [rounds](history::Call::Round).
const ROUNDS: &str = "/chaos/rounds";
const QUEUE: &str = "/chaos/fifo";
const WORK_QUEUE: &str = "/chaos/work";
/// Locks, each with the node that it guards.
const LOCKS: [(&str, &str); 3] = [
    ("/chaos/locks/0", "/chaos/guarded/0"),
    ("/chaos/locks/1", "/chaos/guarded/1"),
    ("/chaos/locks/2", "/chaos/guarded/2"),
];

/// Runs with the command-line arguments, and returns the exit code.
pub fn main() -> ExitCode {
    try_main().unwrap_or_else(|error| {
        eprintln!("chaos: {error}");
        ExitCode::from(2)
    })
}

fn try_main() -> Result<ExitCode, Box<dyn Error>> {
    // The client processes run this same binary, and are told apart by an environment variable.
    if client_process::run_if_client_process()? {
        return Ok(ExitCode::SUCCESS);
    }
    let has_passed = run::run(&Plan::parse())?;
    Ok(if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
