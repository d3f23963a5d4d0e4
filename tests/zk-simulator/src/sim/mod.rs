//! A deterministic simulation of clients, servers and the network between them, in virtual time.
//!
//! One number, the seed, determines everything in a simulated run: how many servers it has, what
//! the clients do, how long each byte takes, which connection breaks in the middle of which frame,
//! which process has a fast clock, when the leader changes. There are no threads and there is no
//! real clock, and nothing depends on memory addresses. So a run that fails, fails in the same
//! way each time, and its seed is enough to reproduce it.
//!
//! The clients are those that programs use: `drive` runs a `Driver` on a simulated `Io`, and the
//! tasks of the workload call `Client`. The servers are instances of [`Server`](crate::Server) that
//! replicate, with lag, elections, crashes and isolation. [`Fault`] and [`Refusal`] list the faults
//! that happen. After a time all faults end, and the run must come to *rest*: every call has
//! returned, and the clients are idle.
//!
//! Checks run after each event. Some apply to every run: they compare what each client writes and
//! reads with what the ensemble has committed ([`Oracle`]), and check how long a client relies on
//! its session, how many connections it has, and what is left when all processes have ended.
//!
//! Further checks belong to the [`Workload`], the program that the clients run. [`Mixed`] makes
//! every call of the client, and checks every outcome, read and watch event against the oracle.
//! Each other workload, such as [`Locks`], uses one recipe and checks its guarantees.
//!
//! # Guarantees of the client, and their checks
//!
//! The second column is the name that a failure has in [`Violation::check`].
//!
//! | guarantee | check |
//! |---|---|
//! | each call ends, and ends once | `pending`, `rest` |
//! | replies come in the order of requests | `wire`, `order` |
//! | a session's zxids never decrease, and connect requests name the last one | `wire` |
//! | a write that certainly failed was not applied; a successful one was applied once | `writes` |
//! | reads return committed states, none older than the session has seen | `reads`, `wire` |
//! | a watch event comes before any reply that shows the change | `watch order`, `watches` |
//! | no watch is lost: it fires, asks for a resync, or ends with its session | `watches`, `events` |
//! | ephemeral nodes live as long as their session | `history` |
//! | no client relies on a session that has expired | `validity` |
//! | a client that can reach a server in time does not let its session expire | `saved` |
//! | a [holder](Holders) keeps its guard if a server is reachable in time | `guard` |
//! | a guard is lost from `valid_until` on, even in a paused process, and stays lost | `guard` |
//! | every client is connected soon after the last fault | `back` |
//! | a client leaves a silent server after two thirds of the session timeout | `silence` |
//! | a client that ends in an orderly way closes its session | `close` |
//! | if `close` succeeds, no item and no sent write is lost | `closes` |
//! | no reply and no transaction is larger than a real server can handle | `budget` |
//! | [load](Load) alone loses no guard or connection; every call ends | `progress`, `liveness` |
//! | under load, a server buffers at most 3 s worth of replies per connection | `held replies` |
//! | a call with a timeout ends in time | `time limits` |
//! | bytes of one connection never reach another, and credentials come before requests | `wire` |
//! | connections and queues are bounded, and nothing is left behind | `bounds`, `rest` |
//! | the same seed gives the same run | the digest of a [`Report`] |
//!
//! # Writing a workload
//!
//! This workload stores a count as the length of a node's data. Each write adds one byte and
//! increments the node's version, so the two must stay equal. `Phase::Faults` is the period in
//! which faults happen.
//!
//! ```
//! use zk_proto::client::Client;
//! use zk_simulator::Rng;
//! use zk_simulator::sim::{self, Application, Config, Oracle, Phase, Process, Violation, Workload};
//!
//! /// All clients increment a counter with conditional writes. No increment may be lost.
//! struct Counting;
//!
//! impl Workload for Counting {
//!     fn name(&self) -> &'static str {
//!         "counting"
//!     }
//!
//!     fn counters(&self) -> &'static [&'static str] {
//!         &["counted"]
//!     }
//!
//!     fn begin(&self, _rng: Rng) -> Box<dyn Application> {
//!         Box::new(Counts)
//!     }
//! }
//!
//! struct Counts;
//!
//! impl Application for Counts {
//!     fn start(&mut self, process: Process, client: Client) {
//!         process.clone().spawn(async move {
//!             while process.phase() == Phase::Faults {
//!                 match client.get_data("/count").await {
//!                     Ok((count, stat)) => {
//!                         let next = count.len() + 1;
//!                         let set = client.set_data("/count", vec![b'|'; next]);
//!                         if set.version(stat.version).await.is_ok() {
//!                             process.count("counted");
//!                         }
//!                     }
//!                     Err(_) => drop(client.create("/count", "").await),
//!                 }
//!                 if client.sleep(std::time::Duration::from_millis(100)).await.is_err() {
//!                     return;
//!                 }
//!             }
//!             process.reached(Phase::Leaving).await;
//!         });
//!     }
//!
//!     fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
//!         let Some(node) = oracle.node("/count") else { return Ok(()) };
//!         match &node.data {
//!             Some(data) if data.len() as i32 != node.version => {
//!                 Err(Violation::new("counting", format!("{node:?}")))
//!             }
//!             _ => Ok(()),
//!         }
//!     }
//! }
//!
//! let report = sim::run(7, &Config::default(), &Counting).expect("no violation");
//! assert!(report.coverage.get("workload", "counted") > 0);
//! ```
//!
//! To reproduce a failure, call [`run`] with its seed. [`shrink`] finds the smallest run that fails
//! in the same way.
//!
//! # Where to begin reading
//!
//! `simulation` has the main loop and the faults, `net` the network, `ensemble` the servers, and
//! `check` the checks that apply to every run. `check/exceptions.rs` lists the allowed exceptions.

