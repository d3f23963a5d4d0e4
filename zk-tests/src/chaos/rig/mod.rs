//! Real servers, real processes full of clients, faults, and a history that is checked.

mod admin;
mod check;
pub(crate) mod client_process;
mod clock;
mod collector;
mod evidence;
mod faults;
mod history;
mod plot;
mod report;
mod run;
mod schedule;
mod series;
mod status;
mod testbed;

pub use check::Violation;
pub use client_process::{Adapter, run_if_client_process};
pub use report::Report;
pub use run::{Plan, run};
pub use schedule::FaultTargets;

/// The number of registers.
pub(crate) const REGISTERS: usize = 6;
/// The tree in which clients create, change and delete nodes.
const TREE: &str = "/chaos/tree";
const EPHEMERALS: &str = "/chaos/eph";
const NUMBERED: &str = "/chaos/log";
const FIFO: &str = "/chaos/fifo";
const WORK: &str = "/chaos/work";
/// Locks, each with the node that it guards.
const LOCKS: [(&str, &str); 3] = [
    ("/chaos/locks/0", "/chaos/guarded/0"),
    ("/chaos/locks/1", "/chaos/guarded/1"),
    ("/chaos/locks/2", "/chaos/guarded/2"),
];
