//! Handles signals: closes the session before the process ends, so that the server deletes
//! ephemeral nodes at once.
//!
//! While `zk` runs a program under a lock or leadership, it forwards the signals to that program
//! instead: see [`child`]. In `zk shell`, Ctrl-C ends the current command, but not the session.

use std::{
    collections::BTreeMap,
    future::{Future, IntoFuture, poll_fn},
    pin::pin,
    sync::{
        Mutex, MutexGuard, Once, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Poll, Waker},
    thread,
};

use zk_blocking::Wait;
use zk_proto::client::Client;

use crate::{
    child,
    failure::Failure,
    platform::{self, Interrupt},
    session::CLOSE_TIMEOUT,
};

/// The exit code that shells show for a process that was ended by Ctrl-C.
const INTERRUPTED_EXIT_CODE: u8 = 130;

static STATE: Mutex<InterruptState> = Mutex::new(InterruptState {
    is_process_ending: false,
    ctrl_c_ends_only_command: false,
    is_command_interrupted: false,
    ignores_reloads: false,
    needs_output: false,
    is_output_closed: false,
    waker: None,
});

struct InterruptState {
    /// A signal is about to end the process.
    is_process_ending: bool,
    /// Set in `zk shell`, except while it waits for a script's next line.
    ctrl_c_ends_only_command: bool,
    /// The user has pressed Ctrl-C in the shell since the current command began.
    is_command_interrupted: bool,
    /// A [`ReloadGuard`] is in effect.
    ignores_reloads: bool,
    /// An [`OutputGuard`] exists.
    needs_output: bool,
    /// The reader of standard output has ended.
    is_output_closed: bool,
    /// Wakes the thread that waits in [`wait`].
    waker: Option<Waker>,
}

fn state() -> MutexGuard<'static, InterruptState> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Closes the session if a signal arrives while the guard exists, and then lets the signal end the
/// process. The first call installs the signal handler, which passes `json` (the `--json` option)
/// to each task registered with [`on_fatal_signal`].
pub(crate) fn close_on_signal(client: &Client, json: bool) -> Result<ExitTaskGuard, Failure> {
    let client = client.clone();
    let guard = on_fatal_signal(move |_| _ = client.close().wait_timeout(CLOSE_TIMEOUT));
    install_handler_once(json)?;
    Ok(guard)
}

/// Installs the signal handler at once if `zk` is PID 1, as in a container. The kernel discards
/// each signal for which that process has no handler.
pub(crate) fn handle_signals_if_pid_one(json: bool) -> Result<(), Failure> {
    if std::process::id() == 1 { install_handler_once(json) } else { Ok(()) }
}

/// Without a terminal, ignores SIGHUP, SIGUSR1 and SIGUSR2 while the guard exists and no child
/// process runs. Operators send such a "reload" to a service on every host, also to its standbys.
///
/// At a terminal, SIGHUP means that the user has left.
pub(crate) fn ignore_reloads(json: bool) -> Result<ReloadGuard, Failure> {
    state().ignores_reloads = !platform::has_controlling_terminal();
    let guard = ReloadGuard;
    // A handler, unlike `SIG_IGN`, is not inherited by the child.
    install_handler_once(json)?;
    Ok(guard)
}

/// The guard of [`ignore_reloads`].
pub(crate) struct ReloadGuard;

impl Drop for ReloadGuard {
    fn drop(&mut self) {
        state().ignores_reloads = false;
    }
}

fn install_handler_once(json: bool) -> Result<(), Failure> {
    static HAS_HANDLER: AtomicBool = AtomicBool::new(false);
    let had_handler = HAS_HANDLER.swap(true, Ordering::Relaxed);
    if !had_handler {
        platform::on_interrupt(move |interrupt: Interrupt| handle_interrupt(interrupt, json))?;
    }
    Ok(())
}

fn handle_interrupt(interrupt: Interrupt, json: bool) {
    let ends_only_command = interrupt.is_ctrl_c() && state().ctrl_c_ends_only_command;
    let is_ignored = interrupt.may_ask_to_reload() && state().ignores_reloads;
    // If there is a child process, `offer_signal` handles the signal. If there is none and `zk` is
    // about to exit, it keeps one from starting.
    let forbids_new_child = !ends_only_command && !is_ignored;
    if let child::Offer::Handled = child::offer_signal(interrupt, forbids_new_child) {
        return;
    }
    if is_ignored {
        return;
    }
    if ends_only_command {
        update_and_wake(|state| state.is_command_interrupted = true);
        return;
    }
    state().is_process_ending = true;
    let exit_tasks = std::mem::take(&mut *tasks());
    for task in exit_tasks.into_values().rev() {
        task(json);
    }
    interrupt.end_process();
}

