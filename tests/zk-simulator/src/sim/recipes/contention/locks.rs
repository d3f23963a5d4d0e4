//! The [`Lock`] workload: clients contend for a few locks, hold them, cancel at any point, and lose
//! them.
//!
//! A holder writes its fencing token to a node that the lock guards, in the lock's own transaction.
//! If a client wrote after it had lost the lock, the committed tokens in that node would decrease.
//! After an acquire, `lock_once` also checks that the holder's node was first in the lock's queue,
//! and that the call has overtaken no earlier one of its client.

use std::{rc::Rc, time::Duration};

use zk_proto::{
    SessionId, Zxid,
    client::ErrorKind,
    path,
    recipes::{Lock, LockGuard, LockLayout, LockStatus, revoke},
    session::WatchedEventKind,
};

use super::{check_all_free, spawn_contenders};
use crate::sim::check::exceptions::Exception;
use crate::sim::futures::{cancel_on, inspect_polls};
use crate::sim::recipes::counter;
use crate::sim::recipes::registry::{Entry, Registry};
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

const MAX_TASKS: usize = 8;
const MAX_POLLS_BEFORE_CANCEL: usize = 12;
/// An acquire with more polls probably waited for a holder. This estimate only feeds a counter.
const MAX_POLLS_WITHOUT_WAITING: usize = 4;

workload! {
    /// Locks that clients contend for.
    pub struct Locks;
    name: "locks",
    script: Calls::default(),
    must_cover: [
        "acquired",
        "acquired after waiting",
        "acquired behind its own client",
        counter::TRY_SUCCEEDED,
        counter::TRY_GOT_NOTHING,
        counter::TIMED_OUT,
        counter::ACQUIRE_CANCELLED,
        counter::ACQUIRE_ENDED_WITH_SESSION,
        "released",
        "dropped",
        "in doubt",
        counter::HELD_AGAIN_AFTER_DOUBT,
        "lost: Presumed",
        "lost: SessionOver",
        "lost: Removed",
        "revoked",
        "deleted the next waiter",
        "guarded write",
        "guarded write refused",
    ],
}

#[derive(Default)]
struct Calls {
    waiting: Registry<Line>,
    guards: Registry<LockGuard>,
}

/// What the calls that must be served in order have in common.
#[derive(Clone, Copy, PartialEq)]
struct Line {
    session: SessionId,
    lock_path: &'static str,
    layout: LockLayout,
}

impl Script for Calls {
    const CHECK: &'static str = "lock";
    const HAS_DEPOSED_LEADERS: bool = true;

    fn start(worker: Worker<Self>) {
        spawn_contenders(&worker, MAX_TASKS, &GUARDED, Worker::<Self>::lock_once);
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        check_all_free(&LOCKS, oracle)
    }
}

