//! Runs `zk` as a process, and checks its output, its messages on standard error, and its exit
//! codes. `support` has the harness.
//!
//! A node is *protected* if its ACL restricts access. Its *counter* is the number that its next
//! sequential child gets. ZooKeeper has no request to set that, so `zk` advances it by creating and
//! deleting a child. Each such pair is a *step*.

// Tests that send signals or run shells need Unix, and only they use some of the helpers.
#![cfg_attr(not(unix), allow(dead_code, unused_imports))]

mod ambiguous_owners;
mod commands;
#[cfg(unix)]
mod errors;
mod exit;
mod incomplete_files;
mod input;
#[cfg(unix)]
mod interactive;
mod prelude;
#[cfg(unix)]
mod real_keeper;
mod reply_hook;
#[cfg(unix)]
mod restoring;
#[cfg(unix)]
mod rotating;
mod security;
mod server_files;
#[cfg(unix)]
mod server_memory;
mod slips;
mod support;
mod throttling;
mod timeouts;
#[cfg(unix)]
mod tour;
mod writes;

/// Returns the path of the program under test.
fn zk_binary() -> &'static str {
    env!("CARGO_BIN_EXE_zk")
}
