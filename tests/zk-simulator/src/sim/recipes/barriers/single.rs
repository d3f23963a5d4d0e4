//! Simulates clients that set and remove [`Barrier`]s while others wait at them.
//!
//! A removed barrier must not reappear. Suppose a client cancels `set`, and then `remove` succeeds.
//! The create of that `set` must not be applied afterwards. The one exception is a late write:
//!
//! 1. The client calls `set`. Its server stalls, and holds the create back.
//! 2. The `set` is cancelled or fails, and a later call of the same session succeeds.
//! 3. The stalled server delivers the create.
//!
//! A late write is allowed only after a stall, but the stall is over when `check_change` sees the
//! create in step 3. So the task looks for a stall when the `set` is cancelled or fails, and again
//! when the later call succeeds. It records the stalled session in its [`Setter`].

use std::cell::Cell;
use std::time::Duration;

use zk_proto::{SessionId, Zxid, recipes::Barrier, session::WatchedEventKind};

use super::BarrierScript;
use crate::sim::check::exceptions::Exception;
use crate::sim::futures::cancel_after_polls;
use crate::sim::recipes::registry::Registry;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::{CancelOdds, ClientEnded, NO_POLL_LIMIT, Pause};
use crate::sim::{Change, Oracle, Phase, Violation, report::ensure};

const BARRIERS: [&str; 2] = ["/gates/a", "/gates/b"];

const CANCEL_WAIT: CancelOdds = CancelOdds { once_in: 6, max_polls: 10 };

/// Tracks whether one client may still create one barrier.
#[derive(Default)]
pub(super) struct Setter {
    path: &'static str,
    /// True from the start of a `set` until a `set` or `remove` succeeds, so it stays true after a
    /// cancelled or failed `set`. While it is true, any create by this client is allowed.
    has_unresolved_set: Cell<bool>,
    /// The session that may create the barrier once more, by a late write.
    late_write_session: Cell<Option<SessionId>>,
}

impl Setter {
    /// Clears the allowance for one late write, whichever session has it. Returns whether that was
    /// `session`.
    fn take_late_write_allowance(&self, session: Option<SessionId>) -> bool {
        self.late_write_session.take() == session
    }
}

/// Checks that the client that has created a barrier was still allowed to do so. Runs for each
/// committed change, so a later removal cannot hide a wrong create.
pub(super) fn check_change(setters: &Registry<Setter>, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
    let Change { zxid, path, kind: WatchedEventKind::NodeCreated } = change else { return Ok(()) };
    let session = author_of(oracle, *zxid);
    let mut setters_of_path = setters.all().into_iter().filter(|setter| setter.path == &**path);
    // The registry stores each setter with its `task`. A create can be attributed to a setter, and
    // thus checked, only if it comes from that task's current session.
    let Some(setter) = setters_of_path.find(|setter| setter.task.client.session() == session) else { return Ok(()) };
    let is_allowed_late_write = oracle.is_late_write(*zxid) && setter.take_late_write_allowance(session);
    let is_allowed = setter.has_unresolved_set.get() || oracle.allow_if(is_allowed_late_write, Exception::LateBarrier);
    ensure(is_allowed, BarrierScript::CHECK, || {
        format!("client P{} created {path} at {zxid} without an unresolved `set`", setter.task.process_number())
    })
}

impl Worker<BarrierScript> {
    fn barrier(&self, path: &str) -> Barrier {
        Barrier::new(&self.client, path).expect("the path is valid")
    }

    /// Sets and removes barriers. Also changes their data, which must not release a waiter.
    pub(super) async fn set_and_remove_barriers(self) {
        let setters = BARRIERS.map(|path| self.shared.setters.add(&self, Setter { path, ..Setter::default() }));
        let operate = async || self.make_random_call(&setters[self.random_below(BARRIERS.len())]).await;
        if let Err(ClientEnded) = self.repeat_until_faults_end(Pause { max_ms: 1_500 }, operate).await {
            return;
        }
        // Now all waiters must pass. Other clients may still finish a `set`, so keep removing
        // barriers until the run shuts down (`Leaving`).
        while self.phase() < Phase::Leaving && self.sleep(Duration::from_secs(1)).await.is_ok() {
            for setter in setters.iter().filter(|setter| self.committed_tree_has(setter.path)) {
                self.remove(setter, &self.barrier(setter.path)).await;
            }
        }
    }

    async fn make_random_call(&self, setter: &Setter) {
        let barrier = self.barrier(setter.path);
        let barrier = if self.once_in(4) { barrier.ephemeral() } else { barrier };
        match self.random_below(8) {
            0..=2 => self.set(setter, &barrier, NO_POLL_LIMIT).await,
            3..=4 => self.remove(setter, &barrier).await,
            5 => {
                let polls_before_cancel = self.random_below(6);
                self.set(setter, &barrier, polls_before_cancel).await;
            }
            _ => _ = self.client.set_data(setter.path, b"boo").await,
        }
    }

