//! `zk` in terminals and shells.

mod completing;
mod own_shell;
mod questions;
mod scripts;
mod shells;
mod terminal;
mod terminal_shell;
