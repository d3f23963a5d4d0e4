//! Checks that apply to every run, with any workload.

pub(crate) mod exceptions;
mod heartbeats;
mod logins;
pub(crate) mod progress;
pub(crate) mod refusal_log;
pub(crate) mod sessions;
pub(crate) mod wire;
