//! Leader election.

mod aged_paths;
#[cfg(feature = "test-hooks")]
mod contention;
#[cfg(feature = "test-hooks")]
mod deploys;
#[cfg(feature = "test-hooks")]
mod edge_cases;
mod faults;
#[cfg(feature = "test-hooks")]
mod handover;
mod idle_leaders;
mod late_writes;
mod node_prefix;
mod outages;
mod refusals;
mod withdrawals;
#[cfg(feature = "test-hooks")]
mod withdrawn_leaders;
