//! The procedures of `docs/rotation.md`, on real servers.
//!
//! `page` reads their steps. A `Site` applies a step: it runs the commands, and keeps the settings
//! for clients that start later. A `Fleet` also restarts its clients with these settings. The tests
//! themselves do what the page asks of the servers.

mod failing_checks;
mod fleet;
mod page;
mod procedures;
mod siblings;
mod site;
mod wrong_order;
