//! Runs a command with `ZK_SERVERS` set to a real ZooKeeper server that is started for it and
//! stopped after it.
//!
//! ```text
//! cargo run -q -p zk-testing --example with_zookeeper -- cargo run -q -p zk-tokio --example quickstart
//! ```
//!
//! With `--tls FILE` before the command, that is the server's port for TLS. The file, in PEM, is
//! its key store and its trust store.

use std::{
    env, io,
    process::{Command, ExitCode},
};

use zk_testing::ensemble::Builder;

fn main() -> io::Result<ExitCode> {
    let mut words = env::args_os().skip(1).peekable();
    let store = words.next_if_eq("--tls").and_then(|_| words.next());
    let Some(program) = words.next() else {
        eprintln!("usage: with_zookeeper [--tls FILE] COMMAND [ARGUMENT...]");
        return Ok(ExitCode::from(2));
    };
    let server = store.iter().fold(Builder::new(), |builder, store| builder.tls(store, store)).start()?;
    let servers = server.secure_address().map_or_else(|| server.connect_string(), |address| address.to_string());
    let status = Command::new(program).args(words).env("ZK_SERVERS", servers).status()?;
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
