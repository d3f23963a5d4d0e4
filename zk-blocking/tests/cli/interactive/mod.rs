//! `zk` in terminals and shells.

mod completing;
mod own_shell;
mod shells;
mod terminal;
