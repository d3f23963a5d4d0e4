//! Workloads: the programs that simulated clients run, and the checks of their invariants.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use zk_proto::{
    Instant,
    client::{Builder, Client, Error},
};

use super::{
    Rng,
    check::{exceptions::Exception, refusal_log::CallScope},
    executor::SpawnQueue,
    net::{Clock, Net},
    oracle::Oracle,
    report::Violation,
};
use crate::server::Version;

/// A kind of program that simulated clients execute. Each run has its own [`Application`].
pub trait Workload: Sync {
    /// Returns its name.
    fn name(&self) -> &'static str;

    /// Returns the names of events that must be [counted](Process::count) at least once over many
    /// seeds.
    fn counters(&self) -> &'static [&'static str] {
        &[]
    }

    /// Returns whether the workload uses the client's whole API. If so, each operation, error and
    /// event must also occur over many seeds. Default no.
    fn is_thorough(&self) -> bool {
        false
    }

    /// Returns whether its runs have slow connections and servers instead of faults. No client
    /// may then lose its connection, or let replies pile up in a server. Default no.
    fn is_load_test(&self) -> bool {
        false
    }

    /// Returns whether some of its runs are on ZooKeeper 3.4. Default no: all are on 3.8 or 3.9.
    fn runs_on_3_4(&self) -> bool {
        false
    }

    /// Creates the application of one run.
    fn begin(&self, rng: Rng) -> Box<dyn Application>;
}

/// The program that all processes of one run execute, and the checks of its invariants.
pub trait Application {
    /// Configures the client of a process. The builder has its servers already.
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        let _ = process;
        builder
    }

    /// Starts the tasks of a process, by [`spawn`](Process::spawn). The process ends when all of
    /// them have ended and the client is dropped. The simulator may [kill](super::Fault::Kill) it
    /// earlier, and then starts another process.
    fn start(&mut self, process: Process, client: Client);

    /// Checks the invariants that hold at any time. Called after each event.
    ///
    /// # Errors
    ///
    /// When an invariant is violated.
    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let _ = oracle;
        Ok(())
    }

    /// Checks the invariants that hold *at rest*: a good while after faults have ended and the
    /// applications were asked to [settle](Phase::Settling). The clients still exist.
    ///
    /// # Errors
    ///
    /// When an invariant is violated: a future is still pending, for instance.
    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let _ = oracle;
        Ok(())
    }

    /// Called after a process was killed, with all its tasks.
    fn killed(&mut self, process: u32) {
        let _ = process;
    }
}

/// The phases of a run, in order. A later phase compares as greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Faults happen.
    #[default]
    Faults,
    /// No more faults happen. Applications finish what they have begun, and begin nothing new.
    Settling,
    /// All processes must end.
    Leaving,
}

/// How often the simulator causes a late write (see `ensemble/stall.rs`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LateWrites {
    /// Never, because the workload's checks would fail on one.
    #[default]
    Never,
    /// Occasionally: server stalls, which cause late writes, are one of many random faults.
    Rare,
    /// In some runs, most faults are server stalls. It takes many stalls to hit one of the writes
    /// that matter to a recipe.
    Frequent,
}

/// State shared by all processes of a run.
#[derive(Default)]
pub(crate) struct RunState {
    pub(crate) phase: Cell<Phase>,
    pub(crate) server_version: Version,
    pub(crate) has_lagging_leader: bool,
    pub(crate) late_writes: Cell<LateWrites>,
    /// Whether an isolation can depose the leader (see `ensemble/deposed.rs`).
    pub(crate) has_deposed_leaders: Cell<bool>,
    /// Whether the workload keeps the clients' server list, timeouts and back-off unchanged. Only
    /// then can a check know how soon they must reconnect.
    pub(crate) has_default_timing: Cell<bool>,
    /// The tasks that wait for a later phase.
    waiting: RefCell<Vec<Waker>>,
}

impl RunState {
    pub(crate) fn new(server_version: Version, has_lagging_leader: bool) -> Self {
        Self { server_version, has_lagging_leader, ..Self::default() }
    }

    pub(crate) fn enter(&self, phase: Phase) {
        self.phase.set(phase);
        self.waiting.take().into_iter().for_each(Waker::wake);
    }
}

/// An application's handle to a simulated process. Cheap to clone.
#[derive(Clone)]
pub struct Process {
    pub(crate) number: u32,
    pub(crate) clock: Clock,
    pub(crate) net: Rc<RefCell<Net>>,
    /// Spawned futures that the executor has yet to pick up.
    pub(crate) spawn_queue: SpawnQueue,
    pub(crate) rng: Rc<RefCell<Rng>>,
    pub(crate) run_state: Rc<RunState>,
}

impl Process {
    /// Returns its number, which no other process of this run has.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Runs a future as part of the process.
    pub fn spawn(&self, future: impl Future<Output = ()> + 'static) {
        self.spawn_queue.borrow_mut().push((self.number, Box::pin(future)));
    }

