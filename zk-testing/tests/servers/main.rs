//! Tests of the in-memory server, and of the control of real servers.

mod memory_client;
mod memory_hooks;
mod memory_hostile;
mod memory_random;
mod proxy;
mod quorum;
mod real_keeper;
mod scenarios;
mod server;
