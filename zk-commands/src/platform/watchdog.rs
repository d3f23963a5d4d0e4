//! Kills a command and its descendants on Unix if `zk` dies, as by SIGKILL, so that they do not run
//! beside the next holder of the lock.
//!
//! `zk` starts itself as a *watchdog*, which waits for the end of a pipe that only `zk` writes to.
//! The pipe carries the command's *marker*, which is an entry of its environment that no other
//! command has, then a NUL, and then the command's process id. A second NUL dismisses the watchdog.
//!
//! The orphans that `zk` had adopted get another parent when it dies. So the watchdog finds them by
//! the command's process group, and on Linux also by the marker.
//!
//! Linux's parent-death signal would not do: it kills only the command, whose children can then no
//! longer be told from daemons.

use std::{
    env,
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{self, Child, Command, ExitCode, Stdio},
    sync::Arc,
    thread,
};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};

use super::processes::{self, Process};

/// The watchdog's whole command line. It lacks "zk", "zookeeper" and the lock's path, so that
/// `pkill -f` and `pgrep -f` with these do not match it.
const NAME: &str = "command watchdog";

/// A running watchdog. Dropping it ends the watchdog, and leaves the command's processes alone.
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// Starts a watchdog for a command that will have `variable` set to `value`. Returns `None` if
    /// the system does not allow that.
    pub(crate) fn start(variable: &str, value: &str) -> Option<Self> {
        // This link names the running program even after an upgrade has replaced its file.
        let program = if processes::has_procfs() { "/proc/self/exe".into() } else { env::current_exe().ok()? };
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
    // `zk` survives these signals, and a supervisor may send them to all processes of a service.
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2] {
        _ = signal_hook::flag::register(signal, Arc::default());
    }
    let input = io::read_to_string(io::stdin()).unwrap_or_default();
    if let [marker, command] = input.split('\0').collect::<Vec<_>>()[..] {
        // The id is missing if `zk` has died while it started the command.
        kill_processes(marker, command.parse().ok().and_then(Pid::from_raw));
    }
    Some(ExitCode::SUCCESS)
}

fn kill_processes(marker: &str, command: Option<Pid>) {
    let find = || {
        let all = processes::all();
        let own = all.iter().find(|process| process.id == process::id().cast_signed());
        let own_session = own.and_then(|own| own.session);
        let belongs_to_command = |process: &Process| {
            let leaders = [Some(process.id), Some(process.group), process.session];
            let is_led_by_command = command.is_some_and(|id| leaders.contains(&Some(id.as_raw_pid())));
            let is_daemon = process.session != own_session;
            is_led_by_command || (!is_daemon && process.has_in_environment(marker))
        };
        processes::with_descendants(all, belongs_to_command)
    };
    let found = processes::suspend(find);
    // Children first: while its parent is suspended, a process keeps its id even if it has ended.
    for process in found.iter().rev() {
        process.send(Signal::KILL);
    }
    // The processes may not be listable.
    if let Some(command) = command.filter(|_| found.is_empty()) {
        _ = kill_process_group(command, Signal::KILL);
        _ = kill_process(command, Signal::KILL);
    }
}
