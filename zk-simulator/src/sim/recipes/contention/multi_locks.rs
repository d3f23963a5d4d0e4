//! The [`MultiLock`] workload: clients acquire some of a few locks together, in any order, while
//! others acquire a single one.
//!
//! Holders write all their fencing tokens in one transaction to the nodes that the locks guard. The
//! tokens in those nodes must never decrease.
//!
//! [`script`](crate::sim::recipes::script) explains the structure and the terms of a workload.

use zk_proto::recipes::{Lock, LockGuard, LockStatus, MultiLock, MultiLockGuard};

use super::{check_all_free, spawn_contenders};
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::Attempt;
use crate::sim::{Oracle, Violation};

const LOCKS: [&str; 4] = ["/locks/a", "/locks/b", "/locks/c", "/locks/d"];

/// The node that each lock guards.
const GUARDED: [&str; LOCKS.len()] = ["/guarded-a", "/guarded-b", "/guarded-c", "/guarded-d"];

workload! {
    /// Locks of which clients acquire several at once.
    pub struct MultiLocks;
    name: "multi-locks",
    script: MultiLocks,
    counters: [
        "got several",
        "got one alone",
        "tried in vain",
        "not had in time",
        "given up",
        "stayed in its session",
        "released",
        "dropped",
        "lost one of them",
        "guarded write",
        "guarded write refused",
    ],
}

impl Script for MultiLocks {
    const CHECK: &'static str = "multi-lock";

    fn start(worker: Worker<Self>) {
        // Up to three tasks each create the guarded nodes, and then repeat `lock_once`.
        spawn_contenders(&worker, 3, &GUARDED, Worker::<Self>::lock_once);
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        check_all_free(&LOCKS, oracle)
    }
}

impl Worker<MultiLocks> {
    /// Acquires some locks in a random way, or a single one, and holds them.
    async fn lock_once(&self) {
        if self.once_in(4) {
            self.lock_single().await;
        } else {
            self.lock_several().await;
        }
    }

    async fn lock_single(&self) {
        let path = self.choose(&LOCKS);
        let lock = Lock::new(&self.client, path).expect("the path is valid");
        let _call = self.track_call(format!("to acquire {path}"));
        if let Some(_guard) = self.call(&[path], lock.acquire()).await {
            self.count("got one alone");
            self.sleep_up_to(1_000).await;
        }
    }

    async fn lock_several(&self) {
        let paths: Vec<&str> = (0..self.between(1, 5)).map(|_| self.choose(&LOCKS)).collect();
        let locks = MultiLock::new(&self.client, &paths).expect("the paths are valid");
        let stays_in_session = self.once_in(5);
        let locks = if stays_in_session { locks.stay_in_session() } else { locks };
        // Draws a number below 8: 0 is `Try`, 1 is `Timeout`, 2 is `Cancel` (within 20 polls), and
        // any other is `Wait(number)`.
        let attempt = self.draw_attempt(8, 20);
        if matches!(attempt, Attempt::Wait(3 | 4)) {
            // Within 1,000 ms, another task deletes a node of a random lock, as an operator might.
            self.spawn(self.task.clone().delete_a_node(1_000, |task| vec![task.choose(&LOCKS)]));
        }
        let call = async {
            match attempt {
                Attempt::Try => locks.try_acquire().await,
                Attempt::Timeout(limit) => locks.acquire_timeout(limit).await,
                Attempt::Cancel(_) | Attempt::Wait(_) => locks.acquire().await.map(Some),
            }
        };
        if let Some(guards) = self.acquire(&paths, attempt, stays_in_session, call).await {
            self.hold(&paths, guards).await;
        }
    }

    /// Writes under the locks a few times, and then releases them.
    async fn hold(&self, paths: &[&str], guards: MultiLockGuard) {
        self.note(|| format!("holds {:?}", guards.iter().map(|(_, guard)| guard.path()).collect::<Vec<_>>()));
        self.count("got several");
        let is_held = |guard: &LockGuard| {
            guard.session() == guards.session()
                && !matches!(guard.status(), LockStatus::Lost(_))
                && guard.path().starts_with("/locks/")
        };
        self.require(guards.iter().all(|(_, guard)| is_held(guard)), || format!("not all are held: {guards:?}"));
        for _ in 0..self.between(1, 3) {
            // Once faults have ended, holders release at once so that all waiters finish.
            if self.is_settling() {
                break;
            }
            let mut writes = guards.transaction();
            for (path, guard) in guards.iter() {
                let index = LOCKS.iter().position(|lock| *lock == path).expect("it is one of the locks");
                writes = writes.set_data(GUARDED[index], guard.fencing_token().to_string(), None);
            }
            self.count_guarded_write(writes.await);
            if self.with_random_timeout(2_000, guards.lost()).await.is_ok() {
                self.count("lost one of them");
                break;
            }
        }
        let by_drop = self.once_in(2);
        self.release(paths, guards, by_drop, MultiLockGuard::release).await;
    }
}
