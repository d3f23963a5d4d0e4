//! Runs clients of other languages against the in-memory server: `zkCli.sh`, the Java client, the C
//! client and kazoo.
//!
//! Each runs a script that makes its own assertions. The feature `foreign` enables these tests.
//! `.ci/install foreign` installs the clients; without them the tests fail and say so.

#![cfg(unix)]

mod command_line;
mod prometheus;
pub(crate) mod script;
