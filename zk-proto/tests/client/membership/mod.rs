//! Kept nodes, groups, partitioners and service discovery.

mod aged_paths;
mod debug_output;
#[cfg(feature = "test-hooks")]
mod discovery;
mod faults;
#[cfg(feature = "test-hooks")]
mod keeper;
mod kept_nodes;
mod late_writes;
#[cfg(feature = "test-hooks")]
mod partitions;
mod refusals;
mod requests;
mod slow_readers;
mod views;
mod withdrawals;