    /// Returns the simulated time. The process's own clock may differ.
    pub fn now(&self) -> Instant {
        self.net.borrow().now
    }

    /// Returns whether the process was paused at some time since `since`. If so, anything that it
    /// does may be late.
    pub fn has_paused_since(&self, since: Instant) -> bool {
        self.net.borrow().has_paused_since(self.number, since)
    }

    /// Returns whether `error` has the code of any [`Refusal`](super::Refusal) injected so far in
    /// this run. A refusal is a fault in which servers reject requests, for example because of a
    /// quota.
    pub fn is_refusal(&self, error: &Error) -> bool {
        self.net.borrow().injected_refusals.refusals().any(|refusal| error.code() == Some(refusal.code()))
    }

    /// Describes a call that begins now and uses the subtrees at `roots`. `is_injected_refusal`
    /// needs that to find the call's requests.
    pub(crate) fn call_scope(&self, roots: &[&str]) -> CallScope {
        CallScope { process: self.number, roots: roots.iter().map(ToString::to_string).collect(), since: self.now() }
    }

    /// Returns whether an injected fault explains why the call described by `scope` has failed.
    /// This is stricter than `is_refusal`: a server must also have returned this error to a request
    /// in `scope`. Otherwise a refusal elsewhere in the run could hide a bug.
    pub(crate) fn is_injected_refusal(&self, scope: &CallScope, error: &Error) -> bool {
        let net = self.net.borrow();
        self.is_refusal(error) && error.code().is_some_and(|code| net.checker.refusal_log().has_refused(scope, code))
    }

    /// Tells the checks that this process asks for an ephemeral node, which the wire may never show.
    pub(crate) fn record_ephemeral_call(&self) {
        self.net.borrow_mut().checker.logins_mut().record_ephemeral_call(self.number);
    }

    /// Returns whether the server has throttled the `setWatches` request on the client's latest
    /// connection. Replies may then show a change before its event comes.
    pub(crate) fn was_set_watches_throttled(&self) -> bool {
        self.net.borrow().checker.was_set_watches_throttled(self.number)
    }

    /// Draws from the random numbers of the process.
    pub fn rng<T>(&self, draw: impl FnOnce(&mut Rng) -> T) -> T {
        draw(&mut self.rng.borrow_mut())
    }

    pub(crate) fn random_below(&self, n: usize) -> usize {
        self.rng(|rng| rng.below(n))
    }

    pub(crate) fn random_between(&self, least: usize, most: usize) -> usize {
        self.rng(|rng| rng.between(least, most))
    }

    pub(crate) fn once_in(&self, n: usize) -> bool {
        self.rng(|rng| rng.once_in(n))
    }

    pub(crate) fn choose<T: Copy>(&self, items: &[T]) -> T {
        self.rng(|rng| rng.choose(items))
    }

    pub(crate) fn random_millis(&self, least: u64, most: u64) -> Duration {
        self.rng(|rng| rng.millis(least, most))
    }

    /// Calls a function with the ensemble's committed history.
    pub fn oracle<T>(&self, read: impl FnOnce(&Oracle) -> T) -> T {
        read(&self.net.borrow().checker.oracle)
    }

    /// Counts an event that must occur for at least one seed. The name is one of
    /// [`Workload::counters`].
    pub fn count(&self, name: &'static str) {
        self.count_in("workload", name);
    }

    /// As [`Oracle::allow_if`].
    pub(crate) fn allow_if(&self, applies: bool, exception: Exception) -> bool {
        self.oracle(|oracle| oracle.allow_if(applies, exception))
    }

    pub(crate) fn count_in(&self, class: &'static str, name: &'static str) {
        self.net.borrow_mut().coverage.count(class, name);
    }

    /// Writes a line into the trace of this run, if one is kept.
    pub fn note(&self, line: impl FnOnce() -> String) {
        let number = self.number;
        self.net.borrow_mut().trace_line(|| format!("P{number} {}", line()));
    }

    /// Ends the run if a check has found a violation.
    pub fn expect(&self, found: Result<(), Violation>) {
        let number = self.number;
        let found =
            found.map_err(|violation| Violation { what: format!("client P{number}: {}", violation.what), ..violation });
        self.net.borrow_mut().report(found);
    }

    /// Ends the run with a violation.
    pub(crate) fn fail(&self, check: &'static str, what: impl Into<String>) {
        self.expect(Err(Violation::new(check, what)));
    }

    /// Ends the run with a violation unless a condition holds.
    pub(crate) fn ensure(&self, holds: bool, check: &'static str, what: impl FnOnce() -> String) {
        if !holds {
            self.fail(check, what());
        }
    }

    /// Returns the current phase of the run.
    pub fn phase(&self) -> Phase {
        self.run_state.phase.get()
    }

    /// Waits until the run has reached a phase.
    pub async fn reached(&self, phase: Phase) {
        poll_fn(|cx| {
            if self.phase() >= phase {
                return Poll::Ready(());
            }
            self.run_state.waiting.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}
