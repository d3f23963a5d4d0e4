//! Node, children and tree caches.

mod disconnecting_reads;
#[cfg(feature = "test-hooks")]
mod edge_cases;
mod footprint;
mod load;
mod rejected_nodes;
mod resync_costs;
mod slow_readers;
mod successors;
mod unreadable_nodes;
mod views;
mod withheld_events;
