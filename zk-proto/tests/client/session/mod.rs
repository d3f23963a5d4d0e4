//! A client's sessions, their authentication, its server list and its metrics.

mod follow_ensemble;
#[cfg(feature = "test-hooks")]
mod keeper;
#[cfg(feature = "test-hooks")]
mod prometheus;
#[cfg(feature = "test-hooks")]
mod resumption;
#[cfg(feature = "test-hooks")]
mod run_until;
mod sasl;
mod sessions;
mod standalone;
