//! What each command does and prints.

mod admin;
mod descendants;
mod directories;
mod doctor;
mod editing;
mod ephemerals;
mod events;
pub(crate) mod foreign_exports;
mod lock_and_elect;
mod many_acls;
mod mirroring;
mod nodes;
mod searching;
mod transactions;
mod trees;
