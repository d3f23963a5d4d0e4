//! The [`RwLock`] workload: clients read and write under a lock, downgrade from writing to reading,
//! cancel at any point, and lose their locks.
//!
//! Among the clients that believe they hold a lock and whose nodes still exist, a writer must be
//! the only holder. Writers also write their fencing tokens to a node that the lock guards, even
//! after a downgrade. The tokens in that node must never decrease.

use zk_proto::{
    client::{Error, ErrorKind},
    code::ErrorCode,
    recipes::{LockGuard, LockStatus, RwLock, RwLockLayout, WriteGuard},
};

use super::{check_all_free, spawn_contenders};
use crate::sim::futures::cancel_after_polls;
use crate::sim::recipes::counter;
use crate::sim::recipes::registry::AssumedHolds;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::{Attempt, CancelOdds};
use crate::sim::{Oracle, Violation, report::ensure};

const LOCKS: [&str; 2] = ["/rw/a", "/rw/b"];

/// The node that each lock guards.
const GUARDED: [&str; LOCKS.len()] = ["/guarded-a", "/guarded-b"];

const LAYOUTS: [RwLockLayout; 2] = [RwLockLayout::Curator, RwLockLayout::Kazoo];

const MAX_TASKS: usize = 4;

const MAX_POLLS_BEFORE_CANCEL: usize = 12;

workload! {
    /// Readers-writer locks that clients contend for.
    pub struct RwLocks;
    name: "rw-locks",
    script: Holders::default(),
    must_cover: [
        "reads",
        "writes",
        "several read at once",
        counter::TRY_GOT_NOTHING,
        counter::TIMED_OUT,
        counter::ACQUIRE_CANCELLED,
        counter::ACQUIRE_ENDED_WITH_SESSION,
        counter::DOWNGRADED,
        counter::DOWNGRADE_FAILED,
        counter::DOWNGRADE_CANCELLED,
        // How holds ended, and what became of the holders' writes.
        "released",
        "dropped",
        "lost: Presumed",
        "lost: SessionOver",
        "lost: Removed",
        "guarded write",
        "guarded write refused",
    ],
}

#[derive(Clone, Copy)]
struct Hold {
    /// An index into `LOCKS`.
    index: usize,
    is_writer: bool,
}

#[derive(Default)]
struct Holders {
    assumed_holds: AssumedHolds<Hold>,
}

struct HolderCount {
    all: usize,
    writers: usize,
}

impl Holders {
    /// Counts the holders of one lock whose nodes still exist. A client learns of its node's
    /// deletion only later, and the next holder may rightly have the lock by then.
    fn count_holders(&self, index: usize, oracle: &Oracle) -> HolderCount {
        let holds = self.assumed_holds.with_existing_node(oracle);
        let of_lock = || holds.iter().filter(|hold| hold.index == index);
        HolderCount { all: of_lock().count(), writers: of_lock().filter(|hold| hold.is_writer).count() }
    }
}

impl Script for Holders {
    const CHECK: &'static str = "rw lock";
    const HAS_DEPOSED_LEADERS: bool = true;

    fn start(worker: Worker<Self>) {
        spawn_contenders(&worker, MAX_TASKS, &GUARDED, Worker::<Self>::lock_once);
    }

    fn check(&self, oracle: &Oracle) -> Result<(), Violation> {
        LOCKS.iter().enumerate().try_for_each(|(index, path)| {
            let HolderCount { all, writers } = self.count_holders(index, oracle);
            ensure(writers == 0 || all == 1, "exclusion", || {
                format!("{path} has {all} holders, including {writers} writers")
            })
        })
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        check_all_free(&LOCKS, oracle)
    }
}

enum AnyGuard {
    Read(LockGuard),
    Write(WriteGuard),
}

impl AnyGuard {
    fn guard(&self) -> &LockGuard {
        match self {
            Self::Read(guard) => guard,
            Self::Write(guard) => guard,
        }
    }

    async fn release(self) -> Result<(), Error> {
        match self {
            Self::Read(guard) => guard.release().await,
            Self::Write(guard) => guard.release().await,
        }
    }
}

impl Worker<Holders> {
    /// Acquires a random lock in a random way, and holds it.
    async fn lock_once(&self) {
        let index = self.random_below(LOCKS.len());
        // Layouts are mixed on one lock, because the client recognizes the node names of both.
        let lock = RwLock::new(&self.client, LOCKS[index]).expect("the path is valid").layout(self.choose(&LAYOUTS));
        let stays_in_session = self.once_in(5);
        let lock = if stays_in_session { lock.stay_in_session() } else { lock };
        let is_writer = self.once_in(3);
        let attempt = self.draw_attempt(MAX_POLLS_BEFORE_CANCEL);
        let call = async move {
            if is_writer { acquire_write(&lock, attempt).await } else { acquire_read(&lock, attempt).await }
        };
        if let Some(acquired) = self.await_attempt(&[LOCKS[index]], attempt, stays_in_session, call).await {
            self.use_and_release(index, acquired).await;
        }
    }

