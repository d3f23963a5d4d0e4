//! Supervises a command and its [`Descendants`] under a lock or leadership, which lasts until the
//! last of them has ended. A *loss* is always a lost lock or leadership, never a lost connection.
//!
//! | event | the remaining processes get | time limit |
//! |---|---|---|
//! | a loss | `--signal` | `--grace` |
//! | a *stop*: `zk` gets SIGINT or SIGTERM | that signal, or else `--signal` | none |
//! | a *crash*: another signal ends the command | `--signal` | `--grace` |
//! | the command exits | see [`Remaining`] | |
//!
//! A stop lifts the limit of a crash, because a signal to all processes of a service can end the
//! command before `zk` sees it. A loss limits every wait.

use std::{
    pin::{Pin, pin},
    process::{self, Command, ExitStatus},
    thread,
    time::{Duration, Instant},
};

use zk_blocking::Wait;
use zk_proto::{
    client::{Client, Error, ErrorKind},
    recipes::FencingToken,
};

use super::{RunningCommand, forwarded_signal_count, last_forwarded_signal, signal_command, start};
use crate::{
    failure::{Exit, Failure},
    note::note,
    platform::{self, Daemons, Descendants, Interrupt, StopSignal, Watchdog},
    session,
};

/// The environment variable with the holder's node. No other holder has the same value.
pub(super) const NODE_VARIABLE: &str = "ZK_NODE";

/// How often to check whether the descendants of a command have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long to wait for killed processes. The wait needs a limit, because `zk` cannot kill the
/// processes of another user.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// How often to check on processes that cannot be killed, and on their node.
const NODE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the client may take to report a lost lock after `zk` was suspended (as by Ctrl-Z) and
/// has resumed.
const LOSS_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces `POLL_INTERVAL` after `SETTLE_TIME`, because such a wait can last for days.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long descendants may outlive the command before `zk` names or signals them. Some end by
/// themselves right after it, such as the `tee` that writes its log.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// How many processes a message names.
const MAX_NAMES: usize = 5;

/// How often in a session timeout the watchdog gets a new deadline: twice for each heartbeat.
const DEADLINES_PER_TIMEOUT: u32 = 16;

/// The lock or leadership that the command runs under. The command gets these values as environment
/// variables.
pub(crate) struct HeldNode<'a> {
    /// `ZK_PATH`: the path of the lock or election.
    pub(crate) path: &'a str,
    /// `ZK_NODE`: the node of this holder.
    pub(crate) node: &'a str,
    /// `ZK_FENCING_TOKEN`.
    pub(crate) token: FencingToken,
}

/// How a command under a lock or leadership has ended.
pub(crate) enum CommandOutcome {
    /// With this exit code.
    Exited(u8),
    /// The lock or leadership was lost, for this reason.
    Lost(String),
}

impl CommandOutcome {
    /// Returns how `zk` ends: with the command's exit code, or with `Exit::Lost`. `Failure::Silent`
    /// exits with any code, including 0, and prints nothing.
    pub(crate) fn into_exit(self, path: &str) -> Failure {
        match self {
            Self::Exited(code) => Failure::Silent(code),
            Self::Lost(reason) => Failure::new(Exit::Lost, reason).about(path),
        }
    }
}

/// What happens to the processes that still run when the command exits, without `--allow-daemons`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remaining {
    /// They are background work, which keeps the lock.
    Awaited,
    /// They are ended as after a crash, so that a failed service makes way for the next leader.
    Ended,
}

/// How to end a command.
pub(super) struct Rules {
    pub(super) signal: StopSignal,
    pub(super) grace: Duration,
    pub(super) remaining: Remaining,
    /// With `Spared`, all processes that remain after the command's exit count as daemons too.
    pub(super) daemons: Daemons,
    pub(super) has_watchdog: bool,
    /// The granted session timeout, if the command must have ended before the session may expire.
    pub(super) binding_timeout: Option<Duration>,
    /// How long to wait for processes that cannot be killed while no server answers.
    pub(super) answer_timeout: Duration,
}

/// Why processes may still run after a wait for them.
enum Unfinished {
    /// A loss, for this reason.
    Lost(String),
    /// `zk` has failed to kill them, with this problem.
    Unkillable(&'static str),
}

/// A running command with its descendants.
pub(super) struct Supervisor<'a> {
    // Dropped before `running`, which lets signals end `zk` again.
    watchdog: Option<Watchdog>,
    running: RunningCommand,
    descendants: Descendants,
    rules: Rules,
    client: &'a Client,
    held: &'a HeldNode<'a>,
}

