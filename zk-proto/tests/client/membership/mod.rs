//! Kept nodes, groups, partitioners and service discovery.

mod aged_paths;
mod awaited_handles;
#[cfg(feature = "test-hooks")]
mod bridges;
mod debug_output;
#[cfg(feature = "test-hooks")]
mod discovery;
mod faults;
#[cfg(feature = "test-hooks")]
mod keeper;
mod kept_nodes;
mod kept_twice;
mod late_writes;
#[cfg(feature = "test-hooks")]
mod partitions;
mod pending_data;
mod refusals;
mod requests;
mod slow_readers;
mod unreadable_members;
mod views;
mod withdrawals;
