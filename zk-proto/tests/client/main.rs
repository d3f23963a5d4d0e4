//! Tests of the asynchronous client and its recipes in virtual time.
//!
//! All use one [`network`]. With [`support`], a test writes each reply itself. A [`scene`] runs a
//! script on the server in memory, and [`drive`] has the library's own loop.

mod auto_traits;
mod background;
mod callers_code;
mod codecs;
mod costly_nodes;
mod created_nodes;
mod deletions;
mod drive;
mod every_recipe;
mod footprint;
mod guarded_work;
mod late_writes;
mod load;
mod lost_bursts;
mod moved_sessions;
mod network;
mod node_prefix;
mod outages;
mod prelude;
mod receipts;
mod recipes;
mod refusals;
mod repeated_calls;
mod request_timeout;
mod requests;
mod returned_items;
mod sasl;
mod scene;
mod sessions;
mod slow_readers;
mod successors;
mod support;
#[cfg(feature = "tracing")]
mod tracing;
mod tries;
mod views;
mod watchers;
mod withheld;
