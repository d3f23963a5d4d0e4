//! Runs a command with `ZK_SERVERS` set to a real ZooKeeper server that is started for it and
//! stopped after it.
//!
//! ```text
//! cargo run -q -p zk-testing --example with_zookeeper -- cargo run -q -p zk-tokio --example quickstart
//! ```
//!
//! With `--tls FILE` before the command, `ZK_SERVERS` names the server's TLS port. The file, in
//! PEM, is its key store and its trust store.

use std::{
    env, io,
    process::{Command, ExitCode},
};

use zk_testing::ensemble::Builder;

fn main() -> io::Result<ExitCode> {
    let mut args = env::args_os().skip(1).peekable();
    let store = args.next_if_eq("--tls").and_then(|_| args.next());
    let Some(program) = args.next() else {
        eprintln!("usage: with_zookeeper [--tls FILE] COMMAND [ARGUMENT...]");
        return Ok(ExitCode::from(2));
    };
    let mut builder = Builder::new();
    if let Some(store) = &store {
        builder = builder.tls(store, store);
    }
    let server = builder.start()?;
    let servers = server.secure_address().map_or_else(|| server.connect_string(), |address| address.to_string());
    let status = Command::new(program).args(args).env("ZK_SERVERS", servers).status()?;
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
