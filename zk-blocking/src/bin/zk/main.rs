//! `zk`: ZooKeeper from the command line.
//!
//! `zk --help` is the documentation. [`args`] parses the command line. Each file in [`commands`]
//! contains related commands, with their options and help. They share the other files: [`session`]
//! opens and closes the session, [`output`] prints text or JSON, [`failure`] defines the exit
//! codes, and [`tree`] reads and writes trees. Begin reading at [`session::run`].

mod args;
mod child;
mod commands;
mod connection;
mod credentials;
mod doctor;
mod failure;
mod input;
mod interrupt;
mod output;
mod platform;
mod server_files;
mod session;
mod text;
mod tls_options;
mod tree;

use std::process::ExitCode;

use clap::Parser as _;

use crate::args::Cli;

fn main() -> ExitCode {
    let Cli { options, command } = match Cli::try_parse() {
        Ok(line) => line,
        Err(error) => return args::print_parse_error(&error),
    };
    match command.run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.print(options.json),
    }
}