    /// Takes a few random actions under the lock, each followed by a wait, and then releases it.
    async fn use_and_release(&self, index: usize, mut acquired: AnyGuard) {
        let assumed_holds = &self.shared.assumed_holds;
        let began_as_writer = matches!(acquired, AnyGuard::Write(_));
        self.note(|| format!("holds {} with token {}", acquired.guard().path(), acquired.guard().fencing_token()));
        // The checks count this client as a holder until `registration` is dropped.
        let mut registration =
            assumed_holds.insert(acquired.guard().path(), Hold { index, is_writer: began_as_writer });
        self.count(if began_as_writer { "writes" } else { "reads" });
        let holders = self.oracle(|oracle| self.shared.count_holders(index, oracle));
        self.count_if(holders.all > 1, "several read at once");
        for _ in 0..self.random_between(1, 4) {
            // Once faults have ended, holders release at once so that all waiters finish.
            if self.have_faults_ended() {
                break;
            }
            match self.random_below(10) {
                // An operator deletes the holder's node.
                0 => _ = self.client.delete(acquired.guard().path()).await,
                1..=3 => {
                    if let AnyGuard::Write(write) = acquired {
                        // Even a failed downgrade gives up the write lock.
                        drop(registration);
                        let Some(read) = self.downgrade(write).await else { return };
                        registration = assumed_holds.insert(read.path(), Hold { index, is_writer: false });
                        acquired = AnyGuard::Read(read);
                    }
                }
                // This is safe even after a downgrade: the read guard has the same token, and still
                // excludes other writers.
                _ if began_as_writer => self.write_fencing_token(acquired.guard(), GUARDED[index]).await,
                _ => {}
            }
            if let Ok(loss) = self.timeout_up_to_ms(3_000, acquired.guard().lost()).await {
                self.count_loss(loss);
            }
            if matches!(acquired.guard().status(), LockStatus::Lost(_)) {
                break;
            }
        }
        drop(registration);
        self.drop_or_release(&[LOCKS[index]], acquired, AnyGuard::release).await;
    }

    /// Writes in a transaction that fails if the lock's node is gone.
    async fn write_fencing_token(&self, guard: &LockGuard, guarded: &str) {
        let token = guard.fencing_token().to_string();
        self.count_guarded_write(guard.transaction().set_data(guarded, token, None).await);
    }

    /// Downgrades to a reader, or cancels that at a random point. Returns `None` if the call was
    /// cancelled or has failed.
    async fn downgrade(&self, write: WriteGuard) -> Option<LockGuard> {
        let token = write.fencing_token();
        let writer_path = write.path().to_owned();
        if self.once_in(8) {
            // An operator deletes the writer's node first.
            _ = self.client.delete(&writer_path).await;
        }
        let scope = self.call_scope(&[&writer_path]);
        let max_polls = self.draw_poll_limit(CancelOdds { once_in: 4, max_polls: 4 });
        match cancel_after_polls(write.downgrade(), max_polls).await {
            None => self.count(counter::DOWNGRADE_CANCELLED),
            Some(Ok(read)) => {
                self.count(counter::DOWNGRADED);
                self.note(|| format!("goes on as {}", read.path()));
                let has_same_token = token == read.fencing_token();
                self.check_downgrade(&writer_path, has_same_token, &read);
                return Some(read);
            }
            // The writer's node is gone: its session has expired, or an operator has deleted it.
            Some(Err(error)) if *error.kind() == ErrorKind::SessionChanged => self.count(counter::DOWNGRADE_FAILED),
            Some(Err(error)) if error.code() == Some(ErrorCode::NoNode) => self.count(counter::DOWNGRADE_FAILED),
            Some(Err(error)) if self.is_due_to_cut_off(&error) => self.count(counter::DOWNGRADE_FAILED),
            Some(Err(error)) => self.check_error(&scope, &error),
        }
        None
    }

    /// Checks that one transaction replaced the writer's node with the reader's, and that the
    /// reader has kept the fencing token.
    fn check_downgrade(&self, writer_path: &str, has_same_token: bool, read: &LockGuard) {
        let is_atomic = self.oracle(|oracle| {
            // The node may be gone by now, with its session.
            let Some(node) = oracle.node(read.path()) else { return true };
            let Some(transaction) = oracle.transaction(node.czxid) else { return true };
            transaction.paths.contains(writer_path)
        });
        self.ensure(is_atomic && has_same_token, "downgrade", || {
            format!(
                "{} (token {}) must replace {writer_path} atomically, and keep its token",
                read.path(),
                read.fencing_token()
            )
        });
    }
}

async fn acquire_read(lock: &RwLock, attempt: Attempt) -> Result<Option<AnyGuard>, Error> {
    let guard = match attempt {
        Attempt::Try => lock.read_now().or_none().await?,
        Attempt::Timeout(limit) => lock.read_within(limit).or_none().await?,
        Attempt::Cancel(_) | Attempt::Wait => Some(lock.read().await?),
    };
    Ok(guard.map(AnyGuard::Read))
}

async fn acquire_write(lock: &RwLock, attempt: Attempt) -> Result<Option<AnyGuard>, Error> {
    let guard = match attempt {
        Attempt::Try => lock.write_now().or_none().await?,
        Attempt::Timeout(limit) => lock.write_within(limit).or_none().await?,
        Attempt::Cancel(_) | Attempt::Wait => Some(lock.write().await?),
    };
    Ok(guard.map(AnyGuard::Write))
}
