//! Readers-writer locks: clients read and write under a lock, downgrade from writing to reading,
//! cancel at any point, and lose their locks.
//!
//! Each holder is noted in [`Beliefs`], and the oracle knows which nodes exist. So the check sees
//! at any moment whether a writer is alone. Writers also write their fencing tokens to a node that
//! the lock guards, even after a downgrade. The tokens in that node never go back.

use zk_proto::{
    client::Error,
    code::ErrorCode,
    recipes::{LockGuard, LockStatus, RwLock, RwLockLayout, WriteGuard},
};

use super::{check_all_free, contend};
use crate::sim::futures::for_some_polls;
use crate::sim::recipes::script::{Beliefs, Script, Worker};
use crate::sim::recipes::task::Attempt;
use crate::sim::{Oracle, Violation, report::ensure};

const LOCKS: [&str; 2] = ["/rw/a", "/rw/b"];

/// The node that each lock guards.
const GUARDED: [&str; LOCKS.len()] = ["/guarded-a", "/guarded-b"];

const LAYOUTS: [RwLockLayout; 2] = [RwLockLayout::Curator, RwLockLayout::Kazoo];

workload! {
    /// Readers-writer locks that clients contend for.
    pub struct RwLocks;
    name: "rw-locks",
    script: Holders::default(),
    counters: [
        "reads",
        "writes",
        "several read at once",
        "tried in vain",
        "not had in time",
        "given up",
        "stayed in its session",
        "went on as reader",
        "could not go on as reader",
        "gave up going on as reader",
        "released",
        "dropped",
        "lost: Presumed",
        "lost: SessionOver",
        "lost: Removed",
        "guarded write",
        "guarded write refused",
    ],
}

/// A lock that a client holds.
#[derive(Clone, Copy)]
struct Hold {
    lock: usize,
    is_writer: bool,
}

#[derive(Default)]
struct Holders(Beliefs<Hold>);

impl Holders {
    /// Returns how many clients hold a lock, and how many of them are writers.
    fn of(&self, lock: usize, oracle: &Oracle) -> (usize, usize) {
        let holds = self.0.justified(oracle);
        let of_lock = || holds.iter().filter(|hold| hold.lock == lock);
        (of_lock().count(), of_lock().filter(|hold| hold.is_writer).count())
    }
}

impl Script for Holders {
    const CHECK: &'static str = "rw lock";

    fn start(worker: Worker<Self>) {
        contend(&worker, 4, &GUARDED, Worker::<Self>::lock_once);
    }

    fn check(&self, oracle: &Oracle) -> Result<(), Violation> {
        LOCKS.iter().enumerate().try_for_each(|(lock, path)| {
            let (all, writers) = self.of(lock, oracle);
            ensure(writers == 0 || all == 1, "exclusion", || format!("{all} hold {path}, {writers} of them to write"))
        })
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        check_all_free(&LOCKS, oracle)
    }
}

/// A lock that was acquired for reading or for writing.
enum Holding {
    Read(LockGuard),
    Write(WriteGuard),
}

impl Holding {
    fn held(&self) -> &LockGuard {
        match self {
            Self::Read(held) => held,
            Self::Write(held) => held,
        }
    }

    async fn release(self) -> Result<(), Error> {
        match self {
            Self::Read(held) => held.release().await,
            Self::Write(held) => held.release().await,
        }
    }
}

