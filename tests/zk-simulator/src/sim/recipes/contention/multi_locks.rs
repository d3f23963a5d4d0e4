//! The [`MultiLock`] workload: clients acquire some of a few locks together, in any order, while
//! others acquire a single one.
//!
//! Holders write all their fencing tokens in one transaction to the nodes that the locks guard. The
//! tokens in those nodes must never decrease.

use zk_proto::recipes::{Lock, LockGuard, LockStatus, MultiLock, MultiLockGuard};

use super::{AcquirePlan, Parent, WaitWeights, check_all_free, spawn_contenders};
use crate::sim::recipes::counter;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::{Attempt, Pause};
use crate::sim::{Oracle, Violation};

const LOCKS: [&str; 4] = ["/locks/a", "/locks/b", "/locks/c", "/locks/d"];

/// The node that each lock guards.
const GUARDED: [&str; LOCKS.len()] = ["/guarded-a", "/guarded-b", "/guarded-c", "/guarded-d"];

const MAX_TASKS_PER_PROCESS: usize = 3;
const WAIT_WEIGHTS: WaitWeights = WaitWeights { undisturbed: 3, with_deletion: 2 };
const MAX_POLLS_BEFORE_CANCEL: usize = 20;

workload! {
    /// Locks of which clients acquire several at once.
    pub struct MultiLocks;
    name: "multi-locks",
    script: MultiLocks,
    must_cover: [
        "got several",
        "got one alone",
        counter::TRY_GOT_NOTHING,
        counter::TIMED_OUT,
        counter::ACQUIRE_CANCELLED,
        counter::ACQUIRE_ENDED_WITH_SESSION,
        "released",
        "dropped",
        "lost one of them",
        "guarded write",
        "guarded write refused",
    ],
}

impl Script for MultiLocks {
    const CHECK: &'static str = "multi-lock";
    const HAS_DEPOSED_LEADERS: bool = true;

    fn start(worker: Worker<Self>) {
        spawn_contenders(&worker, MAX_TASKS_PER_PROCESS, &GUARDED, Worker::<Self>::lock_once);
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        check_all_free(&LOCKS, oracle)
    }
}

impl Worker<MultiLocks> {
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
        let _hang_guard = self.detect_hang(format!("to acquire {path}"));
        if let Some(_guard) = self.call_or_check_error(&[path], lock.acquire()).await {
            self.count("got one alone");
            _ = self.sleep_up_to_ms(1_000).await;
        }
    }

    async fn lock_several(&self) {
        // The paths are unsorted and may repeat. `MultiLock` must not deadlock on either.
        let paths: Vec<&str> = (0..self.random_between(1, 5)).map(|_| self.choose(&LOCKS)).collect();
        let locks = MultiLock::new(&self.client, &paths).expect("the paths are valid");
        let stays_in_session = self.once_in(5);
        let locks = if stays_in_session { locks.stay_in_session() } else { locks };
        let AcquirePlan { attempt, with_deletion } = self.draw_plan(WAIT_WEIGHTS, MAX_POLLS_BEFORE_CANCEL);
        if with_deletion {
            self.spawn_lock_node_deletion();
        }
        let call = async {
            match attempt {
                Attempt::Try => locks.acquire_now().or_none().await,
                Attempt::Timeout(limit) => locks.acquire_within(limit).or_none().await,
                Attempt::Cancel(_) | Attempt::Wait => locks.acquire().await.map(Some),
            }
        };
        if let Some(guards) = self.await_attempt(&paths, attempt, stays_in_session, call).await {
            self.hold(&paths, guards).await;
        }
    }

    /// Within a second, deletes a holder's or waiter's node of a random lock, as an operator might.
    fn spawn_lock_node_deletion(&self) {
        self.spawn(self.task.clone().delete_first_child_after(Pause { max_ms: 1_000 }, Parent::Random(&LOCKS)));
    }

    fn check_held_in_one_session(&self, guards: &MultiLockGuard) {
        let is_lock_node = |path: &str| path.starts_with("/locks/");
        let is_held = |guard: &LockGuard| {
            guard.session() == guards.session()
                && !matches!(guard.status(), LockStatus::Lost(_))
                && is_lock_node(guard.path())
        };
        self.require(guards.iter().all(|(_, guard)| is_held(guard)), || {
            format!("expected all locks to be held in one session: {guards:?}")
        });
    }

    /// Writes the guards' fencing tokens a few times, and then drops or releases the guards.
    async fn hold(&self, paths: &[&str], guards: MultiLockGuard) {
        self.note(|| format!("holds {:?}", guards.iter().map(|(_, guard)| guard.path()).collect::<Vec<_>>()));
        self.count("got several");
        self.check_held_in_one_session(&guards);
        for _ in 0..self.random_between(1, 3) {
            // Once faults have ended, holders release at once so that all waiters finish.
            if self.have_faults_ended() {
                break;
            }
            let mut writes = guards.transaction();
            for (path, guard) in guards.iter() {
                let index = LOCKS.iter().position(|lock| *lock == path).expect("it is one of the locks");
                writes = writes.set_data(GUARDED[index], guard.fencing_token().to_string(), None);
            }
            self.count_guarded_write(writes.await);
            let is_lost = self.timeout_up_to_ms(2_000, guards.lost()).await.is_ok();
            if is_lost {
                self.count("lost one of them");
                break;
            }
        }
        self.drop_or_release(paths, guards, MultiLockGuard::release).await;
    }
}
