//! Requests and their replies, on a connection that works.

pub mod chroot;
pub mod create;
pub mod errors;
pub mod load;
pub mod metrics;
pub mod multi;
pub mod nodes;
pub mod stats;
pub mod trees;
