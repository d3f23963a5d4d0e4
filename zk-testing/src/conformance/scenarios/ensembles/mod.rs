//! Servers that stop, change their role, or have another version.

pub mod failover;
pub mod keeper_in_memory;
pub mod old_servers;
pub mod outage;
pub mod read_only;
pub mod reconfig;
pub mod servers;
