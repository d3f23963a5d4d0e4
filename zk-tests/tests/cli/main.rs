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

/// Returns the path of a symlink named `zk` to the program under test. This package builds it as
/// `zk-under-test`, because two packages of a workspace cannot both build a binary named `zk`.
#[cfg(unix)]
fn zk_binary() -> &'static str {
    use std::{fs, io::ErrorKind, os::unix, path::Path, sync::LazyLock};

    static LINK: LazyLock<String> = LazyLock::new(|| {
        let built = Path::new(env!("CARGO_BIN_EXE_zk-under-test"));
        let link = built.with_file_name("under-test").join("zk");
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        match unix::fs::symlink("../zk-under-test", &link) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => panic!("{link:?}: {error}"),
            _ => link.into_os_string().into_string().unwrap(),
        }
    });
    &LINK
}

/// On Windows, a symlink needs a privilege, so the program keeps its name.
#[cfg(not(unix))]
fn zk_binary() -> &'static str {
    env!("CARGO_BIN_EXE_zk-under-test")
}
