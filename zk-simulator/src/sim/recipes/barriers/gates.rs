//! The workload of single [`Barrier`]s ("gates"), which some clients set and remove while others
//! wait.
//!
//! A barrier node must not reappear after its removal. So only a `set` in progress may create it,
//! with one exception. A `set` is *given up* if it is cancelled or fails. A stalled server may hold
//! back its create, and deliver it after later requests of the session, as a *late write*.
//!
//! The `Oracle` holds all committed transactions. `count` records that a run has reached a case.

use std::cell::Cell;
use std::time::Duration;

use zk_proto::{SessionId, Zxid, recipes::Barrier, session::WatchedEventKind};

use super::Rooms;
use crate::sim::futures::cancel_after_polls;
use crate::sim::recipes::script::{Registry, Script, Worker};
use crate::sim::{Change, Oracle, Phase, Violation, report::ensure};

const GATES: [&str; 2] = ["/gates/a", "/gates/b"];

const NO_POLL_LIMIT: usize = usize::MAX;

/// The calls of one client that may still create one gate.
#[derive(Default)]
pub(super) struct Setter {
    path: &'static str,
    /// Whether a `set` has begun, and neither it nor a later call has succeeded.
    is_setting: Cell<bool>,
    /// The session whose server was stalled when a `set` was given up.
    given_up_in_stall: Cell<Option<SessionId>>,
}

/// Checks that a `set` in progress, or the late write of a cancelled one, explains a new gate.
pub(super) fn check_change(setters: &Registry<Setter>, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
    let Change { zxid, path, kind: WatchedEventKind::NodeCreated } = change else { return Ok(()) };
    let session = author_of(oracle, *zxid);
    let mut setters = setters.all().into_iter().filter(|setter| setter.path == &**path);
    let Some(setter) = setters.find(|setter| setter.task.client.session() == session) else { return Ok(()) };
    let is_late_write = oracle.is_late(*zxid) && setter.given_up_in_stall.take() == session;
    ensure(setter.is_setting.get() || is_late_write, Rooms::CHECK, || {
        format!("{path} comes back in {zxid}, after client P{} has finished setting it", setter.task.number())
    })
}

/// Returns the session that made a transaction.
fn author_of(oracle: &Oracle, zxid: Zxid) -> Option<SessionId> {
    oracle.deed(zxid).map(|transaction| transaction.session)
}

/// Counts how often `session` has deleted `path` since the transaction `since`.
fn count_deletions(oracle: &Oracle, path: &str, session: Option<SessionId>, since: Zxid) -> usize {
    let changes = oracle.changes_since(since).iter();
    let deletions = changes.filter(|change| &*change.path == path && change.kind == WatchedEventKind::NodeDeleted);
    deletions.filter(|change| author_of(oracle, change.zxid) == session).count()
}

impl Worker<Rooms> {
    fn gate(&self, path: &str) -> Barrier {
        Barrier::new(&self.client, path).expect("the path is valid")
    }

    /// Sets and removes gates, and writes to them, which must not let a waiter pass.
    pub(super) async fn operate_gates(self) {
        let setters = GATES.map(|path| self.shared.setters.add(&self, Setter { path, ..Setter::default() }));
        let operate = async || {
            let setter = &setters[self.below(GATES.len())];
            let gate = if self.once_in(4) { self.gate(setter.path).ephemeral() } else { self.gate(setter.path) };
            match self.below(8) {
                0..=2 => self.set(setter, &gate, NO_POLL_LIMIT).await,
                3..=4 => self.remove(setter, &gate).await,
                // A `set` that is cancelled early.
                5 => self.set(setter, &gate, self.below(6)).await,
                _ => _ = self.client.set_data(setter.path, b"boo").await,
            }
        };
        // Repeats while faults are injected, with pauses of up to 1,500 ms.
        if !self.repeat(1_500, operate).await {
            return;
        }
        // Faults have ended, and all waiters must pass. Other clients may still finish a `set`, so
        // keep removing gates. That cannot hide a gate that reappears: `check_change` reports it.
        while self.phase() < Phase::Leaving && self.sleep(Duration::from_secs(1)).await {
            for setter in setters.iter().filter(|setter| self.czxid_of(setter.path).is_some()) {
                self.remove(setter, &self.gate(setter.path)).await;
            }
        }
    }

    /// Sets a gate, and gives up after a number of polls.
    async fn set(&self, setter: &Setter, gate: &Barrier, polls: usize) {
        let was_previous_given_up = setter.is_setting.replace(true);
        let outcome = cancel_after_polls(self.call(&[setter.path], gate.set()), polls).await;
        // The outer `None` means cancelled, and the inner one failed.
        let is_set = outcome.flatten().is_some();
        if was_previous_given_up || !is_set {
            self.note_given_up(setter);
        }
        setter.is_setting.set(!is_set);
        self.count_if(is_set, "barrier set");
    }

    /// Records whether a stalled server may have the create of a `set` that was given up.
    fn note_given_up(&self, setter: &Setter) {
        let session = self.client.session();
        if self.oracle(|oracle| oracle.stalled) == session {
            setter.given_up_in_stall.set(session);
        }
    }

    /// Removes a gate, and checks that the call deletes it, and at most once.
    async fn remove(&self, setter: &Setter, gate: &Barrier) {
        let began = self.last_committed();
        let session = self.client.session();
        let Some(was_set) = self.call(&[setter.path], gate.remove()).await else { return };
        if setter.is_setting.take() {
            self.note_given_up(setter);
        }
        let old_gate_remains = self.czxid_of(setter.path).is_some_and(|created| created <= began);
        self.require(!old_gate_remains, || format!("{} was removed, and is still there", setter.path));
        self.count(if was_set { "barrier removed" } else { "nothing to remove" });
        let removed = self.oracle(|oracle| count_deletions(oracle, gate.path(), session, began));
        // No other task of this process removes gates, so this call made all these deletions. The
        // exception is a session that has ended, which deletes its ephemeral gate.
        if removed > 1 && self.client.session() == session {
            self.report_violation(format!("{} was removed {removed} times by one call", gate.path()));
        }
    }

    /// Waits at random gates, and checks that each was open at some point during the wait.
    pub(super) async fn wait_at_gates(self) {
        while self.is_active() {
            let path = self.choose(&GATES);
            let gate = self.gate(path);
            let began = self.last_committed();
            // `call` lets the simulator detect a wait that hangs. `scope` lets `ok` check whether
            // an injected fault explains an error. One wait in 6 is cancelled within 10 polls.
            let call = self.track_call(format!("to pass {path}"));
            let scope = self.scope(&[path]);
            let passed = cancel_after_polls(gate.wait(), self.draw_poll_limit(6, 10)).await;
            drop(call);
            let Some(passed) = passed else {
                self.count("gave up waiting");
                continue;
            };
            if self.ok(&scope, passed).is_none() {
                return;
            }
            self.check_was_open(path, began);
            if !self.sleep_up_to(500).await {
                return;
            }
        }
        self.wait_for_shutdown().await;
    }

    /// Checks that a gate was open at some point since the transaction `since`.
    fn check_was_open(&self, path: &str, since: Zxid) {
        let (has_changed, was_open) = self.oracle(|oracle| {
            let states = oracle.states(path, since, oracle.last());
            (states.len() > 1, states.iter().any(Option::is_none))
        });
        if !was_open {
            self.report_violation(format!("{path} was passed although it was closed all the time"));
        } else if has_changed {
            self.count("passed after waiting");
        } else {
            self.count("passed at once");
        }
    }
}
