//! Signals and processes on Unix.

use std::{
    ffi::OsString,
    fs::{DirBuilder, File, Metadata, OpenOptions},
    io::{self, IsTerminal, Read},
    os::unix::{
        ffi::OsStringExt,
        fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown},
        process::{CommandExt, ExitStatusExt},
    },
    path::Path,
    process::{Child, Command, ExitStatus},
    thread,
};

use clap::ValueEnum;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{FileType, fstat},
    process::{Pid, Signal, kill_process, kill_process_group},
};
use signal_hook::{
    consts::{SIGINT, SIGTERM},
    iterator::Signals,
    low_level::emulate_default_handler,
};

/// A signal that this process was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Interrupt(i32);

impl Interrupt {
    /// Returns whether the signal is that of Ctrl-C.
    pub(crate) fn is_ctrl_c(self) -> bool {
        self.0 == SIGINT
    }

    /// Applies the default effect of the signal, which ends the process.
    pub(crate) fn end_process(self) {
        // This only fails for invalid signals.
        _ = emulate_default_handler(self.0);
    }
}

/// Calls `handle` for each signal to end this process, in a separate thread.
pub(crate) fn on_interrupt(mut handle: impl FnMut(Interrupt) + Send + 'static) -> io::Result<()> {
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    let forward = move || signals.forever().for_each(|signal| handle(Interrupt(signal)));
    thread::Builder::new().name("signals".into()).spawn(forward).map(drop)
}

/// The signal that tells a command to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StopSignal {
    Term,
    Int,
    Hup,
    Quit,
    Usr1,
    Usr2,
    Kill,
}

impl StopSignal {
    pub(super) fn signal(self) -> Signal {
        match self {
            Self::Term => Signal::TERM,
            Self::Int => Signal::INT,
            Self::Hup => Signal::HUP,
            Self::Quit => Signal::QUIT,
            Self::Usr1 => Signal::USR1,
            Self::Usr2 => Signal::USR2,
            Self::Kill => Signal::KILL,
        }
    }
}

/// Gives a command its own process group, unless standard input is a terminal. Returns whether it
/// has one.
pub(crate) fn set_process_group(command: &mut Command) -> bool {
    let has_own_group = !io::stdin().is_terminal();
    if has_own_group {
        command.process_group(0);
    }
    has_own_group
}

/// A process that was not waited for yet, so that no other process can have its id.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    process: Pid,
    has_own_group: bool,
}

impl Target {
    pub(crate) fn new(child: &Child, has_own_group: bool) -> Self {
        Self { process: Pid::from_child(child), has_own_group }
    }

    pub(super) fn id(self) -> Pid {
        self.process
    }

    pub(super) fn own_group(self) -> Option<Pid> {
        self.has_own_group.then_some(self.process)
    }

    /// Tells the process to end.
    pub(crate) fn send(self, signal: StopSignal) {
        self.signal(signal.signal());
    }

    /// Passes on a signal that this process was sent.
    pub(crate) fn forward(self, interrupt: Interrupt) {
        let signal = Signal::from_named_raw(interrupt.0);
        // The terminal sends this signal to the whole group.
        let has_received_it = !self.has_own_group && signal == Some(Signal::INT);
        if let Some(signal) = signal.filter(|_| !has_received_it) {
            self.signal(signal);
        }
    }

    fn signal(self, signal: Signal) {
        // An error means that the process has already ended.
        _ = if self.has_own_group {
            kill_process_group(self.process, signal)
        } else {
            kill_process(self.process, signal)
        };
    }
}

/// Returns the exit code of a command as shells do: its own, or 128 plus the signal that ended it.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}

/// Returns whether standard input is an open pipe, so that its end can be a signal to stop.
///
/// In the background, under systemd and cron, standard input is /dev/null or a closed pipe. At a
/// terminal, a background command would be stopped if it read.
pub(crate) fn is_input_pipe_open() -> bool {
    let stdin = io::stdin();
    if stdin.is_terminal() {
        return false;
    }
    let kind = fstat(&stdin).map(|stat| FileType::from_raw_mode(stat.st_mode));
    if !matches!(kind, Ok(FileType::Fifo | FileType::Socket)) {
        return false;
    }
    let mut input = [PollFd::new(&stdin, PollFlags::IN)];
    let now = Timespec { tv_sec: 0, tv_nsec: 0 };
    _ = poll(&mut input, Some(&now));
    let events = input[0].revents();
    !events.contains(PollFlags::HUP) || events.contains(PollFlags::IN)
}

/// Converts bytes to an argument.
pub(crate) fn os_string(bytes: Vec<u8>) -> Result<OsString, String> {
    Ok(OsString::from_vec(bytes))
}

/// Creates a file that only this user can read.
pub(crate) fn private_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)
}

/// Creates a directory that only this user can enter.
pub(crate) fn private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)
}

/// Gives a new file the owner and the group of the one that it replaces.
pub(crate) fn copy_owner(old: &Metadata, new: &File) -> io::Result<()> {
    let own = new.metadata()?;
    // Some file systems refuse even a change to the same owner.
    if (own.uid(), own.gid()) == (old.uid(), old.gid()) {
        return Ok(());
    }
    fchown(new, Some(old.uid()), Some(old.gid()))
        .map_err(|error| io::Error::other(format!("not replaced, because it would get another owner: {error}")))
}

/// Returns standard input, and leaves an empty one to the rest of the process and to its children.
pub(crate) fn take_standard_input() -> io::Result<impl Read> {
    let input = File::from(rustix::io::fcntl_dupfd_cloexec(io::stdin(), 0)?);
    rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    Ok(input)
}

/// Returns the name of this machine.
pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
