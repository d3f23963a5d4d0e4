//! Tests of `Cluster`, the in-memory server on tokio's clock, and of `explore`, which reruns a test
//! with a fault injected at each request.
//!
//! A run's name says where its fault is injected: `c1r2-cut` cuts the connection of client 1 at its
//! request 2. In place of `r`, `e` counts watch events and `i` idle periods. An idle period begins
//! at the first heartbeat after a request. A comma joins two faults of one run. The first run,
//! `none`, has no faults.
//!
//! Clients are numbered in the order in which they connect. Those from `set_up_nodes` and
//! `Cluster::reliable` have numbers too, but get no faults. Sessions time out after 10 s.

mod classics;
mod cluster;
mod explorer;
mod faults;
mod late_writes;
mod outages;
mod reported;
mod reports;
mod restores;
mod support;