impl<'a> Supervisor<'a> {
    pub(super) fn start(
        command: Command,
        rules: Rules,
        client: &'a Client,
        held: &'a HeldNode<'a>,
    ) -> Result<Self, Failure> {
        // Start the watchdog first, or it would count as a descendant.
        let watchdog = rules.has_watchdog.then(|| Watchdog::start(NODE_VARIABLE, held.node, rules.daemons));
        let mut watchdog = watchdog.transpose().map_err(|error| {
            let message = format!(
                "the command was not run, because its watchdog has failed: {error} (--on-loss warn needs none, but \
                 lets the command outlive the lock)"
            );
            Failure::new(Exit::ZkFailed, message).about(held.path)
        })?;
        rules.renew_deadline(watchdog.as_mut(), client);
        let mut descendants = Descendants::track(rules.daemons);
        let running = start(command, |child| {
            descendants.handle_spawn(child);
            if let Some(watchdog) = &mut watchdog {
                watchdog.handle_spawn(child);
            }
        })?;
        Ok(Self { watchdog, running, descendants, rules, client, held })
    }

    /// Waits until all processes have ended. Ends them if `lost` returns the reason for a loss.
    pub(super) fn run(mut self, lost: impl Future<Output = String>) -> Result<CommandOutcome, Failure> {
        let mut lost = pin!(lost);
        if let Some(reason) = self.wait_for_exit(lost.as_mut()) {
            return self.end_after_loss(reason);
        }
        let status = self.running.exit_status()?;
        let mut code = platform::exit_code(status);
        match self.wait_for_descendants(status, lost.as_mut()) {
            Ok(late_stop) => {
                // Background work that was stopped is no success.
                if let Some(stop) = late_stop
                    && code == 0
                    && self.rules.remaining == Remaining::Awaited
                {
                    code = stop.exit_code();
                }
                if let Some(reason) = unreported_loss(self.client, lost) {
                    return self.end_after_loss(reason);
                }
                self.warn_of_doubtful_orphans();
            }
            Err(Unfinished::Lost(reason)) => return self.end_after_loss(reason),
            Err(Unfinished::Unkillable(problem)) => {
                self.note(problem);
                self.keep_node();
            }
        }
        Ok(CommandOutcome::Exited(code))
    }

    /// Waits for the command's own process. Returns the reason for a loss that comes first.
    fn wait_for_exit(&mut self, lost: Pin<&mut impl Future<Output = String>>) -> Option<String> {
        let mut ended = pin!(self.running.exited_or(lost));
        let Some(timeout) = self.rules.binding_timeout.filter(|_| Watchdog::HAS_DEADLINE) else { return ended.wait() };
        loop {
            if let Some(loss) = ended.as_mut().wait_or_none(timeout / DEADLINES_PER_TIMEOUT) {
                return loss;
            }
            self.rules.renew_deadline(self.watchdog.as_mut(), self.client);
        }
    }

    /// Handles the processes that have outlived the command. Returns a stop that has reached them,
    /// but has come too late for the command.
    fn wait_for_descendants(
        &mut self,
        status: ExitStatus,
        mut lost: Pin<&mut impl Future<Output = String>>,
    ) -> Result<Option<Interrupt>, Unfinished> {
        let exited = Instant::now();
        let stop = self.running.exit_state().stop;
        let mut signal_count = self.running.exit_state().signal_count;
        let mut kill_at = None;
        match stop {
            // The background jobs of a script ignore SIGINT.
            Some(stop) if stop.is_ctrl_c() => self.signal_descendants(),
            Some(_) => self.descendants.send_unless_reached(self.running.target, self.rules.signal),
            None if status.code().is_none() => kill_at = Some(self.begin_grace()),
            None if self.rules.daemons == Daemons::Spared => return Ok(None),
            None => {}
        }
        let mut late_stop = None;
        let mut is_settled = false;
        while self.descendants.are_running(self.running.target) {
            if signal_count != forwarded_signal_count() {
                signal_count = forwarded_signal_count();
                late_stop = last_forwarded_signal().filter(|_| stop.is_none());
                // In a grace period, the processes have just had the signal.
                if kill_at.take().is_none() {
                    self.signal_descendants();
                }
            }
            if kill_at.is_some_and(|time| time <= Instant::now()) {
                self.note("processes that the command started have not ended; killing them");
                return self.kill_all().map(|()| None).map_err(Unfinished::Unkillable);
            }
            if !is_settled && kill_at.is_none() && exited.elapsed() >= SETTLE_TIME {
                is_settled = true;
                kill_at = self.handle_lasting_descendants();
            }
            if let Some(watchdog) = &mut self.watchdog {
                watchdog.handle_remaining(&self.descendants);
            }
            self.rules.renew_deadline(self.watchdog.as_mut(), self.client);
            let interval = if is_settled && kill_at.is_none() { SLOW_POLL_INTERVAL } else { POLL_INTERVAL };
            if let Some(reason) = lost.as_mut().wait_or_none(interval) {
                return Err(Unfinished::Lost(reason));
            }
        }
        Ok(late_stop)
    }

