//! What each command does and prints.

mod admin;
mod descendants;
mod directories;
mod doctor;
mod editing;
mod events;
pub(crate) mod foreign_exports;
mod holding;
mod many_acls;
mod mirroring;
mod nodes;
mod running;
mod searching;
mod transactions;
mod trees;
