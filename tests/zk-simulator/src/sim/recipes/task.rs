//! [`Task`], the helpers that all recipe workloads share: random pauses, cancelled calls, checks of
//! errors, and coverage counters.
//!
//! `Task` dereferences to its simulated `Process`, which provides random numbers, counters and the
//! oracle.
//!
//! The `roots` of a call are the subtrees that it uses. Its [`CallScope`] adds the process and the
//! start time. An injected quota or ACL justifies an error only if it rejected a request in that
//! scope.

use std::future::Future;
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use zk_proto::{
    Zxid,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::Loss,
    session::State,
};

use super::registry::{Entry, Registry};
use crate::sim::check::refusal_log::CallScope;
use crate::sim::futures::{cancel_after_polls, now_or_never};
use crate::sim::{Oracle, Phase, Process};

/// A process and its client. Cheap to clone.
#[derive(Clone)]
pub(super) struct Task {
    pub(super) process: Process,
    pub(super) client: Client,
    /// The calls that must return before the run is at rest.
    pub(super) pending_calls: Registry<String>,
    /// The name of the check that an unexpected error or result violates.
    pub(super) check_name: &'static str,
}

impl Deref for Task {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

/// How a client acquires a lock, or takes an item.
#[derive(Clone, Copy)]
pub(super) enum Attempt {
    /// Does not wait for the lock or the item to become available.
    Try,
    Timeout(Duration),
    /// Drops the future after this many polls, to cancel it at an arbitrary await point.
    Cancel(usize),
    Wait,
}

/// How a client releases a guard, a membership or a registration.
#[derive(Clone, Copy)]
pub(super) enum ReleaseMode {
    Drop,
    /// Starts the release call, and cancels it at an arbitrary await point.
    Cancel,
    Await,
}

/// The choices for a random mode. `Await` is twice as likely as each of the others.
pub(super) const RELEASE_MODES: [ReleaseMode; 4] =
    [ReleaseMode::Drop, ReleaseMode::Cancel, ReleaseMode::Await, ReleaseMode::Await];

/// The parameters of [`Task::release`] for one type of guard.
#[derive(Clone, Copy)]
pub(super) struct ReleaseSpec {
    pub(super) max_polls_before_cancel: usize,
    /// The coverage counter for `ReleaseMode::Drop`.
    pub(super) drop_counter: &'static str,
    /// The coverage counter for a `ReleaseMode::Await` that succeeds.
    pub(super) success_counter: &'static str,
}

/// One call in `once_in` is cancelled, after fewer than `max_polls` polls.
#[derive(Clone, Copy)]
pub(super) struct CancelOdds {
    pub(super) once_in: usize,
    pub(super) max_polls: usize,
}

pub(super) const NO_POLL_LIMIT: usize = usize::MAX;

/// A pause of random length.
#[derive(Clone, Copy)]
pub(super) struct Pause {
    pub(super) max_ms: u64,
}

/// The error of a sleep: the client has ended, and its timers with it.
pub(super) struct ClientEnded;

impl Task {
    /// Returns the number of the task's process. All tasks of a process share it.
    pub(super) fn process_number(&self) -> u32 {
        self.process.number()
    }
}

/// # Time
impl Task {
    /// Returns whether the client has ended for good, and will not start another session.
    pub(super) fn has_client_ended(&self) -> bool {
        // One poll gives `None` while the client connects, and `Some(Ok(_))` if it is connected.
        matches!(now_or_never(self.client.connected()), Some(Err(_)))
    }

    /// Returns whether the client's session may have expired, or it has none. A call that gives
    /// something up does not wait for the server then.
    pub(super) fn is_cut_off(&self) -> bool {
        matches!(self.client.state(), State::PresumedLost | State::Connecting)
    }

    /// Returns whether a call that gives something up has failed because the client is cut off.
    pub(super) fn is_due_to_cut_off(&self, error: &Error) -> bool {
        matches!(error.kind(), ErrorKind::TimedOut { .. }) && self.is_cut_off()
    }

    /// Returns whether the client may begin new work: the run still injects faults
    /// (`Phase::Faults`), and the client has not ended.
    pub(super) fn may_start_work(&self) -> bool {
        !self.have_faults_ended() && !self.has_client_ended()
    }

    pub(super) fn have_faults_ended(&self) -> bool {
        self.phase() > Phase::Faults
    }

    pub(super) async fn sleep(&self, time: Duration) -> Result<(), ClientEnded> {
        self.client.sleep(time).await.map_err(|_| ClientEnded)
    }

    pub(super) async fn sleep_up_to_ms(&self, longest_ms: u64) -> Result<(), ClientEnded> {
        self.sleep(self.random_millis(0, longest_ms)).await
    }

