//! Kills a command and its descendants on Unix if `zk` dies, as by SIGKILL, or is paused until its
//! session may expire. They would otherwise run beside the next holder of the lock.
//!
//! `zk` starts itself as a *watchdog*, which reads [`Message`]s from a pipe that only `zk` writes
//! to. The watchdog acts when the pipe ends, or when the last deadline has passed.
//!
//! The orphans that `zk` had adopted get another parent when it dies. So the watchdog finds them by
//! the command's process group, and on Linux also by the command's *marker*, which is an entry of
//! its environment that no other command has.
//!
//! Linux's parent-death signal would not do: it kills only the command, and not its children.

use std::{
    collections::BTreeSet,
    env,
    ffi::OsString,
    fs,
    io::{self, BufRead, BufReader, Read, Write},
    os::{
        fd::AsFd,
        unix::{ffi::OsStringExt, process::CommandExt},
    },
    process::{self, Child, Command, ExitCode, Stdio},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::{ioctl_fionbio, retry_on_intr},
    process::{Pid, Signal, kill_process, kill_process_group},
};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};

use super::{
    Daemons, Descendants,
    processes::{self, Identity, Process},
};

/// The watchdog's command line. It lacks "zk", "zookeeper" and the lock's path, so that `pkill -f`
/// and `pgrep -f` with these do not match it.
const NAME: &str = "command watchdog";

/// What the watchdog prints once it is immune to signals.
const READY: &[u8] = b"ready\n";

/// How long the watchdog may take to start, on an overloaded machine.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// What `zk` tells the watchdog. Each message ends with a NUL.
enum Message {
    Marker(String),
    SpareDaemons,
    /// The command's process id.
    Spawned(i32),
    /// A descendant that has outlived the command.
    Remaining(Identity),
    /// The time until the new deadline.
    Deadline(Duration),
    Dismissed,
}

impl Message {
    fn encode(&self) -> String {
        match self {
            Self::Marker(entry) => format!("marker {entry}\0"),
            Self::SpareDaemons => "spare daemons\0".into(),
            Self::Spawned(id) => format!("spawned {id}\0"),
            Self::Remaining((id, started)) => format!("remaining {id} {started}\0"),
            Self::Deadline(time) => format!("deadline {}\0", time.as_millis()),
            Self::Dismissed => "dismissed \0".into(),
        }
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        Some(match str::from_utf8(bytes).ok()?.strip_suffix('\0')?.split_once(' ')? {
            ("marker", entry) => Self::Marker(entry.into()),
            ("spare", "daemons") => Self::SpareDaemons,
            ("spawned", id) => Self::Spawned(id.parse().ok()?),
            ("remaining", identity) => {
                let (id, started) = identity.split_once(' ')?;
                Self::Remaining((id.parse().ok()?, started.parse().ok()?))
            }
            ("deadline", millis) => Self::Deadline(Duration::from_millis(millis.parse().ok()?)),
            ("dismissed", "") => Self::Dismissed,
            _ => return None,
        })
    }
}

/// A running watchdog. Dropping it ends the watchdog, and leaves the command's processes alone.
pub(crate) struct Watchdog {
    process: Child,
    /// The descendants that the watchdog has been told of.
    reported: BTreeSet<Identity>,
}

impl Watchdog {
    /// Whether [`set_deadline`](Self::set_deadline) has an effect.
    pub(crate) const HAS_DEADLINE: bool = true;

    /// Starts a watchdog for a command that will have `variable` set to `value`. Fails unless the
    /// watchdog confirms its start.
    pub(crate) fn start(variable: &str, value: &str, daemons: Daemons) -> io::Result<Self> {
        let mut command = own_program();
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        // The watchdog must survive a kill of the group of `zk`, and the watchdog of an outer `zk`.
        command.process_group(0).env_remove(variable);
        let mut watchdog = Self { process: command.spawn()?, reported: BTreeSet::new() };
        if !watchdog.is_ready() {
            // It may be another program, which would not end when it is dismissed.
            _ = watchdog.process.kill();
            return Err(io::Error::other("it has not confirmed its start"));
        }
        watchdog.send(&Message::Marker(format!("{variable}={value}")));
        if daemons == Daemons::Spared {
            watchdog.send(&Message::SpareDaemons);
        }
        // A stopped watchdog must not block `zk`. Later messages are short, so none is split.
        watchdog.process.stdin.as_ref().map(|pipe| ioctl_fionbio(pipe, true)).transpose()?;
        Ok(watchdog)
    }

    fn is_ready(&mut self) -> bool {
        let Some(mut output) = self.process.stdout.take() else { return false };
        let mut reply = [0; READY.len()];
        wait_for_input(&output, Some(Instant::now() + START_TIMEOUT))
            && output.read(&mut reply).is_ok()
            && reply == READY
    }

    pub(crate) fn handle_spawn(&mut self, command: &Child) {
        self.send(&Message::Spawned(command.id().cast_signed()));
    }

    /// Reports the descendants that run after the command's exit.
    pub(crate) fn handle_remaining(&mut self, descendants: &Descendants) {
        for identity in descendants.known() - &self.reported {
            self.send(&Message::Remaining(identity));
        }
        self.reported.clone_from(descendants.known());
    }

    /// Makes the watchdog kill the processes at `deadline`, unless another call comes first.
    pub(crate) fn set_deadline(&mut self, deadline: Instant) {
        self.send(&Message::Deadline(deadline.saturating_duration_since(Instant::now())));
    }

