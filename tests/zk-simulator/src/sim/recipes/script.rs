//! [`Script`], the trait that each recipe's workload implements, and the checks that all of them
//! get: no call hangs, and fencing tokens never decrease.
//!
//! Each simulated process runs the script's tasks as [`Worker`]s, which make random calls while
//! faults are injected. Some also act as an *operator*, and change nodes behind the recipe's back.
//! Checks compare the results with the [`Oracle`], the committed history. They run after each
//! event, and once more *at rest*: when the faults have ended, and clients have had time to finish.
//!
//! Tasks expose their state to the checks through a [`Registry`]. They report a violation with
//! `fail`, `ensure`, `expect` or `require`, whereas `count` only records coverage.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::Arc;

use zk_proto::{
    Zxid,
    client::{Builder, Client, OnExpiry},
};

use super::registry::Registry;
use super::task::Task;
use crate::sim::workload::LateWrites;
use crate::sim::{Application, Change, Oracle, Process, Violation, report::ensure};

/// The tasks that use a recipe, and the checks of their results. All processes of a run share one
/// script.
pub(super) trait Script: Sized + 'static {
    /// The name of the check that an unexpected error or result violates.
    const CHECK: &'static str;
    /// One in this many clients ends when its session expires, instead of starting a new session.
    const END_ON_EXPIRY_ONCE_IN: usize = 6;
    /// How often late writes happen.
    const LATE_WRITES: LateWrites = LateWrites::Rare;
    /// Whether a deposed leader can answer a `sync`. Checks that rely on a `sync` would then fail.
    const HAS_DEPOSED_LEADERS: bool = false;

    /// Configures the client of a new process.
    fn configure(&self, process: &Process, builder: Builder) -> Builder {
        end_on_expiry_once_in(Self::END_ON_EXPIRY_ONCE_IN, process, builder)
    }

    /// Spawns the tasks of a new process.
    fn start(worker: Worker<Self>);

    /// Checks each committed change once, before [`check`](Self::check).
    fn check_change(&self, _: &Change, _: &Oracle) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks what must hold at any time. Runs after each simulated event.
    fn check(&self, _: &Oracle) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks the final state, while the clients are still open.
    fn check_at_rest(&self, _: &Oracle) -> Result<(), Violation> {
        Ok(())
    }

    /// Called after the simulator has killed the process with this number, and all its tasks.
    fn killed(&self, _process: u32) {}

    fn into_application(self) -> Box<dyn Application> {
        let script = Rc::new(self);
        Box::new(ScriptRunner {
            script,
            pending_calls: Registry::default(),
            tokens: BTreeMap::new(),
            checked_until: Zxid(0),
        })
    }
}

/// Makes one client in `n` end when its session expires, instead of starting a new session.
pub(super) fn end_on_expiry_once_in(n: usize, process: &Process, builder: Builder) -> Builder {
    if process.once_in(n) { builder.on_expiry(OnExpiry::End) } else { builder }
}

/// A task, with the state that all tasks of its script share. Cheap to clone.
pub(super) struct Worker<S> {
    /// The process and its client, with helpers for calls and checks.
    pub(super) task: Task,
    pub(super) shared: Rc<S>,
}

impl<S> Clone for Worker<S> {
    fn clone(&self) -> Self {
        Self { task: self.task.clone(), shared: self.shared.clone() }
    }
}

impl<S> Deref for Worker<S> {
    type Target = Task;

    fn deref(&self) -> &Task {
        &self.task
    }
}

/// Adapts a script to the simulator's [`Application`] trait, and adds the common checks.
struct ScriptRunner<S> {
    script: Rc<S>,
    /// The calls that tasks wait for. Any that is still pending in `check_at_rest` has hung.
    pending_calls: Registry<String>,
    /// The last fencing token in each node whose path begins with `/guarded`.
    tokens: BTreeMap<Arc<str>, u64>,
    /// The last transaction up to which changes were checked.
    checked_until: Zxid,
}

impl<S: Script> Application for ScriptRunner<S> {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        self.script.configure(process, builder)
    }

    fn start(&mut self, process: Process, client: Client) {
        // `run_state` belongs to the whole run, so each process sets the same values.
        process.run_state.late_writes.set(S::LATE_WRITES);
        process.run_state.has_deposed_leaders.set(S::HAS_DEPOSED_LEADERS);
        // Scripts keep the default timeouts, so the simulator can check how soon clients reconnect.
        process.run_state.has_default_timing.set(true);
        let task = Task { process, client, pending_calls: self.pending_calls.clone(), check_name: S::CHECK };
        S::start(Worker { task, shared: self.script.clone() });
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        for change in oracle.changes_since(self.checked_until) {
            self.check_fencing_token(change, oracle)?;
            self.script.check_change(change, oracle)?;
        }
        self.checked_until = oracle.last();
        self.script.check(oracle)
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        match self.pending_calls.all().first() {
            Some(call) => Err(call.violation("liveness", format!("has hung, and still waits: {}", call.value))),
            None => self.script.check_at_rest(oracle),
        }
    }

    fn killed(&mut self, process: u32) {
        self.script.killed(process);
    }
}

impl<S> ScriptRunner<S> {
    /// Holders write their fencing tokens to the node that their lock guards. If one wrote after it
    /// had lost the lock, the tokens in that node would decrease.
    fn check_fencing_token(&mut self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        if !change.path.starts_with("/guarded") {
            return Ok(());
        }
        let text = std::str::from_utf8(oracle.data_at(&change.path, change.zxid)).ok();
        // The node is empty until the first holder writes it.
        let Some(token) = text.and_then(|text| text.parse().ok()) else { return Ok(()) };
        let last = self.tokens.insert(change.path.clone(), token).unwrap_or(0);
        ensure(token >= last, "fencing", || {
            format!("the fencing token in {} decreased from {last} to {token}", change.path)
        })
    }
}

/// Checks that no node is left over. `reason` says why none should be.
pub(super) fn check_none_left<'a>(mut nodes: impl Iterator<Item = &'a str>, reason: &str) -> Result<(), Violation> {
    match nodes.next() {
        Some(left) => Err(Violation::new("clean-up", format!("{left} is left although {reason}"))),
        None => Ok(()),
    }
}