impl Worker<Calls> {
    /// Acquires a random lock in a random way, and holds it.
    async fn lock_once(&self) {
        let index = self.random_below(LOCKS.len());
        let lock_path = LOCKS[index];
        // Only calls with the same layout share a contender, so each client prefers one.
        let usual_layout = LAYOUTS[self.process_number() as usize % LAYOUTS.len()];
        let layout = if self.once_in(4) { self.choose(&LAYOUTS) } else { usual_layout };
        let mut lock = self.lock_with_layout(lock_path, layout);
        let stays_in_session = self.once_in(5);
        if stays_in_session {
            lock = lock.stay_in_session();
        }
        let attempt = self.draw_attempt(MAX_POLLS_BEFORE_CANCEL);
        let mut polls = 0;
        let call = async {
            let acquired = match attempt {
                Attempt::Try => lock.acquire_now().or_none().await,
                Attempt::Timeout(limit) => lock.acquire_within(limit).or_none().await,
                Attempt::Cancel(_) | Attempt::Wait => lock.acquire().await.map(Some),
            };
            match acquired {
                Err(error) if *error.kind() == ErrorKind::LostGuard && self.keeps_lost_guard(lock_path) => Ok(None),
                acquired => acquired,
            }
        };
        let call = inspect_polls(call, || polls += 1);
        // Calls that begin without a connection have no order among each other.
        let is_ordered = !matches!(attempt, Attempt::Try) && self.client.state().is_connected();
        let line = self.client.session().filter(|_| is_ordered).map(|session| Line { session, lock_path, layout });
        let is_behind = self.shared.waiting.all().iter().any(|other| Some(other.value) == line);
        let waiting = line.map(|line| self.shared.waiting.add(self, line));
        let Some(guard) = self.await_attempt(&[lock_path], attempt, stays_in_session, call).await else {
            return;
        };
        if let Some(waiting) = waiting.filter(|waiting| waiting.session == guard.session()) {
            let first = self.shared.waiting.all().into_iter().find(|other| other.value == waiting.value);
            self.ensure(first.is_some_and(|first| Rc::ptr_eq(&first, &waiting)), "order", || {
                format!("{} got the lock before an earlier call of its client", guard.path())
            });
            self.count_if(is_behind, "acquired behind its own client");
        }
        let guard = self.shared.guards.add(self, guard);
        self.count("acquired");
        self.count_if(matches!(attempt, Attempt::Try), counter::TRY_SUCCEEDED);
        self.count_if(matches!(attempt, Attempt::Wait) && polls > MAX_POLLS_WITHOUT_WAITING, "acquired after waiting");
        if lock_path != FIXED_PREFIX_LOCK {
            let blocker = self.oracle(|oracle| sibling_always_ahead_of(oracle, guard.path()));
            self.ensure(blocker.is_none(), "first", || {
                format!("{} got the lock, although {blocker:?} was ahead of it", guard.path())
            });
            if self.once_in(3) {
                return self.hand_over_quickly(guard, lock_path).await;
            }
        }
        self.hold(guard, lock_path, GUARDED[index]).await;
    }

    /// Returns whether a task of this process still has a lost guard of the lock, as it may while
    /// servers throttle its call.
    fn keeps_lost_guard(&self, lock_path: &str) -> bool {
        self.shared.guards.all().iter().any(|guard| {
            guard.task.process_number() == self.process_number()
                && path::parent(guard.path()) == Some(lock_path)
                && matches!(guard.status(), LockStatus::Lost(_))
        })
    }

    fn lock_with_layout(&self, lock_path: &str, layout: LockLayout) -> Lock {
        let mut lock = Lock::new(&self.client, lock_path).expect("the path is valid").layout(layout);
        if lock_path == FIXED_PREFIX_LOCK {
            lock = lock.node_prefix("worker_").expect("the prefix is valid");
        }
        if self.process_number().is_multiple_of(2) {
            lock = lock.fast_handover();
        }
        lock
    }

    /// Releases the lock after one `sync`, and sometimes deletes the next waiter's node first.
    ///
    /// This tests `fast_handover`, with which a waiter checks that its own node exists as soon as
    /// it is second in the queue. If the holder releases soon after, the waiter does not check
    /// again. It must then learn from its watch that its node was deleted.
    async fn hand_over_quickly(&self, guard: Rc<Entry<LockGuard>>, lock_path: &str) {
        // Holds the lock for one round trip, in which the next waiter can check its node.
        _ = self.client.sync(lock_path).await;
        // The next waiter has the oldest node apart from the holder's.
        let next = self.oracle(|oracle| {
            let waiters = oracle.children(lock_path).filter(|node| *node != guard.path());
            waiters.min_by_key(|node| oracle.node(node).map(|node| node.czxid)).map(str::to_owned)
        });
        if let Some(next) = next
            && !self.have_faults_ended()
            && self.once_in(2)
        {
            self.delete_as_operator(&next, "deleted the next waiter").await;
        }
        self.call_and_count(&[lock_path], "released", guard.into_value().release()).await;
    }

