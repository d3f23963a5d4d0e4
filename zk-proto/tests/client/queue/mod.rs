//! Queues and work queues.
//!
//! Add a test to the file of its feature, such as `ack_with`, or to `any_queue` if every kind of
//! queue must pass it. A file that uses `Cluster` needs the feature `test-hooks`.

mod ack_with;
mod aged_paths;
mod any_queue;
#[cfg(feature = "test-hooks")]
mod busy_queues;
mod cached_lists;
mod claim_requests;
mod closing;
mod concurrent_puts;
#[cfg(feature = "test-hooks")]
mod counted_jobs;
#[cfg(feature = "test-hooks")]
mod crashes;
mod debug_output;
#[cfg(feature = "test-hooks")]
mod delayed_items;
mod diverted_items;
mod dropped_takes;
#[cfg(feature = "test-hooks")]
mod edge_cases;
mod failed_items;
mod faults;
mod foreign_items;
#[cfg(feature = "test-hooks")]
mod full_queues;
mod ids;
#[cfg(feature = "test-hooks")]
mod keeper;
mod late_writes;
#[cfg(feature = "test-hooks")]
mod long_queues;
mod lost_bursts;
mod outages;
mod outcomes;
mod put_in;
mod receipts;
mod recreated_parent;
mod refusals;
mod request_timeout;
#[cfg(feature = "test-hooks")]
mod runner;
mod setter_order;
mod time_limits;
mod unused_queues;
#[cfg(feature = "test-hooks")]
mod waiting_workers;
mod withheld_events;