    /// Awaits any `future` with a time limit. The error is that of the limit.
    pub(super) async fn timeout<T>(&self, limit: Duration, future: impl Future<Output = T>) -> Result<T, Error> {
        self.client.timeout(limit, async { Ok(future.await) }).await
    }

    /// Awaits `future` with a random timeout of up to `longest_ms`.
    pub(super) async fn timeout_up_to_ms<T>(
        &self,
        longest_ms: u64,
        future: impl Future<Output = T>,
    ) -> Result<T, Error> {
        self.timeout(self.random_millis(0, longest_ms), future).await
    }

    /// Keeps the client open until the run ends. Closing it earlier would delete any leaked
    /// ephemeral nodes before the check at rest could find them.
    pub(super) async fn wait_for_shutdown(&self) {
        self.reached(Phase::Leaving).await;
    }

    pub(super) async fn repeat_until_faults_end(
        &self,
        pause: Pause,
        mut round: impl AsyncFnMut(),
    ) -> Result<(), ClientEnded> {
        while self.may_start_work() {
            round().await;
            self.sleep_up_to_ms(pause.max_ms).await?;
        }
        Ok(())
    }

    /// Repeats `round` until faults end, and then keeps a live client open until the run ends.
    pub(super) async fn repeat_then_idle(&self, pause: Pause, round: impl AsyncFnMut()) {
        if self.repeat_until_faults_end(pause, round).await.is_ok() {
            self.wait_for_shutdown().await;
        }
    }
}

/// # Calls
impl Task {
    /// Registers a call as pending until the returned entry is dropped. A call that is still
    /// pending at rest is reported as hung.
    pub(super) fn detect_hang(&self, what: impl Into<String>) -> Rc<Entry<String>> {
        self.pending_calls.add(self, what.into())
    }

    /// Awaits a call that uses the subtrees at `roots`. If it fails, passes the error to
    /// `check_error` and returns `None`.
    pub(super) async fn call_or_check_error<T>(
        &self,
        roots: &[&str],
        call: impl Future<Output = Result<T, Error>>,
    ) -> Option<T> {
        let scope = self.call_scope(roots);
        self.ok_or_check_error(&scope, call.await)
    }

    /// Like `call_or_check_error`, but the call is reported as hung if it is still pending at rest.
    /// Returns whether the call succeeded, and increments `counter` if so.
    pub(super) async fn call_and_count(
        &self,
        roots: &[&str],
        counter: &'static str,
        call: impl Future<Output = Result<(), Error>>,
    ) -> bool {
        let _hang_guard = self.detect_hang(format!("for the call counted as {counter:?}"));
        self.count_if(self.call_or_check_error(roots, call).await.is_some(), counter)
    }

    /// Like `call_and_count`, for a call that gives a node up. Returns false if it has ended
    /// because the client is cut off, which leaves the deletion to a background task.
    pub(super) async fn give_up_and_count(
        &self,
        roots: &[&str],
        counter: &'static str,
        call: impl Future<Output = Result<(), Error>>,
    ) -> bool {
        let _hang_guard = self.detect_hang(format!("for the call counted as {counter:?}"));
        let scope = self.call_scope(roots);
        match call.await {
            Ok(()) if self.is_cut_off() => false,
            Err(error) if self.is_due_to_cut_off(&error) => false,
            result => self.count_if(self.ok_or_check_error(&scope, result).is_some(), counter),
        }
    }

    /// Polls `future` a random number of times, fewer than `max_polls`. Returns its output, or
    /// drops it and returns `None` if it is still pending.
    pub(super) async fn cancel_within_polls<T>(&self, max_polls: usize, future: impl Future<Output = T>) -> Option<T> {
        cancel_after_polls(future, self.random_below(max_polls)).await
    }

    /// Returns the number of polls after which to cancel a call, or else `NO_POLL_LIMIT`.
    pub(super) fn draw_poll_limit(&self, odds: CancelOdds) -> usize {
        if self.once_in(odds.once_in) { self.random_below(odds.max_polls) } else { NO_POLL_LIMIT }
    }

    /// Releases `guard` by dropping it or by passing it to `call`, depending on `mode`. Returns
    /// true only if the mode is `Await` and `call` has succeeded.
    pub(super) async fn release<G>(
        &self,
        roots: &[&str],
        guard: G,
        mode: ReleaseMode,
        spec: ReleaseSpec,
        call: impl AsyncFnOnce(G) -> Result<(), Error>,
    ) -> bool {
        match mode {
            ReleaseMode::Drop => {
                drop(guard);
                self.count(spec.drop_counter);
                false
            }
            ReleaseMode::Cancel => {
                self.cancel_within_polls(spec.max_polls_before_cancel, call(guard)).await;
                false
            }
            ReleaseMode::Await => self.give_up_and_count(roots, spec.success_counter, call(guard)).await,
        }
    }

