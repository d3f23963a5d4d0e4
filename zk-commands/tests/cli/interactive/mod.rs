//! `zk` in terminals and shells.

mod completing;
mod help;
mod output;
mod own_shell;
mod questions;
mod scripts;
mod terminal;
mod terminal_shell;
