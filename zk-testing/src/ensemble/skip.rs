//! Skips tests of this repository when a program that they need is missing. Not part of
//! the API.

use std::{
    env,
    io::{self, Write},
    thread,
};

use super::launch::java::Java;

/// Returns whether the calling test must be skipped because `what` is missing, and prints a notice
/// if so.
///
/// # Panics
///
/// If `what` is missing, and `ZK_TEST_STRICT` is set.
pub fn without(what: &str, is_available: bool) -> bool {
    if is_available {
        return false;
    }
    assert!(env::var_os("ZK_TEST_STRICT").is_none(), "the test needs {what}");
    let thread = thread::current();
    // The test harness would capture `eprintln!`, and hide the notice because the test passes.
    _ = writeln!(
        io::stderr(),
        "skipped {}: it needs {what}, which .ci/test installs",
        thread.name().unwrap_or("a test")
    );
    true
}

/// As [`without`], for a real ZooKeeper.
pub fn without_server() -> bool {
    without("Java and ZooKeeper", cfg!(unix) && Java::find().is_ok())
}

/// As [`without`], for a program in `PATH`.
pub fn without_program(name: &str) -> bool {
    without(name, env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|folder| folder.join(name).is_file()))
}

/// As [`without`], for `count` file descriptors. First raises the process's limit as far as needed
/// and allowed: on macOS, it is 256 by default.
pub fn without_descriptors(count: u64) -> bool {
    without(&format!("{count} file descriptors"), raise_descriptor_limit(count))
}

#[cfg(unix)]
fn raise_descriptor_limit(count: u64) -> bool {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    current.is_none_or(|current| current >= count)
        || setrlimit(Resource::Nofile, Rlimit { current: Some(count), maximum }).is_ok()
}

/// Windows has no such limit.
#[cfg(not(unix))]
fn raise_descriptor_limit(_: u64) -> bool {
    true
}
