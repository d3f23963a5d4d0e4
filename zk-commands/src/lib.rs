//! `zk`: ZooKeeper from the command line.
//!
//! `cargo install zk-blocking --features cli` installs the program, and `zk --help` documents it.
//! This library contains its commands. The program calls [`main`] with the runtime to run them on.
//!
//! # Features
//!
//! None is on by default. One table lists the [features of all crates](zk_proto#features):
//! `zk-proto/docs/features.md` in the repository.

// `args` lists the commands. Each file in `commands` contains related commands, with their options
// and help. They share the other files: `options` has the options of all commands, `session` opens
// and closes the session, `output` prints text or JSON, `failure` defines the exit codes, and
// `tree` reads and writes trees. Begin reading at `session::run`.

mod args;
mod child;
mod commands;
mod connection;
mod doctor;
mod failure;
mod help;
mod input;
mod interrupt;
mod note;
mod options;
mod output;
mod overview;
mod platform;
mod runtime;
mod server_files;
mod session;
mod suggestion;
mod text;
mod tree;
mod unfinished;

use std::process::ExitCode;

use zk_proto::client::Runtime;

use crate::args::Cli;
pub use crate::runtime::BlockOn;

/// Parses this process's command line, runs the command, and returns its exit code.
///
/// `runtime` drives the clients while the calling thread does other work, and `block_on` waits for
/// their replies. The command owns the process: it uses the standard streams, handles signals, and
/// ends the process when it is interrupted.
///
/// # Panics
///
/// When it is called a second time.
pub fn main(runtime: &'static (dyn Runtime + Sync), block_on: BlockOn) -> ExitCode {
    runtime::install(runtime, block_on);
    let Cli { options, command } = match args::parse(std::env::args_os().collect()) {
        Ok(line) => line,
        Err(error) => return note::print_parse_error(&error),
    };
    let json = options.json;
    let outcome = interrupt::handle_signals_if_pid_one(json).and_then(|()| command.run(&options.load()?));
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.print(json),
    }
}