    /// Names the descendants that have not ended with the command. If the rules say so, tells them
    /// to end, and returns when to kill them.
    fn handle_lasting_descendants(&mut self) -> Option<Instant> {
        const ADVICE: &str = "--allow-daemons lets them run on";
        let mut names = self.descendants.names(self.running.target);
        if names.len() > MAX_NAMES {
            let others = names.split_off(MAX_NAMES).len();
            names.push(format!("and {others} more"));
        }
        let names = if names.is_empty() { "they cannot be listed".into() } else { names.join(", ") };
        if last_forwarded_signal().is_some() {
            self.note(&format!("waiting for the command's processes to stop: {names}"));
            return None;
        }
        if self.rules.remaining == Remaining::Awaited {
            self.note(&format!("the command has exited; keeping the lock for its processes: {names}; {ADVICE}"));
            return None;
        }
        self.note(&format!("the command has exited; telling its processes to end: {names}; {ADVICE}"));
        Some(self.begin_grace())
    }

    /// Signals the descendants of a command that has ended, and returns when to kill them.
    fn begin_grace(&mut self) -> Instant {
        self.signal_descendants();
        Instant::now() + self.rules.grace
    }

    fn signal_descendants(&mut self) {
        self.descendants.send_outside_group(self.running.target, self.rules.signal);
        self.descendants.send_to_group(self.running.target, self.rules.signal);
    }

    fn end_after_loss(mut self, reason: String) -> Result<CommandOutcome, Failure> {
        self.note(&format!("{reason}; telling the command to end"));
        let Err(problem) = self.end_all() else { return Ok(CommandOutcome::Lost(reason)) };
        self.keep_node();
        Err(Failure::new(Exit::ZkFailed, format!("{reason}; {problem}")).about(self.held.path))
    }

