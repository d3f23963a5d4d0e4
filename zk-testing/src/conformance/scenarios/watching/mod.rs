//! Watches and their events.

pub mod persistent;
pub mod watch_cleanup;
pub mod watches;
