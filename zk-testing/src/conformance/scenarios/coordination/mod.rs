//! Recipes in which clients wait for each other.

pub mod barriers;
pub mod ceiling;
pub mod elections;
pub mod locks;
pub mod locks_in_memory;
pub mod multi_locks;
pub mod rw_locks;
pub mod semaphores;
pub mod time_leases;
