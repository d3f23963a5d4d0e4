//! The calls of `Client`: requests, watches, time limits, load and background tasks.

mod auto_traits;
mod background;
#[cfg(feature = "test-hooks")]
mod batched_reads;
mod callers_code;
mod closing;
mod conversions;
mod created_nodes;
mod dropped_writes;
mod ephemeral_limit;
mod footprint;
mod load;
mod lost_bursts;
#[cfg(feature = "test-hooks")]
mod multi_read_limits;
#[cfg(feature = "test-hooks")]
mod quorum_sync;
mod request_timeout;
mod requests;
#[cfg(feature = "test-hooks")]
mod transactions;
mod unpolled;
mod watchers;
mod write_opcodes;