    /// Tries once to create each node. Ignores all errors, such as `NodeExists` if another client
    /// was first.
    pub(super) async fn create_empty_nodes(&self, paths: &[&str]) {
        for path in paths {
            _ = self.client.create(path, b"").await;
        }
    }

    /// Deletes a node directly, bypassing the recipe that owns it. Increments `counter` on success.
    pub(super) async fn delete_as_operator(&self, path: &str, counter: &'static str) {
        self.count_if(self.client.delete(path).await.is_ok(), counter);
    }

    /// Returns a random item, or `None` if there are no items.
    pub(super) fn random_item<T>(&self, mut items: Vec<T>) -> Option<T> {
        (!items.is_empty()).then(|| items.swap_remove(self.random_below(items.len())))
    }
}

/// # Checks and counters
impl Task {
    pub(super) fn last_committed(&self) -> Zxid {
        self.oracle(Oracle::last)
    }

    /// Returns whether a node exists, without a request.
    pub(super) fn committed_tree_has(&self, path: &str) -> bool {
        self.oracle(|oracle| oracle.node(path).is_some())
    }

    /// Looks a node up in the committed tree, without a request. Returns `None` if it is absent.
    pub(super) fn committed_czxid(&self, path: &str) -> Option<Zxid> {
        self.oracle(|oracle| oracle.node(path).map(|node| node.czxid))
    }

    /// Reports a violation of the workload's check.
    pub(super) fn report_violation(&self, what: impl Into<String>) {
        self.fail(self.check_name, what);
    }

    /// Reports a violation of the workload's check unless a condition holds.
    pub(super) fn require(&self, holds: bool, what: impl FnOnce() -> String) {
        self.ensure(holds, self.check_name, what);
    }

    /// Returns whether an injected quota or ACL explains `error`. Throttling does not count,
    /// because recipes must resend throttled requests.
    pub(super) fn is_quota_or_acl_error(&self, scope: &CallScope, error: &Error) -> bool {
        self.is_injected_refusal(scope, error) && error.code() != Some(ErrorCode::ThrottledOp)
    }

    /// Returns whether a server has refused a resent write while the original may still be applied.
    /// The client cannot know the outcome then.
    pub(super) fn has_refused_resend(&self, scope: &CallScope) -> bool {
        self.net.borrow().checker.refusal_log().has_refused_resend(scope)
    }

    /// Reports a violation, unless the client has ended or an injected quota or ACL explains
    /// `error`.
    pub(super) fn check_error(&self, scope: &CallScope, error: &Error) {
        self.note(|| format!("has a call that fails: {error}"));
        let is_expected = matches!(error.kind(), ErrorKind::Ended { .. })
            || self.has_client_ended()
            || self.is_quota_or_acl_error(scope, error);
        self.require(is_expected, || {
            format!("a call on {:?}, started at {:?}, failed unexpectedly: {error}", scope.roots, scope.since)
        });
    }

    /// As `check_error`, for the error of a view's load. A view also suspends a read that has been
    /// lost with several connections in a row.
    pub(super) fn check_load_error(&self, scope: &CallScope, error: &Error) {
        if !matches!(error.kind(), ErrorKind::LostRepeatedly { .. }) {
            self.check_error(scope, error);
        }
    }

    /// Returns the output of a call. Passes an error to `check_error`, and returns `None` for it.
    pub(super) fn ok_or_check_error<T>(&self, scope: &CallScope, result: Result<T, Error>) -> Option<T> {
        result.inspect_err(|error| self.check_error(scope, error)).ok()
    }

    /// Counts an event if it has happened, and returns whether it has.
    pub(super) fn count_if(&self, has_happened: bool, counter: &'static str) -> bool {
        if has_happened {
            self.count(counter);
        }
        has_happened
    }

    /// Counts the result of a *guarded write*: a transaction that fails if the holder's lock node
    /// is gone. An unknown outcome is not counted.
    pub(super) fn count_guarded_write<T>(&self, written: Result<T, Error>) {
        match written {
            Ok(_) => self.count("guarded write"),
            Err(error) if error.is_certainly_not_applied() => self.count("guarded write refused"),
            Err(_) => {}
        }
    }

    /// Counts the reason for which a guard was lost.
    pub(super) fn count_loss(&self, loss: Loss) {
        match loss {
            Loss::Presumed => self.count("lost: Presumed"),
            Loss::SessionOver => self.count("lost: SessionOver"),
            Loss::Removed => self.count("lost: Removed"),
            other => self.report_violation(format!("unknown `Loss` variant: {other:?}")),
        }
    }
}