impl Worker<Holders> {
    /// Acquires a random lock in a random way, and holds it.
    async fn lock_once(&self) {
        let index = self.below(LOCKS.len());
        let lock = RwLock::new(&self.client, LOCKS[index]).expect("the path is fine").layout(self.choose(&LAYOUTS));
        let stays = self.once_in(5);
        let lock = if stays { lock.stay_in_session() } else { lock };
        let is_writer = self.once_in(3);
        let attempt = self.draw_attempt(8, 12);
        let call = async move {
            Ok::<_, Error>(match (attempt, is_writer) {
                (Attempt::Try, false) => lock.try_read().await?.map(Holding::Read),
                (Attempt::Try, true) => lock.try_write().await?.map(Holding::Write),
                (Attempt::Timeout(limit), false) => lock.read_timeout(limit).await?.map(Holding::Read),
                (Attempt::Timeout(limit), true) => lock.write_timeout(limit).await?.map(Holding::Write),
                (_, false) => Some(Holding::Read(lock.read().await?)),
                (_, true) => Some(Holding::Write(lock.write().await?)),
            })
        };
        if let Some(holding) = self.acquire(&[LOCKS[index]], attempt, stays, call).await {
            self.hold(index, holding).await;
        }
    }

    /// Uses what is held, while operators interfere.
    async fn hold(&self, lock: usize, mut holding: Holding) {
        let beliefs = &self.shared.0;
        let was_writer = matches!(holding, Holding::Write(_));
        self.note(|| format!("holds {} with token {}", holding.held().path(), holding.held().fencing_token()));
        let mut belief = beliefs.hold(holding.held().path(), Hold { lock, is_writer: was_writer });
        self.count(if was_writer { "writes" } else { "reads" });
        self.count_if(self.oracle(|oracle| self.shared.of(lock, oracle)).0 > 1, "several read at once");
        for _ in 0..self.between(1, 4) {
            // While the world settles, holders release at once so that waiters get their turn.
            if self.is_settling() {
                break;
            }
            match self.below(10) {
                // An operator deletes the holder's node.
                0 => _ = self.client.delete(holding.held().path()).await,
                1..=3 => {
                    if let Holding::Write(write) = holding {
                        // Whether the downgrade succeeds or not, the lock is no longer held for
                        // writing.
                        drop(belief);
                        let Some(read) = self.downgrade(write).await else { return };
                        belief = beliefs.hold(read.path(), Hold { lock, is_writer: false });
                        holding = Holding::Read(read);
                    }
                }
                _ if was_writer => {
                    let token = holding.held().fencing_token().to_string();
                    self.count_guarded_write(holding.held().transaction().set_data(GUARDED[lock], token, None).await);
                }
                _ => {}
            }
            if let Ok(loss) = self.within(3_000, holding.held().lost()).await {
                self.count_loss(loss);
            }
            if matches!(holding.held().status(), LockStatus::Lost(_)) {
                break;
            }
        }
        drop(belief);
        self.release(&[LOCKS[lock]], holding, self.once_in(2), Holding::release).await;
    }

    /// Downgrades to a reader, or cancels that at a random point.
    async fn downgrade(&self, write: WriteGuard) -> Option<LockGuard> {
        let token = write.fencing_token();
        let writer = write.path().to_owned();
        if self.once_in(8) {
            // An operator deletes the writer's node first.
            _ = self.client.delete(&writer).await;
        }
        let scope = self.scope(&[&writer]);
        match for_some_polls(write.downgrade(), self.rarely_few_polls(4, 4)).await {
            None => self.count("gave up going on as reader"),
            Some(Ok(read)) => {
                self.count("went on as reader");
                self.note(|| format!("goes on as {}", read.path()));
                let swapped = self.oracle(|oracle| {
                    let created = oracle.node(read.path()).map(|node| node.czxid);
                    // The node may be gone by now, with its session.
                    created.and_then(|created| oracle.deed(created)).is_none_or(|deed| deed.paths.contains(&*writer))
                });
                let is_right = swapped && token == read.fencing_token();
                self.ensure(is_right, "downgrade", || {
                    format!("{} takes the place of {writer} with token {}", read.path(), read.fencing_token())
                });
                return Some(read);
            }
            Some(Err(Error::SessionChanged)) => self.count("could not go on as reader"),
            Some(Err(error)) if error.code() == Some(ErrorCode::NoNode) => self.count("could not go on as reader"),
            Some(Err(error)) => self.check_error(&scope, &error),
        }
        None
    }
}
