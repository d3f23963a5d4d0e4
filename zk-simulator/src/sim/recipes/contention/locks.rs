//! The [`Lock`] workload: clients contend for a few locks, hold them, cancel at any point, and lose
//! them.
//!
//! A holder writes its fencing token to a node that the lock guards, in the lock's own transaction.
//! If a client wrote after it had lost the lock, the committed tokens in that node would decrease.
//! The committed history also shows whether each holder's node was the first in the lock's queue.
//!
//! [`script`](crate::sim::recipes::script) explains the structure and the terms of a workload.

use std::time::Duration;

use zk_proto::{
    Zxid, path,
    recipes::{Lock, LockGuard, LockLayout, LockStatus, revoke},
    session::WatchedEventKind,
};

use super::{AttemptWeights, check_all_free, spawn_contenders};
use crate::sim::futures::{cancel_on, inspect_polls};
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::Attempt;
use crate::sim::{Oracle, Violation};

const LOCKS: [&str; 3] = ["/locks/a", "/locks/b", FIXED_PREFIX_LOCK];

/// The lock whose contenders all use the same `node_prefix`. A name does not identify a contender
/// there, so the workload neither checks the queue order nor deletes nodes on purpose.
const FIXED_PREFIX_LOCK: &str = "/locks/named";

/// The node that each lock guards.
const GUARDED: [&str; LOCKS.len()] = ["/guarded-a", "/guarded-b", "/guarded-named"];

const LAYOUTS: [LockLayout; 3] = [LockLayout::Curator, LockLayout::Kazoo, LockLayout::GoZookeeper];

const MAX_TASKS: usize = 3;
/// Five of eight attempts wait for the lock. The others try once, time out or are cancelled.
const ATTEMPT_WEIGHTS: AttemptWeights = AttemptWeights { waits: 5, waits_with_interference: 0 };
/// A cancelled call is dropped after a random number of polls below this limit.
const MAX_POLLS_BEFORE_CANCEL: usize = 12;

workload! {
    /// Locks that clients contend for.
    pub struct Locks;
    name: "locks",
    script: Locks,
    counters: [
        "acquired",
        "acquired after waiting",
        // `try_acquire` succeeded, or failed.
        "tried and taken",
        "tried in vain",
        // The call timed out, or was cancelled.
        "not had in time",
        "given up",
        // With `stay_in_session`, the call failed because its session had ended.
        "stayed in its session",
        "released",
        "dropped",
        // The guard became `InDoubt`, and then `Held` again.
        "in doubt",
        "held after all",
        "lost: Presumed",
        "lost: SessionOver",
        "lost: Removed",
        "revoked",
        "deleted the next waiter",
        "guarded write",
        "guarded write refused",
    ],
}

impl Script for Locks {
    const CHECK: &'static str = "lock";

    fn start(worker: Worker<Self>) {
        spawn_contenders(&worker, MAX_TASKS, &GUARDED, Worker::<Self>::lock_once);
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        check_all_free(&LOCKS, oracle)
    }
}

impl Worker<Locks> {
    /// Acquires a random lock in a random way, and holds it.
    async fn lock_once(&self) {
        let index = self.below(LOCKS.len());
        let path = LOCKS[index];
        let mut lock = self.lock_with_random_layout(path);
        let stays_in_session = self.once_in(5);
        if stays_in_session {
            lock = lock.stay_in_session();
        }
        let attempt = self.draw_plan(ATTEMPT_WEIGHTS, MAX_POLLS_BEFORE_CANCEL).attempt;
        let mut polls = 0;
        let call = async {
            match attempt {
                Attempt::Try => lock.try_acquire().await,
                Attempt::Timeout(limit) => lock.acquire_timeout(limit).await,
                Attempt::Cancel(_) | Attempt::Wait => lock.acquire().await.map(Some),
            }
        };
        let call = inspect_polls(call, || polls += 1);
        let Some(guard) = self.acquire(&[path], attempt, stays_in_session, call).await else {
            return;
        };
        self.count("acquired");
        self.count_if(matches!(attempt, Attempt::Try), "tried and taken");
        // Many polls suggest a wait for another holder. This estimate affects only the counter.
        self.count_if(matches!(attempt, Attempt::Wait) && polls > 4, "acquired after waiting");
        if path != FIXED_PREFIX_LOCK {
            let blocker = self.oracle(|oracle| sibling_always_ahead_of(oracle, guard.path()));
            self.ensure(blocker.is_none(), "first", || format!("{} is held, behind {blocker:?}", guard.path()));
            if self.once_in(3) {
                return self.hand_over_quickly(guard, path).await;
            }
        }
        self.hold(guard, path, GUARDED[index]).await;
    }

    fn lock_with_random_layout(&self, path: &str) -> Lock {
        let mut lock = Lock::new(&self.client, path).expect("the path is valid").layout(self.choose(&LAYOUTS));
        if path == FIXED_PREFIX_LOCK {
            lock = lock.node_prefix("worker_").expect("a number can follow it");
        }
        // Every second process uses the fast handover.
        if self.number() % 2 == 0 {
            lock = lock.fast_handover();
        }
        lock
    }