    /// Sets a barrier, but cancels the call after `max_polls` polls. Records in `setter` whether a
    /// create may still be committed afterwards, which `check_change` needs to know.
    async fn set(&self, setter: &Setter, barrier: &Barrier, max_polls: usize) {
        let had_unresolved_set = setter.has_unresolved_set.get();
        setter.has_unresolved_set.set(true);
        // `outcome` is `None` if the call was cancelled, and `Some(None)` if it failed.
        let outcome = cancel_after_polls(self.call_or_check_error(&[setter.path], barrier.set()), max_polls).await;
        let is_cancelled_or_failed = matches!(outcome, None | Some(None));
        if is_cancelled_or_failed {
            // This `set` stays unresolved until a later call succeeds. Its create may come even
            // after that, as a late write.
            self.allow_late_write_if_stalled(setter);
            return;
        }
        setter.has_unresolved_set.set(false);
        if had_unresolved_set {
            // A server may still hold the create of that earlier `set`.
            self.allow_late_write_if_stalled(setter);
        }
        self.count("barrier set");
    }

    /// Allows one late write if a stalled server is holding back the writes of this session.
    fn allow_late_write_if_stalled(&self, setter: &Setter) {
        let session = self.client.session();
        if self.oracle(|oracle| oracle.stall_of_session(session?)).is_some() {
            setter.late_write_session.set(session);
        }
    }

    /// Removes a barrier. Checks that the old node is gone, and that at most one node was deleted.
    async fn remove(&self, setter: &Setter, barrier: &Barrier) {
        let zxid_before = self.last_committed();
        let session = self.client.session();
        let Some(was_set) = self.call_or_check_error(&[setter.path], barrier.remove()).await else { return };
        // A session's requests are applied in order. So once this call has succeeded, the create of
        // an earlier `set` can follow only as a late write.
        if setter.has_unresolved_set.get() {
            setter.has_unresolved_set.set(false);
            self.allow_late_write_if_stalled(setter);
        }
        let old_node_remains = self.committed_czxid(setter.path).is_some_and(|created| created <= zxid_before);
        self.require(!old_node_remains, || format!("{} was removed, and is still there", setter.path));
        self.count(if was_set { "barrier removed" } else { "nothing to remove" });
        self.check_deleted_at_most_once(barrier, session, zxid_before);
    }

    /// Checks a `remove` call that began in `session`, after the transaction `zxid_before`.
    fn check_deleted_at_most_once(&self, barrier: &Barrier, session: Option<SessionId>, zxid_before: Zxid) {
        let deletion_count = self.oracle(|oracle| count_deletions(oracle, barrier.path(), session, zxid_before));
        // No other task of this process removes barriers, so normally this call made all these
        // deletions. But the end of a session deletes its ephemeral barrier, and is counted too. So
        // a second deletion is a violation only if the client still has the same session.
        if deletion_count > 1 && self.client.session() == session {
            self.report_violation(format!("{} was removed {deletion_count} times by one call", barrier.path()));
        }
    }

    /// Waits at random barriers, and checks that each was open at some point during the wait.
    pub(super) async fn wait_at_barriers(self) {
        while self.may_start_work() {
            let path = self.choose(&BARRIERS);
            let barrier = self.barrier(path);
            let zxid_before = self.last_committed();
            let hang_guard = self.detect_hang(format!("to pass {path}"));
            let scope = self.call_scope(&[path]);
            let passed = cancel_after_polls(barrier.wait(), self.draw_poll_limit(CANCEL_WAIT)).await;
            drop(hang_guard);
            let Some(passed) = passed else {
                self.count("gave up waiting");
                continue;
            };
            if self.ok_or_check_error(&scope, passed).is_none() {
                return;
            }
            self.check_was_open(path, zxid_before);
            if let Err(ClientEnded) = self.sleep_up_to_ms(500).await {
                return;
            }
        }
        self.wait_for_shutdown().await;
    }

    /// Checks that a barrier was open at some point since the transaction `since`.
    fn check_was_open(&self, path: &str, since: Zxid) {
        let (has_changed, was_open) = self.oracle(|oracle| {
            // A state is `None` while the node does not exist, so the barrier is open.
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

/// Returns the session that made the transaction `zxid`.
fn author_of(oracle: &Oracle, zxid: Zxid) -> Option<SessionId> {
    oracle.transaction(zxid).map(|transaction| transaction.session)
}

/// Counts how often `session` has deleted `path` since the transaction `since`.
fn count_deletions(oracle: &Oracle, path: &str, session: Option<SessionId>, since: Zxid) -> usize {
    let changes = oracle.changes_since(since).iter();
    let deletions = changes.filter(|change| &*change.path == path && change.kind == WatchedEventKind::NodeDeleted);
    deletions.filter(|change| author_of(oracle, change.zxid) == session).count()
}