    fn send(&mut self, message: &Message) {
        if let Some(pipe) = &mut self.process.stdin {
            // An error means that the watchdog has ended, or is stopped.
            _ = pipe.write_all(message.encode().as_bytes());
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // A panic ends `zk` too, so the watchdog must then do its work.
        if !thread::panicking() {
            self.send(&Message::Dismissed);
        }
        // This closes the pipe first. It fails if the watchdog has ended, and was reaped as an orphan.
        _ = self.process.wait();
    }
}

/// Returns the command that starts this program as a watchdog.
fn own_program() -> Command {
    // This link names the running program even after an upgrade has replaced its file.
    let program = if processes::has_procfs() { Ok("/proc/self/exe".into()) } else { env::current_exe() };
    // Without `/proc`, Linux does not tell a program where its file is.
    let mut command = Command::new(program.unwrap_or_else(|_| env::args_os().next().unwrap_or_default().into()));
    let loader_arguments = loader_arguments();
    if loader_arguments.is_empty() {
        command.arg0(NAME);
    } else {
        command.args(loader_arguments).arg(NAME);
    }
    command
}

/// After `ld.so [OPTION…] zk …`, the running program is the dynamic loader. Returns its arguments up
/// to the file of `zk`: the kernel still has them, and the loader has removed them from ours.
fn loader_arguments() -> Vec<OsString> {
    let line = fs::read("/proc/self/cmdline").unwrap_or_default();
    let words: Vec<_> = line.strip_suffix(b"\0").unwrap_or_default().split(|byte| *byte == 0).collect();
    let count = words.len().saturating_sub(env::args_os().len());
    words.into_iter().skip(1).take(count).map(|word| OsString::from_vec(word.to_vec())).collect()
}

/// Waits until a read would not block. Returns false if `deadline` comes first.
fn wait_for_input(input: impl AsFd, deadline: Option<Instant>) -> bool {
    let time_left = || Timespec::try_from(deadline?.saturating_duration_since(Instant::now())).ok();
    retry_on_intr(|| poll(&mut [PollFd::new(&input, PollFlags::IN)], time_left().as_ref())) != Ok(0)
}

/// If this process is a watchdog, does its work and returns its exit code.
pub(crate) fn run_watchdog_if_asked() -> Option<ExitCode> {
    // Through the dynamic loader, the name follows that of the program.
    if env::args_os().len() > 2 || env::args_os().next_back()? != NAME {
        return None;
    }
    // `zk` survives these signals, and a supervisor may send them to all processes of a service.
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2] {
        _ = signal_hook::flag::register(signal, Arc::default());
    }
    if let Ok(Some(watched)) = read_messages() {
        watched.kill();
    }
    Some(ExitCode::SUCCESS)
}

/// Confirms the start, and reads until it is time to kill. Returns `None` after a dismissal.
fn read_messages() -> io::Result<Option<Watched>> {
    // The buffer of `io::stdin` would hide messages from `poll`.
    let mut input = BufReader::new(fs::File::from(io::stdin().as_fd().try_clone_to_owned()?));
    io::stdout().write_all(READY)?;
    let mut watched = Watched::default();
    let mut deadline = None;
    while !input.buffer().is_empty() || wait_for_input(input.get_ref(), deadline) {
        let mut bytes = Vec::new();
        _ = input.read_until(0, &mut bytes);
        match Message::decode(&bytes) {
            Some(Message::Marker(entry)) => watched.marker = Some(entry),
            Some(Message::SpareDaemons) => watched.spares_daemons = true,
            Some(Message::Spawned(id)) => watched.command = Some(id),
            Some(Message::Remaining(identity)) => _ = watched.remaining.insert(identity),
            Some(Message::Deadline(time)) => deadline = Instant::now().checked_add(time),
            Some(Message::Dismissed) => return Ok(None),
            None => break,
        }
    }
    Ok(Some(watched))
}

/// What the watchdog knows about the command's processes.
#[derive(Default)]
struct Watched {
    marker: Option<String>,
    spares_daemons: bool,
    /// Missing if `zk` has died while it started the command.
    command: Option<i32>,
    /// Empty while the command runs.
    remaining: BTreeSet<Identity>,
}

impl Watched {
    fn kill(&self) {
        let found = processes::suspend(|| self.find());
        // Children first: while its parent is suspended, a process keeps its id even if it has ended.
        for process in found.iter().rev() {
            process.send(Signal::KILL);
        }
        // The processes may not be listable.
        if found.is_empty()
            && self.remaining.is_empty()
            && let Some(command) = self.command.and_then(Pid::from_raw)
        {
            _ = kill_process_group(command, Signal::KILL);
            _ = kill_process(command, Signal::KILL);
        }
    }

    fn find(&self) -> Vec<Process> {
        let all = processes::all();
        let own = all.iter().find(|process| process.id == process::id().cast_signed());
        let own_session = own.and_then(|own| own.session);
        let is_remaining = |process: &Process| self.remaining.contains(&process.identity());
        let is_led_by_command = |process: &Process| {
            self.command.is_some_and(|id| [Some(process.id), Some(process.group), process.session].contains(&Some(id)))
        };
        // After the command's exit, only a member of its group or session keeps its id from reuse.
        let is_id_valid =
            self.remaining.is_empty() || all.iter().any(|process| is_remaining(process) && is_led_by_command(process));
        let is_marked = |process: &Process| {
            let is_spared = self.spares_daemons && process.session != own_session;
            !is_spared && self.marker.as_ref().is_some_and(|marker| process.has_in_environment(marker))
        };
        processes::with_descendants(all, |process| {
            is_remaining(process) || (is_id_valid && is_led_by_command(process)) || is_marked(process)
        })
    }
}
