//! [`Task`], the helpers that all recipe workloads share: random pauses, cancelled calls, checks of
//! errors, and coverage counters.
//!
//! A run injects faults, lets the clients finish their work, and then checks them *at rest*, when
//! no call should be pending any more. `Task` dereferences to its simulated `Process`, which
//! provides random numbers (`below`, `once_in`), counters, and the *oracle*: the committed history.
//!
//! The `roots` of a call are the subtrees that it uses. Its [`Scope`] adds the process and the
//! start time. An injected quota or ACL justifies an error only if it rejected a request in that
//! scope.

use std::future::Future;
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use zk_proto::{
    Zxid,
    client::{Client, Error},
    code::ErrorCode,
    recipes::Loss,
};

use super::script::{Entry, Registry};
use crate::sim::check::exceptions::Scope;
use crate::sim::futures::{cancel_after_polls, now_or_never};
use crate::sim::{Oracle, Phase, Process};

/// A process and its client. Cheap to clone.
#[derive(Clone)]
pub(super) struct Task {
    pub(super) process: Process,
    pub(super) client: Client,
    /// The calls that must return before the run is at rest.
    pub(super) calls: Registry<String>,
    /// The name of the check that an unexpected error or result violates.
    pub(super) check: &'static str,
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
    Try,
    Timeout(Duration),
    /// Drops the future after a number of polls, so at any of its awaits.
    Cancel(usize),
    /// Waits without a limit. Holds the random number that chose this variant, which a workload may
    /// use to disturb some of the waits.
    Wait(usize),
}

/// How a client releases a guard, a membership or a registration.
#[derive(Clone, Copy)]
pub(super) enum Exit {
    Drop,
    /// Begins the call that gives it up, and drops the future at any of its awaits.
    Cancel,
    /// Waits for that call.
    Wait,
}

/// The choices for a random [`Exit`]. `Wait` is twice as likely as each of the others.
pub(super) const EXITS: [Exit; 4] = [Exit::Drop, Exit::Cancel, Exit::Wait, Exit::Wait];

/// # Time
impl Task {
    /// Returns whether the client has ended, so that it gets no other session.
    pub(super) fn has_ended(&self) -> bool {
        matches!(now_or_never(self.client.connected()), Some(Err(_)))
    }

    /// Returns whether the client still begins new work: faults happen, and it has not ended.
    pub(super) fn is_active(&self) -> bool {
        !self.is_settling() && !self.has_ended()
    }

    /// Returns whether all faults have ended.
    pub(super) fn is_settling(&self) -> bool {
        self.phase() > Phase::Trouble
    }

    /// Sleeps. Returns false if the client has ended.
    pub(super) async fn sleep(&self, time: Duration) -> bool {
        self.client.sleep(time).await.is_ok()
    }

    /// Sleeps for a random time. Returns false if the client has ended.
    pub(super) async fn sleep_up_to(&self, longest_ms: u64) -> bool {
        self.sleep(self.millis(0, longest_ms)).await
    }

    /// Waits for a future, for a random time at most.
    pub(super) async fn with_random_timeout<T>(
        &self,
        longest_ms: u64,
        future: impl Future<Output = T>,
    ) -> Result<T, Error> {
        self.client.timeout(self.millis(0, longest_ms), future).await
    }

    /// Keeps the client until all processes must leave, so that the check at rest sees what it
    /// leaves behind.
    pub(super) async fn wait_for_shutdown(&self) {
        self.reached(Phase::Leaving).await;
    }

    /// Repeats `round` with random pauses while the client is active. Returns false if the client
    /// has ended in a pause.
    pub(super) async fn repeat(&self, longest_pause_ms: u64, mut round: impl AsyncFnMut()) -> bool {
        while self.is_active() {
            round().await;
            if !self.sleep_up_to(longest_pause_ms).await {
                return false;
            }
        }
        true
    }

    /// Like `repeat`, and then keeps a live client until the run ends.
    pub(super) async fn repeat_then_wait(&self, longest_pause_ms: u64, round: impl AsyncFnMut()) {
        if self.repeat(longest_pause_ms, round).await {
            self.wait_for_shutdown().await;
        }
    }
}

/// # Calls
impl Task {
    /// Registers a call as pending until the returned entry is dropped. A call that is still
    /// pending at rest is reported as hung.
    pub(super) fn track_call(&self, what: impl Into<String>) -> Rc<Entry<String>> {
        self.calls.add(self, what.into())
    }

    /// Waits for a call that uses these trees. Returns its output, or checks its error.
    pub(super) async fn call<T>(&self, roots: &[&str], call: impl Future<Output = Result<T, Error>>) -> Option<T> {
        let scope = self.scope(roots);
        self.ok(&scope, call.await)
    }

    /// Waits for a call that must return before the run is at rest. Returns whether it has
    /// succeeded, and counts that.
    pub(super) async fn call_and_count(
        &self,
        roots: &[&str],
        counter: &'static str,
        call: impl Future<Output = Result<(), Error>>,
    ) -> bool {
        let _call = self.track_call(format!("to have {counter}"));
        self.count_if(self.call(roots, call).await.is_some(), counter)
    }

