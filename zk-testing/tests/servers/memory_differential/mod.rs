//! Sends the same requests to a server in memory and to a real one, and compares replies, events
//! and closed connections.
//!
//! `ZOOKEEPER_CLASSPATH` selects the real server; otherwise the harness uses the one from packages.
//! The server in memory imitates its release.

#![cfg(unix)]

mod access;
mod connections;
mod creates;
mod multis;
mod reads;
mod requests;
mod settings;
mod time;
mod watches;
mod words;

use std::thread;

use crate::memory_client::trace::Run;
use zk_testing::{TestServer, ensemble, server::Version, test_server};

/// Runs a script on both servers, and compares their behaviour.
pub(crate) fn compare(
    real: ensemble::Builder,
    memory: impl FnOnce(test_server::Builder) -> test_server::Builder,
    script: impl Fn(&mut Run, Version) + Sync,
) {
    let real = real.start().expect("a real server starts");
    let status = real.four_letter("srvr").expect("a real server tells its version");
    let version = crate::memory_client::imitation_of(&status);
    let memory = memory(TestServer::builder()).version(version).start().expect("a port is free");
    let trace = |address| {
        let mut run = Run::new(address);
        script(&mut run, version);
        run.trace
    };
    let (real, memory) = thread::scope(|scope| {
        let real = scope.spawn(|| trace(real.address()));
        let memory = trace(memory.address());
        (real.join().expect("the script runs against a real server"), memory)
    });
    let mut differences = Vec::new();
    for (position, (real_line, memory_line)) in real.iter().zip(&memory).enumerate() {
        if real_line != memory_line {
            let context = real[position.saturating_sub(2)..position].join("\n  ");
            differences.push(format!("  {context}\nreal:   {real_line}\nmemory: {memory_line}"));
        }
    }
    assert!(
        differences.is_empty(),
        "{} differences, the first:\n{}",
        differences.len(),
        differences.iter().take(12).cloned().collect::<Vec<_>>().join("\n\n")
    );
    assert_eq!(real.len(), memory.len());
}

/// Leaves the server in memory with its default settings, which are those that the harness gives to
/// real servers.
pub(crate) fn same(builder: test_server::Builder) -> test_server::Builder {
    builder
}
