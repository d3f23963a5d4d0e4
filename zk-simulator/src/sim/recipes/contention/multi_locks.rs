//! Several locks at once: clients acquire some of a few locks together, in any order, while others
//! acquire a single one.
//!
//! Holders write all their fencing tokens in one transaction to the nodes that the locks guard. The
//! tokens in those nodes never go back.

use zk_proto::recipes::{Lock, LockGuard, LockStatus, MultiLock, MultiLockGuard};

use super::{check_all_free, contend};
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
        contend(&worker, 3, &GUARDED, Worker::<Self>::lock_once);
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        check_all_free(&LOCKS, oracle)
    }
}

impl Worker<MultiLocks> {
    /// Acquires some locks in a random way, or a single one, and holds them.
    async fn lock_once(&self) {
        if self.once_in(4) {
            let path = self.choose(&LOCKS);
            let lock = Lock::new(&self.client, path).expect("the path is fine");
            let _call = self.begin(format!("to acquire {path}"));
            if let Some(_held) = self.call(&[path], lock.acquire()).await {
                self.count("got one alone");
                self.pause(1_000).await;
            }
            return;
        }
        let paths: Vec<&str> = (0..self.between(1, 5)).map(|_| self.choose(&LOCKS)).collect();
        let locks = MultiLock::new(&self.client, &paths).expect("the paths are fine");
        let stays = self.once_in(5);
        let locks = if stays { locks.stay_in_session() } else { locks };
        let attempt = self.draw_attempt(8, 20);
        if matches!(attempt, Attempt::Wait(3 | 4)) {
            // Meanwhile an operator deletes a node of one of the locks.
            self.spawn(self.task.clone().delete_a_node(1_000, |task| vec![task.choose(&LOCKS)]));
        }
        let call = async {
            match attempt {
                Attempt::Try => locks.try_acquire().await,
                Attempt::Timeout(limit) => locks.acquire_timeout(limit).await,
                Attempt::Cancel(_) | Attempt::Wait(_) => locks.acquire().await.map(Some),
            }
        };
        if let Some(all) = self.acquire(&paths, attempt, stays, call).await {
            self.hold(&paths, all).await;
        }
    }

    /// Uses what is held, while operators interfere.
    async fn hold(&self, paths: &[&str], all: MultiLockGuard) {
        self.note(|| format!("holds {:?}", all.iter().map(|(_, held)| held.path()).collect::<Vec<_>>()));
        self.count("got several");
        let is_held = |held: &LockGuard| {
            held.session() == all.session()
                && !matches!(held.status(), LockStatus::Lost(_))
                && held.path().starts_with("/locks/")
        };
        self.require(all.iter().all(|(_, held)| is_held(held)), || format!("not all are held: {all:?}"));
        for _ in 0..self.between(1, 3) {
            // While the world settles, holders release at once so that waiters get their turn.
            if self.is_settling() {
                break;
            }
            let mut writes = all.transaction();
            for (path, held) in all.iter() {
                let index = LOCKS.iter().position(|lock| *lock == path).expect("it is one of the locks");
                writes = writes.set_data(GUARDED[index], held.fencing_token().to_string(), None);
            }
            self.count_guarded_write(writes.await);
            if self.within(2_000, all.lost()).await.is_ok() {
                self.count("lost one of them");
                break;
            }
        }
        self.release(paths, all, self.once_in(2), MultiLockGuard::release).await;
    }
}
