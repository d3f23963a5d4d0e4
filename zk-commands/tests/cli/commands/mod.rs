//! What each command does and prints.

mod admin;
mod containers;
mod descendants;
#[cfg(unix)]
mod directories;
#[cfg(unix)]
mod doctor;
#[cfg(unix)]
mod editing;
#[cfg(unix)]
mod ephemerals;
#[cfg(unix)]
mod events;
pub(crate) mod foreign_exports;
#[cfg(unix)]
mod initial_event;
mod killed_zk;
#[cfg(unix)]
mod lock_and_elect;
#[cfg(unix)]
mod many_acls;
#[cfg(unix)]
mod mirroring;
mod nodes;
mod remaining_processes;
mod searching;
mod standbys;
mod transactions;
mod trees;
mod unkillable;
#[cfg(unix)]
mod withheld_events;
