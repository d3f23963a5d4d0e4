//! Starts the process of a server: [`config`] computes its configuration, [`files`] writes it,
//! [`java`] builds the command line, and [`process`] runs it.

pub(super) mod config;
pub(super) mod files;
pub(super) mod java;
pub(super) mod ports;
#[cfg_attr(not(unix), path = "no_process.rs")]
pub(super) mod process;