    /// Ends the command and its descendants within `--grace`. The error says why some may still run.
    fn end_all(&mut self) -> Result<(), &'static str> {
        let target = self.running.target;
        let signal = self.rules.signal;
        self.descendants.without_losing_orphans(target, |descendants| {
            // `signal_command` reaches only the command, and its process group if it has its own.
            // Signal the descendants outside that group first, because they are reparented once the
            // command exits.
            descendants.send_outside_group(target, signal);
            let was_running = signal_command(signal);
            if !was_running {
                // `signal_command` has sent nothing, but the process group may still have members.
                descendants.send_to_group(target, signal);
            }
        });
        // With SIGKILL, the validity margin has no grace period for a process that it has missed.
        if signal != StopSignal::Kill {
            self.wait_for_grace();
        }
        self.kill_all()?;
        self.warn_of_doubtful_orphans();
        if self.descendants.may_have_missed_some() {
            return Err("the processes that the command started cannot be listed, and may run on");
        }
        Ok(())
    }

    /// Waits at most `--grace` for all processes. Then kills the command, if that still runs.
    fn wait_for_grace(&mut self) {
        let target = self.running.target;
        let start = Instant::now();
        let has_exited = self.running.exited().wait_or_none(self.rules.grace).is_some();
        while has_exited && start.elapsed() < self.rules.grace && self.descendants.are_running(target) {
            thread::sleep(POLL_INTERVAL);
        }
        if !has_exited {
            self.note("the command has not ended; killing it");
            self.descendants.without_losing_orphans(target, |_| _ = signal_command(StopSignal::Kill));
        } else if self.descendants.are_running(target) {
            self.note("processes that the command started have not ended; killing them");
        }
    }

    /// Kills repeatedly, because a process may start another one before the signal arrives.
    fn kill_all(&mut self) -> Result<(), &'static str> {
        let target = self.running.target;
        let start = Instant::now();
        while !self.running.has_exited() || self.descendants.are_running(target) {
            if start.elapsed() > KILL_TIMEOUT {
                return Err("processes of the command cannot be killed, and run on");
            }
            self.descendants.without_losing_orphans(target, |descendants| descendants.kill(target));
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Waits for processes that cannot be killed, as those under `sudo`, unless their node is gone.
    /// The session may have survived a presumed loss, and closing it would admit the next holder.
    ///
    /// The first SIGINT or SIGTERM only asks the command to end. A later one ends this wait.
    fn keep_node(&mut self) {
        // The wait can be so long that the command's process id is reused.
        self.watchdog = None;
        // The exit of PID 1 kills all processes of its container. They may run until then, so the node
        // must stay until the session expires.
        if process::id() == 1 && !session::is_shared() {
            self.client.detach();
            return;
        }
        let path = self.held.path;
        let tolerated_signals = forwarded_signal_count() + usize::from(last_forwarded_signal().is_none());
        let mut node_gone = pin!(wait_until_gone(self.client, self.held.node, self.rules.answer_timeout));
        let mut keeps_waiting = || {
            (!self.running.has_exited() || self.descendants.are_listed_as_running(self.running.target))
                && node_gone.as_mut().wait_or_none(NODE_CHECK_INTERVAL).is_none()
                && forwarded_signal_count() <= tolerated_signals
        };
        if keeps_waiting() {
            note(format_args!(
                "zk: {path}: the command cannot be killed; keeping its node until it ends, or zk gets a second signal"
            ));
            while keeps_waiting() {}
        }
    }

    fn warn_of_doubtful_orphans(&self) {
        if self.descendants.has_doubtful_orphans() {
            self.note("processes that the command may have started run on, unprotected");
        }
    }

    fn note(&self, text: &str) {
        note(format_args!("zk: {}: {text}", self.held.path));
    }
}

impl Rules {
    /// Tells the watchdog when to kill the processes if `zk` is paused from now on.
    fn renew_deadline(&self, watchdog: Option<&mut Watchdog>, client: &Client) {
        let (Some(watchdog), Some(timeout), Some(valid_until)) = (watchdog, self.binding_timeout, valid_until(client))
        else {
            return;
        };
        let grace = if self.signal == StopSignal::Kill { Duration::ZERO } else { self.grace };
        // `zk` itself kills them after `grace`, and a quarter of the timeout is then left. The
        // watchdog waits for half of that, because it may not know of the last heartbeat yet.
        watchdog.set_deadline(valid_until + grace + timeout / 8);
    }
}

fn valid_until(client: &Client) -> Option<Instant> {
    client.to_clock(client.valid_until()?)
}

/// Completes when the node is gone, the client has ended, or no server has answered for a session
/// timeout. By then, the next holder may have begun, and a supervisor kills the remaining processes
/// only after `zk` has exited.
async fn wait_until_gone(client: &Client, node: &str, session_timeout: Duration) {
    loop {
        let reply = client.exists(node).timeout(session_timeout).await;
        if let Ok(None) | Err(ErrorKind::TimedOut { .. }) = reply.as_ref().map_err(Error::kind) {
            return;
        }
        let has_client_ended = client.sleep(NODE_CHECK_INTERVAL).await.is_err();
        if has_client_ended {
            return;
        }
    }
}

/// Returns a loss that happened before the command exited, but has not been reported yet. When this
/// process resumes after a suspension, it may see the exit before the client's timer has fired.
fn unreported_loss(client: &Client, lost: Pin<&mut impl Future<Output = String>>) -> Option<String> {
    let is_session_valid = valid_until(client).is_some_and(|time| time > Instant::now());
    // If the session may have expired, wait for the client to report the loss. Otherwise, poll
    // once.
    lost.wait_or_none(if is_session_valid { Duration::ZERO } else { LOSS_REPORT_TIMEOUT })
}