mod check;
mod config;
pub(crate) mod ensemble;
mod executor;
mod faults;
mod futures;
mod mixed;
mod names;
mod net;
mod oracle;
mod recipes;
mod report;
mod shrink;
mod simulation;
mod workload;

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::Rng;
pub use config::Config;
pub use faults::{Fault, Faults, Refusal};
pub use mixed::Mixed;
pub use names::expected;
pub use oracle::{Change, Deed, Life, NodeState, Oracle};
pub use recipes::{
    Barriers, ChildrenCaching, Closes, Deletions, Elections, Groups, Holders, IdempotentWrites, Jobs, KeptNodes, Load,
    Locks, Maps, MultiLocks, NodeCaching, Numbers, Partitions, PeriodicJobs, Publishing, Queues, RwLocks, Semaphores,
    Services, Sizes, TimeLeases, TreeCaching, Values, WorkQueues,
};
pub use report::{Coverage, Failure, Report, Violation};
pub use shrink::shrink;
pub use workload::{Application, Phase, Process, Workload};

use simulation::Simulation;
#[doc(hidden)]
pub use simulation::scripted;

/// Returns all workloads.
pub fn workloads() -> impl Iterator<Item = &'static dyn Workload> {
    let mixed: &'static dyn Workload = &Mixed;
    std::iter::once(mixed).chain(recipes::ALL.iter().copied())
}

/// Returns the workload of that name.
pub fn workload(name: &str) -> Option<&'static dyn Workload> {
    workloads().find(|workload| workload.name() == name)
}

/// Runs the simulation of one seed to its end.
///
/// # Errors
///
/// When a check fails.
pub fn run(seed: u64, config: &Config, workload: &dyn Workload) -> Result<Report, Failure> {
    let simulation = Simulation::new(seed, config, workload);
    // `run` consumes the simulation. This handle keeps its time and trace available after a panic.
    let net = simulation.net.clone();
    catch_unwind(AssertUnwindSafe(|| simulation.run())).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        let violation = Violation::new("panic", text.unwrap_or("without a message"));
        let mut net = net.borrow_mut();
        let at = net.now.saturating_since(zk_proto::Instant::ORIGIN);
        Err(Failure { seed, violation, at, faults: net.fault_count, trace: net.trace.take() })
    })
}
