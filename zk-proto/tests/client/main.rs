//! Tests of the asynchronous client and its recipes in virtual time.
//!
//! There are three fixtures, all built on the in-memory [`network`]:
//!
//! * With [`scripted`], the test plays the server and writes each reply.
//! * A [`test_env`] runs clients against the in-memory server, and injects faults.
//! * [`drive`] runs the library's own event loop, with fake DNS and sockets.

mod aged_paths;
mod auto_traits;
mod background;
mod cached_lists;
mod callers_code;
mod codecs;
mod conversions;
mod created_nodes;
mod created_stats;
mod deletions;
mod disconnecting_reads;
mod diverted_items;
mod drive;
mod event_streams;
mod every_recipe;
mod follow_ensemble;
mod footprint;
mod guarded_work;
mod hidden_nodes;
mod kept_nodes;
mod late_writes;
mod load;
mod lost_bursts;
mod moved_sessions;
mod network;
mod node_prefix;
mod outages;
mod outcomes;
mod prelude;
mod receipts;
mod recipes;
mod refusals;
mod rejected_nodes;
mod repeated_calls;
mod request_timeout;
mod requests;
mod returned_items;
mod sasl;
mod scripted;
mod sessions;
mod shared_handles;
mod slow_readers;
mod stay_in_session;
mod successors;
mod test_env;
#[cfg(feature = "tracing")]
mod tracing;
mod try_acquire;
mod unpolled;
mod views;
mod watchers;
mod withheld;
mod write_opcodes;
