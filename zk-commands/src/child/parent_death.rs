//! Lets Linux kill a command when `zk` dies, as by SIGKILL. Unlike the watchdog, this misses the
//! command's descendants, but works even if the watchdog is killed too.
//!
//! A process must ask for that itself, and only unsafe code can run between `fork` and `exec`. So
//! `zk` starts itself as a *launcher*, which asks and then becomes the command.

use std::{
    env,
    ffi::{OsStr, OsString},
    os::unix::process::{CommandExt, parent_id},
    process::{self, Command, ExitCode},
};

use rustix::process::{Signal, set_parent_process_death_signal};

use super::start_failure;
use crate::{failure::Exit, platform};

/// The launcher's `argv[0]`. Its arguments are the id of `zk`, the value of `--json`, and the
/// command.
const LAUNCHER: &str = "zk: starting the command";

/// Returns a command that runs `program`, and dies with the thread that spawns it.
pub(super) fn command(program: &OsStr, json: bool) -> Command {
    let Some(own_program) = platform::own_program_in_procfs() else { return Command::new(program) };
    let mut launcher = Command::new(own_program);
    launcher.arg0(LAUNCHER).arg(process::id().to_string()).arg(json.to_string()).arg(program);
    launcher
}

/// If this process is a launcher, replaces it by the command, or returns the code of the failure.
pub(crate) fn launch_if_asked() -> Option<ExitCode> {
    let words: Vec<OsString> = env::args_os().collect();
    let [name, parent, json, program, arguments @ ..] = &words[..] else { return None };
    if name != LAUNCHER {
        return None;
    }
    // A sandbox may forbid the request. The command is then as safe as on other systems.
    _ = set_parent_process_death_signal(Some(Signal::KILL));
    let has_parent_died = *parent != *parent_id().to_string();
    if has_parent_died {
        return Some(ExitCode::from(Exit::ZkFailed as u8));
    }
    Some(start_failure(Command::new(program).args(arguments).exec(), program).print(json == "true"))
}
