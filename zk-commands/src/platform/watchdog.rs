//! Kills a command and its descendants on Unix if `zk` dies, as by SIGKILL, so that they do not run
//! beside the next holder of the lock.
//!
//! `zk` starts itself as a *watchdog*, which waits for the end of a pipe that only `zk` writes to.
//! The pipe carries the command's *marker*, which is an entry of its environment that no other
//! command has, then a NUL, and then the command's process id. A second NUL dismisses the watchdog.
//!
//! The orphans that `zk` had adopted get another parent when it dies. So the watchdog finds them by
//! the command's process group, and on Linux also by the marker.

use std::{
    env,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{self, Child, Command, ExitCode, Stdio},
    sync::Arc,
    thread,
};

use rustix::process::Signal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};

use super::processes::{self, Process};

/// The watchdog's `argv[0]`. It has no arguments, so a search for the lock's path finds only `zk`.
const NAME: &str = "zk: watchdog";

/// A running watchdog. Dropping it ends the watchdog, and leaves the command's processes alone.
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// Starts a watchdog for a command that will have `variable` set to `value`. Returns `None` if
    /// the system does not allow that.
    pub(crate) fn start(variable: &str, value: &str) -> Option<Self> {
        let program = processes::own_program_in_procfs().or_else(|| env::current_exe().ok())?;
        let mut command = Command::new(program);
        command.arg0(NAME).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // The watchdog must survive a kill of the group of `zk`, and the watchdog of an outer `zk`.
        command.process_group(0).env_remove(variable);
        let mut watchdog = Self(command.spawn().ok()?);
        watchdog.send(&format!("{variable}={value}\0"));
        Some(watchdog)
    }

    pub(crate) fn handle_spawn(&mut self, command: &Child) {
        self.send(&command.id().to_string());
    }

    fn send(&mut self, text: &str) {
        if let Some(pipe) = &mut self.0.stdin {
            // An error means that the watchdog was killed.
            _ = pipe.write_all(text.as_bytes());
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // A panic ends `zk` too, so the watchdog must then do its work.
        if !thread::panicking() {
            self.send("\0");
        }
        // This closes the pipe first. It fails if the watchdog was killed, and reaped as an orphan.
        _ = self.0.wait();
    }
}

/// If this process is a watchdog, does its work and returns its exit code.
pub(crate) fn run_watchdog_if_asked() -> Option<ExitCode> {
    if env::args_os().next()? != NAME {
        return None;
    }
    // `kill $(pidof zk)` reaches the watchdog too, while `zk` only forwards these signals.
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2] {
        _ = signal_hook::flag::register(signal, Arc::default());
    }
    let input = io::read_to_string(io::stdin()).unwrap_or_default();
    if let [marker, command] = input.split('\0').collect::<Vec<_>>()[..] {
        // The id is missing if `zk` has died while it started the command.
        kill_processes(marker, command.parse().ok());
    }
    Some(ExitCode::SUCCESS)
}

fn kill_processes(marker: &str, command: Option<i32>) {
    let find = || {
        let all = processes::all();
        let own = all.iter().find(|process| process.id == process::id().cast_signed());
        let own_session = own.and_then(|own| own.session);
        let belongs_to_command = |process: &Process| {
            let is_in_group = command.is_some_and(|id| process.id == id || process.group == id);
            let is_daemon = process.session != own_session;
            is_in_group || (!is_daemon && process.has_in_environment(marker))
        };
        processes::with_descendants(all, belongs_to_command)
    };
    // Children first: while its parent is suspended, a process keeps its id even if it has ended.
    for process in processes::suspend(find).iter().rev() {
        process.send(Signal::KILL);
    }
}
