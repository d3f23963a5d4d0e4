//! The procedures of `docs/rotation.md`, on real servers.
//!
//! `page` reads their steps. A `Site` applies a step: it runs the commands, and keeps the settings
//! for clients that start later. A `Fleet` also restarts its clients with these settings. The tests
//! themselves do what the page asks of the servers.
//!
//! A deploy replaces one client at a time, and every recipe must work again before the next change.
//! The tests also leave out each change of the procedures for ACLs and digest passwords, and
//! require that their checks then fail. They show that each check of the page fails where it
//! should, for example with `skipACL`, with another `digestAlg`, or if only some servers accept a
//! certificate.
//!
//! `.ci/nightly credentials` takes the commands and settings from the page, and applies them to a
//! real standalone server. Meanwhile, two clients use a lock, an election, discovery and a work
//! queue. No call may be refused. Afterwards, neither an anonymous client nor the old identity may
//! read any node of the tree. The stage does not close the server's plain port.

mod failing_checks;
mod fleet;
mod page;
mod procedures;
mod siblings;
mod site;
mod wrong_order;