    /// Drops a future after a random number of polls, unless it ends before.
    pub(super) async fn cancel_within_polls<T>(&self, max_polls: usize, future: impl Future<Output = T>) -> Option<T> {
        cancel_after_polls(future, self.below(max_polls)).await
    }

    /// Draws after how many polls to drop a future: fewer than `max_polls` with a probability of
    /// 1/`n`, and otherwise `usize::MAX`, which means never.
    pub(super) fn draw_poll_limit(&self, n: usize, max_polls: usize) -> usize {
        if self.once_in(n) { self.below(max_polls) } else { usize::MAX }
    }

    /// Releases `guard` as `exit` says: drops it, cancels `leave` within `max_polls` polls, or
    /// awaits `leave`. `dropped` and `left` name the counters of the first and the last case.
    /// Returns true only if `leave` was awaited and has succeeded.
    pub(super) async fn give_up<G>(
        &self,
        roots: &[&str],
        guard: G,
        exit: Exit,
        max_polls: usize,
        [dropped, left]: [&'static str; 2],
        leave: impl AsyncFnOnce(G) -> Result<(), Error>,
    ) -> bool {
        match exit {
            Exit::Drop => {
                drop(guard);
                self.count(dropped);
            }
            Exit::Cancel => _ = self.cancel_within_polls(max_polls, leave(guard)).await,
            Exit::Wait => return self.call_and_count(roots, left, leave(guard)).await,
        }
        false
    }

    /// Creates empty nodes, unless another client has.
    pub(super) async fn create_all(&self, paths: &[&str]) {
        for path in paths {
            _ = self.client.create(path, b"").await;
        }
    }

    /// Deletes a node as an operator might, and counts a success.
    pub(super) async fn delete_as_operator(&self, path: &str, counter: &'static str) {
        self.count_if(self.client.delete(path).await.is_ok(), counter);
    }

    /// Returns a random one of the items, if there are any.
    pub(super) fn pick<T>(&self, mut items: Vec<T>) -> Option<T> {
        (!items.is_empty()).then(|| items.swap_remove(self.below(items.len())))
    }
}

/// # Checks and counters
impl Task {
    /// Returns the last committed transaction.
    pub(super) fn last_committed(&self) -> Zxid {
        self.oracle(Oracle::last)
    }

    /// Returns the transaction that created a node, if the node exists.
    pub(super) fn czxid_of(&self, path: &str) -> Option<Zxid> {
        self.oracle(|oracle| oracle.node(path).map(|node| node.czxid))
    }

    /// Reports a violation of the script's check.
    pub(super) fn report_violation(&self, what: impl Into<String>) {
        self.fail(self.check, what);
    }

    /// Reports a violation of the script's check unless a condition holds.
    pub(super) fn require(&self, holds: bool, what: impl FnOnce() -> String) {
        self.ensure(holds, self.check, what);
    }

    /// Returns whether an injected quota or ACL explains `error`. Throttling does not count,
    /// because recipes must resend throttled requests.
    pub(super) fn is_refused(&self, scope: &Scope, error: &Error) -> bool {
        self.is_refusal_in(scope, error) && error.code() != Some(ErrorCode::ThrottledOp)
    }

    /// Returns whether a server has refused a resent write while the original may still be applied.
    /// The client cannot know the outcome then.
    pub(super) fn has_refused_resend(&self, scope: &Scope) -> bool {
        self.net.borrow().wire.refusal_log().has_refused_resend(scope)
    }

    /// Reports a violation, unless the client has ended or a server has refused.
    pub(super) fn check_error(&self, scope: &Scope, error: &Error) {
        self.note(|| format!("has a call that fails: {error}"));
        let is_expected = matches!(error, Error::Ended { .. }) || self.has_ended() || self.is_refused(scope, error);
        self.require(is_expected, || format!("a call on {:?} from {:?} fails: {error}", scope.roots, scope.since));
    }

    /// Returns the output of a call, or checks its error.
    pub(super) fn ok<T>(&self, scope: &Scope, result: Result<T, Error>) -> Option<T> {
        result.inspect_err(|error| self.check_error(scope, error)).ok()
    }

    /// Counts an event if it has happened, and returns whether it has.
    pub(super) fn count_if(&self, has_happened: bool, counter: &'static str) -> bool {
        if has_happened {
            self.count(counter);
        }
        has_happened
    }

    /// Counts whether a write in the transaction of a lock was applied.
    pub(super) fn count_guarded_write<T>(&self, written: Result<T, Error>) {
        match written {
            Ok(_) => self.count("guarded write"),
            Err(error) if error.is_certainly_not_applied() => self.count("guarded write refused"),
            Err(_) => {}
        }
    }

    /// Counts why a lock or lease was lost.
    pub(super) fn count_loss(&self, loss: Loss) {
        match loss {
            Loss::Presumed => self.count("lost: Presumed"),
            Loss::SessionOver => self.count("lost: SessionOver"),
            Loss::Removed => self.count("lost: Removed"),
            other => self.report_violation(format!("an unknown loss: {other:?}")),
        }
    }
}
