//! Checks that apply to every world, with any workload.

pub(crate) mod excuses;
mod heartbeats;
pub(crate) mod progress;
pub(crate) mod sessions;
pub(crate) mod wire;
