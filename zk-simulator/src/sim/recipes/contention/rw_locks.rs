//! Readers-writer locks: clients read and write under a lock, downgrade from writing to reading,
//! cancel at any point, and lose their locks.
//!
//! Each holder is noted in [`Beliefs`], and the oracle knows which nodes exist. So the check sees
//! at any moment whether a writer is alone. Writers also write their fencing tokens to a node that
//! the lock guards, even after a downgrade. The tokens in that node never go back.

use std::time::Duration;

use zk_proto::{
    client::{Builder, Client, Error, OnExpiry},
    code::ErrorCode,
    recipes::{LockGuard, LockStatus, RwLock, RwLockLayout, SemaphoreError, WriteGuard},
};

use super::{Attempt, Contended, Contender, FencingTokens};
use crate::sim::recipes::common::{Beliefs, PendingCalls, check_none_left, for_some_polls};
use crate::sim::{Application, Oracle, Phase, Process, Rng, Violation, Workload};

const LOCKS: [&str; 2] = ["/rw/a", "/rw/b"];

/// The node that each lock guards.
const GUARDED: [&str; LOCKS.len()] = ["/guarded-a", "/guarded-b"];

const LAYOUTS: [RwLockLayout; 2] = [RwLockLayout::Curator, RwLockLayout::Kazoo];

/// Readers-writer locks that clients contend for.
#[derive(Clone, Copy, Debug, Default)]
pub struct RwLocks;

impl Workload for RwLocks {
    fn name(&self) -> &'static str {
        "rw-locks"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(RwLockApp {
            calls: PendingCalls::default(),
            beliefs: Beliefs::default(),
            tokens: FencingTokens::new(GUARDED),
        })
    }
}

const COUNTERS: &[&str] = &[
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
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Intent {
    Read,
    Write,
}

/// A lock that a client holds.
#[derive(Clone, Copy)]
struct Hold {
    lock: usize,
    intent: Intent,
}

/// Returns how many clients hold a lock, and how many of them are writers.
fn count(holds: &[Hold], lock: usize) -> (usize, usize) {
    let of_lock = || holds.iter().filter(|hold| hold.lock == lock);
    (of_lock().count(), of_lock().filter(|hold| hold.intent == Intent::Write).count())
}

struct RwLockApp {
    calls: PendingCalls,
    beliefs: Beliefs<Hold>,
    tokens: FencingTokens<{ LOCKS.len() }>,
}

impl Application for RwLockApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        let contender = Contender { process, client, calls: self.calls.clone(), check: "rw lock" };
        for _ in 0..contender.process.rng(|rng| rng.between(1, 4)) {
            let worker = Worker { contender: contender.clone(), beliefs: self.beliefs.clone() };
            let task = async move { worker.contender.contend(&GUARDED, async || worker.lock_once().await).await };
            contender.process.spawn(task);
        }
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let holds = self.beliefs.justified(oracle);
        for (lock, path) in LOCKS.iter().enumerate() {
            let (all, writers) = count(&holds, lock);
            if writers > 0 && all > 1 {
                return Err(Violation::new("exclusion", format!("{all} hold {path}, {writers} of them for writing")));
            }
        }
        self.tokens.check(oracle)
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()?;
        check_none_left(LOCKS.iter().flat_map(|lock| oracle.children(lock)), "no client holds or awaits the lock")
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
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

    fn intent(&self) -> Intent {
        match self {
            Self::Read(_) => Intent::Read,
            Self::Write(_) => Intent::Write,
        }
    }

    async fn release(self) -> Result<(), Error> {
        match self {
            Self::Read(held) => held.release().await,
            Self::Write(held) => held.release().await,
        }
    }
}

impl Contended for (RwLock, Intent) {
    type Guard = Holding;

    async fn try_acquire(&self) -> Result<Option<Holding>, SemaphoreError> {
        Ok(match self.1 {
            Intent::Read => self.0.try_read().await?.map(Holding::Read),
            Intent::Write => self.0.try_write().await?.map(Holding::Write),
        })
    }

    async fn acquire_timeout(&self, limit: Duration) -> Result<Option<Holding>, SemaphoreError> {
        Ok(match self.1 {
            Intent::Read => self.0.read_timeout(limit).await?.map(Holding::Read),
            Intent::Write => self.0.write_timeout(limit).await?.map(Holding::Write),
        })
    }

    async fn acquire(&self) -> Result<Holding, SemaphoreError> {
        Ok(match self.1 {
            Intent::Read => Holding::Read(self.0.read().await?),
            Intent::Write => Holding::Write(self.0.write().await?),
        })
    }
}

struct Worker {
    contender: Contender,
    beliefs: Beliefs<Hold>,
}