    /// Releases the lock after one `sync`, and sometimes deletes the next waiter's node first.
    ///
    /// This tests `fast_handover`. After such a brief hold, the next waiter does not read its own
    /// node again. It must learn of the deletion from its watches.
    async fn hand_over_quickly(&self, guard: LockGuard, lock: &str) {
        _ = self.client.sync(lock).await;
        let next = self.oracle(|oracle| {
            let waiters = oracle.children(lock).filter(|node| *node != guard.path());
            waiters.min_by_key(|node| oracle.node(node).map(|node| node.czxid)).map(str::to_owned)
        });
        if let Some(next) = next {
            if !self.have_faults_ended() && self.once_in(2) {
                self.delete_as_operator(&next, "deleted the next waiter").await;
            }
        }
        self.call_and_count(&[lock], "released", guard.release()).await;
    }

    /// Writes under the lock, and then releases it. Sometimes it plays an operator instead of
    /// writing, and revokes the lock or deletes its node.
    async fn hold(&self, guard: LockGuard, lock: &str, guarded: &str) {
        let path = guard.path();
        let token = guard.fencing_token();
        self.note(|| format!("holds {path} with token {token}"));
        self.check_token_is_czxid(&guard);
        let mut last_status = LockStatus::Held;
        for _ in 0..self.between(1, 4) {
            // Once faults have ended, holders release at once so that all waiters finish.
            if self.have_faults_ended() {
                break;
            }
            match self.below(12) {
                // An operator deletes the holder's node. `FIXED_PREFIX_LOCK` is exempt: the next
                // holder's node might get the same name. This guard's transactions would then
                // succeed again.
                0 if !path.starts_with(FIXED_PREFIX_LOCK) => _ = self.client.delete(path).await,
                1 => self.revoke_own_lock(&guard).await,
                _ => self.count_guarded_write(guard.transaction().set_data(guarded, token.to_string(), None).await),
            }
            let Ok(status) = self.timeout_up_to_ms(4_000, guard.changed(last_status)).await else { continue };
            match status {
                LockStatus::Held => self.count("held after all"),
                LockStatus::InDoubt { .. } => self.count("in doubt"),
                LockStatus::Lost(loss) => {
                    self.count_loss(loss);
                    break;
                }
            }
            last_status = status;
        }
        if self.once_in(2) {
            self.call_and_count(&[lock], "released", guard.release()).await;
        } else {
            drop(guard);
            self.count("dropped");
        }
    }

    fn check_token_is_czxid(&self, guard: &LockGuard) {
        let path = guard.path();
        let token = guard.fencing_token();
        if let Some(created) = self.czxid_of(path) {
            let is_own = u64::try_from(created.0) == Ok(token.0);
            self.ensure(is_own, "token", || format!("{path} has token {token}, and was created by {created}"));
        }
    }

    /// Revokes the lock, and waits for its guard to notice. Stops waiting if the lock is lost.
    async fn revoke_own_lock(&self, guard: &LockGuard) {
        if revoke(&self.client, guard.path()).await.is_ok() {
            let revoked = self.client.timeout(Duration::from_secs(3), cancel_on(guard.revoked(), guard.lost()));
            self.count_if(matches!(revoked.await, Ok(Some(_))), "revoked");
        }
    }
}

/// Returns an older sibling that existed for the whole life of the node `own`. If there is one,
/// `own` was never first in the queue, and must not have got the lock.
///
/// Returns `None` if an ACL suppressed a watch event of `own`, because the waiter may then learn
/// too late that its node was deleted.
fn sibling_always_ahead_of(oracle: &Oracle, own: &str) -> Option<String> {
    let changes = oracle.changes_since(Zxid(0));
    let last_change = |kind| changes.iter().rfind(|change| &*change.path == own && change.kind == kind);
    let created = last_change(WatchedEventKind::NodeCreated)?.zxid;
    if oracle.withheld_since(created).any(|withheld| withheld == own) {
        return None;
    }
    // Ignore the deletion of an earlier node with this name. Sequence numbers restart when the
    // lock's parent node is recreated, so a resent create can produce the same name again.
    let deletion = last_change(WatchedEventKind::NodeDeleted).filter(|deletion| deletion.zxid > created);
    let end = deletion.map_or(oracle.last(), |deletion| deletion.zxid);
    // A sibling that was created before `own`, and still exists at `end`, existed throughout.
    let is_always_ahead = |path: &str| oracle.node_at(path, end).is_some_and(|node| node.czxid < created);
    let earlier = changes.iter().take_while(|change| change.zxid < created);
    let mut siblings = earlier.filter(|change| path::parent(&change.path) == path::parent(own));
    siblings.find(|sibling| is_always_ahead(&sibling.path)).map(|sibling| sibling.path.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_blocks_if_it_is_older_than_the_holder_and_outlasts_it() {
        // In a history, `+` creates a node and `-` deletes it.
        let table = [
            ("+/a +/own", Some("/a")),
            ("+/a +/own -/own -/a", Some("/a")),
            ("+/own -/own +/a +/own", Some("/a")),
            // Former nodes with the same names.
            ("+/a +/own -/own -/a +/own", None),
            ("+/a -/a +/own +/a", None),
        ];
        for (steps, blocker) in table {
            assert_eq!(sibling_always_ahead_of(&Oracle::with_history(steps), "/own").as_deref(), blocker, "{steps}");
        }
    }
}
