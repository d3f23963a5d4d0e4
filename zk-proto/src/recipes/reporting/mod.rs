//! Log events, counters and error messages for the failures of recipes.
//!
//! [`report`] has the log events and their counters. The other modules format errors.

#[cfg(any(feature = "discovery", feature = "json"))]
pub(super) mod json_error;
mod loss_debug;
pub(super) mod refused_write;
pub(super) mod report;