impl Worker {
    /// Acquires a random lock in a random way, and holds it.
    async fn lock_once(&self) {
        let Contender { process, client, .. } = &self.contender;
        let index = process.rng(|rng| rng.below(LOCKS.len()));
        let layout = process.rng(|rng| rng.choose(&LAYOUTS));
        let mut lock = RwLock::new(client, LOCKS[index]).expect("the path is fine").layout(layout);
        let stays = process.rng(|rng| rng.once_in(5));
        if stays {
            lock = lock.stay_in_session();
        }
        let intent = if process.rng(|rng| rng.below(3)) > 0 { Intent::Read } else { Intent::Write };
        let attempt = Attempt::draw(process, 8, 12);
        let name = format!("lock {}", LOCKS[index]);
        if let Some(holding) = self.contender.acquire(name, &(lock, intent), attempt, stays).await {
            self.hold(index, holding).await;
        }
    }

    /// Uses what is held, while operators interfere.
    async fn hold(&self, lock: usize, mut holding: Holding) {
        let Self { contender, beliefs } = self;
        let Contender { process, client, .. } = contender;
        process.note(|| format!("holds {} with token {}", holding.held().path(), holding.held().fencing_token()));
        let mut belief = beliefs.hold(holding.held().path(), Hold { lock, intent: holding.intent() });
        process.count(if holding.intent() == Intent::Read { "reads" } else { "writes" });
        if count(&process.oracle(|oracle| beliefs.justified(oracle)), lock).0 > 1 {
            process.count("several read at once");
        }
        let mut was_writer = holding.intent() == Intent::Write;
        for _ in 0..process.rng(|rng| rng.between(1, 4)) {
            // While the world settles, holders release at once so that waiters get their turn.
            if process.phase() > Phase::Trouble {
                break;
            }
            match process.rng(|rng| rng.below(10)) {
                0 => {
                    // An operator deletes the holder's node.
                    _ = client.delete(holding.held().path()).await;
                }
                1..=3 => {
                    if let Holding::Write(write) = holding {
                        // Whether the downgrade succeeds or not, the lock is no longer held for
                        // writing.
                        drop(belief);
                        let Some(read) = self.downgrade(write).await else { return };
                        belief = beliefs.hold(read.path(), Hold { lock, intent: Intent::Read });
                        holding = Holding::Read(read);
                        was_writer = true;
                    }
                }
                _ if was_writer => {
                    let token = holding.held().fencing_token().to_string();
                    let transaction = holding.held().transaction();
                    let written = transaction.set_data(GUARDED[lock], token.as_bytes(), None).await;
                    contender.count_guarded_write(written);
                }
                _ => {}
            }
            let limit = process.rng(|rng| rng.millis(0, 3_000));
            if let Ok(loss) = client.timeout(limit, holding.held().lost()).await {
                contender.count_loss(loss);
            }
            if matches!(holding.held().status(), LockStatus::Lost(_)) {
                break;
            }
        }
        drop(belief);
        let drops = process.rng(|rng| rng.once_in(2));
        contender.leave(holding, drops, Holding::release).await;
    }

    /// Downgrades to a reader, or cancels that at a random point.
    async fn downgrade(&self, write: WriteGuard) -> Option<LockGuard> {
        let Contender { process, client, .. } = &self.contender;
        let token = write.fencing_token();
        let writer = write.path().to_owned();
        if process.rng(|rng| rng.once_in(8)) {
            // An operator deletes the writer's node first.
            _ = client.delete(&writer).await;
        }
        let polls = process.rng(|rng| if rng.once_in(4) { rng.below(4) } else { usize::MAX });
        match for_some_polls(write.downgrade(), polls).await {
            None => process.count("gave up going on as reader"),
            Some(Ok(read)) => {
                process.count("went on as reader");
                process.note(|| format!("goes on as {}", read.path()));
                let swapped = process.oracle(|oracle| {
                    let created = oracle.node(read.path()).map(|node| node.czxid);
                    // The node may be gone by now, with its session.
                    created.and_then(|created| oracle.deed(created)).is_none_or(|deed| deed.paths.contains(&*writer))
                });
                let is_right = swapped && token == read.fencing_token();
                process.ensure(is_right, "downgrade", || {
                    format!("{} takes the place of {writer} with token {}", read.path(), read.fencing_token())
                });
                return Some(read);
            }
            Some(Err(Error::SessionChanged)) => process.count("could not go on as reader"),
            Some(Err(error)) if error.code() == Some(ErrorCode::NoNode) => process.count("could not go on as reader"),
            Some(Err(error)) => self.contender.fail("going on as reader", error),
        }
        None
    }
}
