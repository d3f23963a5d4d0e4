//! `zk`: ZooKeeper from the command line.
//!
//! `zk --help` documents the program.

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
mod last_line;
mod note;
mod options;
mod output;
mod overview;
mod platform;
mod server_files;
mod session;
mod suggestion;
mod text;
mod tree;
mod unfinished;

use std::process::ExitCode;

use crate::args::Cli;

fn main() -> ExitCode {
    #[cfg(unix)]
    if let Some(code) = platform::run_watchdog_if_asked() {
        return code;
    }
    let Cli { options, command } = match args::parse(std::env::args_os().collect()) {
        Ok(line) => line,
        Err(error) => return note::print_parse_error(&error),
    };
    let json = options.json;
    let outcome = interrupt::handle_signals_if_pid_one(json).and_then(|()| {
        let options = if command.uses_servers() { options.load()? } else { options };
        command.run(&options)
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.print(json),
    }
}