    /// Writes under the lock, and then releases it. Sometimes it plays an operator instead of
    /// writing, and revokes the lock or deletes its node.
    async fn hold(&self, guard: Rc<Entry<LockGuard>>, lock_path: &str, guarded: &str) {
        let path = guard.path();
        let token = guard.fencing_token();
        self.note(|| format!("holds {path} with token {token}"));
        self.check_token_is_czxid(&guard);
        let mut last_status = LockStatus::Held;
        for _ in 0..self.random_between(1, 4) {
            // Once faults have ended, holders release at once so that all waiters finish.
            if self.have_faults_ended() {
                break;
            }
            match self.random_below(12) {
                // An operator deletes the holder's node, which must make this guard's transactions
                // fail. Under `FIXED_PREFIX_LOCK`, the next holder's node might get the same name
                // and let them succeed again, so skip that lock.
                0 if lock_path != FIXED_PREFIX_LOCK => _ = self.client.delete(path).await,
                1 => self.revoke_own_lock(&guard).await,
                _ => self.count_guarded_write(guard.transaction().set_data(guarded, token.to_string(), None).await),
            }
            // `Err` means that the wait has ended without a change of status.
            let Ok(status) = self.timeout_up_to_ms(4_000, guard.changed(last_status)).await else { continue };
            match status {
                LockStatus::Held => self.count(counter::HELD_AGAIN_AFTER_DOUBT),
                LockStatus::InDoubt { .. } => self.count("in doubt"),
                LockStatus::Lost(loss) => {
                    self.count_loss(loss);
                    break;
                }
            }
            last_status = status;
        }
        if self.once_in(2) {
            self.call_and_count(&[lock_path], "released", guard.into_value().release()).await;
        } else {
            drop(guard);
            self.count("dropped");
        }
    }

    fn check_token_is_czxid(&self, guard: &LockGuard) {
        let path = guard.path();
        let token = guard.fencing_token();
        // The node may already be deleted.
        if let Some(created) = self.committed_czxid(path) {
            let is_czxid = u64::try_from(created.0) == Ok(token.0);
            self.ensure(is_czxid, "token", || format!("{path} has token {token}, expected its czxid {created}"));
        }
    }

    /// Revokes the lock, and waits for its guard to notice. Stops waiting if the lock is lost.
    async fn revoke_own_lock(&self, guard: &LockGuard) {
        if revoke(&self.client, guard.path()).await.is_ok() {
            let revoked = self.timeout(Duration::from_secs(3), cancel_on(guard.revoked(), guard.lost()));
            self.count_if(matches!(revoked.await, Ok(Some(_))), "revoked");
        }
    }
}

/// Returns an older sibling that existed for the whole life of the node `own`. If there is one,
/// `own` was never first in the queue, and must not have got the lock.
///
/// There is one exception. If an ACL has made a server withhold a watch event for `own`, the waiter
/// may miss the deletion of its node, and take the lock out of turn. The client is not at fault
/// then, so this returns `None`.
fn sibling_always_ahead_of(oracle: &Oracle, own: &str) -> Option<String> {
    let changes = oracle.changes_since(Zxid(0));
    let last_change = |kind| changes.iter().rfind(|change| &*change.path == own && change.kind == kind);
    let created = last_change(WatchedEventKind::NodeCreated)?.zxid;
    // Ignore the deletion of an earlier node with this name. Sequence numbers restart when the
    // lock's parent node is recreated, so a resent create can produce the same name again.
    let deletion = last_change(WatchedEventKind::NodeDeleted).filter(|deletion| deletion.zxid > created);
    let end = deletion.map_or(oracle.last(), |deletion| deletion.zxid);
    // A sibling that was created before `own`, and still exists at `end`, existed throughout.
    let is_always_ahead = |path: &str| oracle.node_at(path, end).is_some_and(|node| node.czxid < created);
    let earlier = changes.iter().take_while(|change| change.zxid < created);
    let mut siblings = earlier.filter(|change| path::parent(&change.path) == path::parent(own));
    let blocker = siblings.find(|sibling| is_always_ahead(&sibling.path))?;
    let has_missed_event = oracle.withheld_since(created).any(|withheld| withheld == own);
    if oracle.allow_if(has_missed_event, Exception::WithheldFromWaiter) {
        return None;
    }
    Some(blocker.path.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_blocks_if_it_is_older_than_the_holder_and_outlasts_it() {
        // Each row has a history and the expected blocker of the latest `/own`.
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