/// Changes the state, and lets [`wait`] see the change.
fn update_and_wake(change: impl FnOnce(&mut InterruptState)) {
    let mut state = state();
    change(&mut state);
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// Runs `task` if a signal ends the process while the returned guard exists. Tasks run in reverse
/// order of registration. The task's `bool` argument is the value of `--json`.
pub(crate) fn on_fatal_signal(task: impl FnOnce(bool) + Send + 'static) -> ExitTaskGuard {
    let mut tasks = tasks();
    let number = tasks.last_key_value().map_or(0, |(last, _)| last + 1);
    tasks.insert(number, Box::new(task));
    ExitTaskGuard(number)
}

/// Unregisters a task of [`on_fatal_signal`] when it is dropped.
pub(crate) struct ExitTaskGuard(usize);

impl Drop for ExitTaskGuard {
    fn drop(&mut self) {
        tasks().remove(&self.0);
    }
}

type Tasks = BTreeMap<usize, Box<dyn FnOnce(bool) + Send>>;

fn tasks() -> MutexGuard<'static, Tasks> {
    static TASKS: Mutex<Tasks> = Mutex::new(BTreeMap::new());
    TASKS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// If a signal is about to end the process, blocks this thread until the handler has ended it.
/// The handler runs on another thread. Without this call, a command could meanwhile start more
/// work, or report the closed session as an error.
pub(crate) fn park_if_process_is_ending() {
    while state().is_process_ending {
        thread::park();
    }
}

/// Makes Ctrl-C end only the shell's current command from now on, and forgets earlier signals.
pub(crate) fn confine_ctrl_c_to_command() {
    child::set_forwarded(None);
    let mut state = state();
    state.ctrl_c_ends_only_command = true;
    state.is_command_interrupted = false;
}

/// Calls `read_line`, which blocks until a script's next line arrives. No command runs meanwhile,
/// so Ctrl-C ends the whole shell.
pub(crate) fn between_commands<T>(read_line: impl FnOnce() -> T) -> T {
    state().ctrl_c_ends_only_command = false;
    let line = read_line();
    park_if_process_is_ending();
    state().ctrl_c_ends_only_command = true;
    line
}

/// Fails if a signal was forwarded to a child process. The child's exit code does not show that,
/// because it may have handled the signal and exited with 0.
pub(crate) fn fail_if_signal_was_forwarded() -> Result<(), Failure> {
    match child::last_forwarded_signal() {
        Some(signal) => Err(Failure::Silent(signal.exit_code())),
        None => Ok(()),
    }
}

/// Fails if the user has pressed Ctrl-C in the shell. Long operations call this repeatedly.
pub(crate) fn check() -> Result<(), Failure> {
    if state().is_command_interrupted { Err(Failure::Silent(INTERRUPTED_EXIT_CODE)) } else { Ok(()) }
}

/// While the guard exists, makes [`wait`] fail once the reader of standard output has ended.
pub(crate) fn end_wait_if_output_closes() -> OutputGuard {
    static THREAD: Once = Once::new();
    let observe = || {
        if platform::wait_until_output_closes() {
            update_and_wake(|state| state.is_output_closed = true);
        }
    };
    // Without the thread, the next write notices the closed pipe.
    THREAD.call_once(|| _ = thread::Builder::new().name("output".into()).spawn(observe));
    state().needs_output = true;
    OutputGuard
}

/// The guard of [`end_wait_if_output_closes`].
pub(crate) struct OutputGuard;

impl Drop for OutputGuard {
    fn drop(&mut self) {
        state().needs_output = false;
    }
}

/// Waits for a future without a time limit. Fails if the user presses Ctrl-C in the shell, and
/// as [`end_wait_if_output_closes`] says.
pub(crate) fn wait<F: IntoFuture>(future: F) -> Result<F::Output, Failure> {
    let mut future = pin!(future.into_future());
    poll_fn(|cx| {
        if let Poll::Ready(output) = future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        let mut state = state();
        if state.is_command_interrupted {
            return Poll::Ready(Err(Failure::Silent(INTERRUPTED_EXIT_CODE)));
        }
        if state.needs_output && state.is_output_closed {
            return Poll::Ready(Err(Failure::ClosedPipe));
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    })
    .wait()
}
