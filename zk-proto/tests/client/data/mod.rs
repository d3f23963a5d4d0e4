//! Shared values, maps, numbers and releases, updates, and operations on whole trees.

mod codecs;
#[cfg(feature = "test-hooks")]
mod combining;
#[cfg(feature = "test-hooks")]
mod configuration;
#[cfg(feature = "test-hooks")]
mod contention;
mod created_nodes;
mod created_stats;
mod debug_output;
mod deletions;
mod disconnecting_reads;
mod empty_values;
mod faults;
mod fences;
mod foreign_numbers;
mod handles_in_transactions;
mod idempotent;
mod ids;
#[cfg(feature = "json")]
mod json_properties;
#[cfg(feature = "test-hooks")]
mod lagging_servers;
mod late_writes;
mod load;
mod lost_bursts;
#[cfg(feature = "test-hooks")]
mod lost_sessions;
mod open_nodes;
mod outcomes;
mod oversized_writes;
mod panicking_codecs;
mod protected;
mod receipts;
mod recreated_nodes;
mod refusals;
mod rejected_data;
#[cfg(feature = "test-hooks")]
mod releases;
#[cfg(feature = "test-hooks")]
mod shared_writes;
#[cfg(feature = "test-hooks")]
mod transactions;
#[cfg(feature = "test-hooks")]
mod tree_walks;
#[cfg(feature = "json")]
mod unknown_fields;
mod unnamed_acls;
#[cfg(feature = "json")]
mod unreadable_writes;
#[cfg(feature = "test-hooks")]
mod update_turns;
#[cfg(feature = "test-hooks")]
mod upsert;
#[cfg(feature = "test-hooks")]
mod write_batcher;
