//! What recipes tell operators and programs about failures.
//!
//! [`report`] has the log events and their counters. The other modules word errors.

#[cfg(any(feature = "discovery", feature = "json"))]
pub(super) mod json_error;
mod loss_debug;
pub(super) mod refused_write;
pub(super) mod report;
