//! Several locks at once: clients acquire some of a few locks together, in any order, while others
//! acquire a single one.
//!
//! Holders write all their fencing tokens in one transaction to the nodes that the locks guard. The
//! tokens in those nodes never go back.

use std::time::Duration;

use zk_proto::{
    client::{Builder, Client, OnExpiry},
    recipes::{Lock, LockGuard, LockStatus, MultiLock, MultiLockGuard, SemaphoreError},
};

use super::{Attempt, Contended, Contender, FencingTokens};
use crate::sim::recipes::common::{PendingCalls, check_none_left};
use crate::sim::{Application, Oracle, Phase, Process, Rng, Violation, Workload};

const LOCKS: [&str; 4] = ["/locks/a", "/locks/b", "/locks/c", "/locks/d"];

/// The node that each lock guards.
const GUARDED: [&str; LOCKS.len()] = ["/guarded-a", "/guarded-b", "/guarded-c", "/guarded-d"];

/// Locks of which clients acquire several at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct MultiLocks;

impl Workload for MultiLocks {
    fn name(&self) -> &'static str {
        "multi-locks"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(MultiLockApp { calls: PendingCalls::default(), tokens: FencingTokens::new(GUARDED) })
    }
}

const COUNTERS: &[&str] = &[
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
];

struct MultiLockApp {
    calls: PendingCalls,
    tokens: FencingTokens<{ LOCKS.len() }>,
}

impl Application for MultiLockApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        let contender = Contender { process, client, calls: self.calls.clone(), check: "multi-lock" };
        for _ in 0..contender.process.rng(|rng| rng.between(1, 3)) {
            let task = contender.clone();
            contender.process.spawn(async move { task.contend(&GUARDED, async || lock_once(&task).await).await });
        }
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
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

impl Contended for MultiLock {
    type Guard = MultiLockGuard;

    async fn try_acquire(&self) -> Result<Option<MultiLockGuard>, SemaphoreError> {
        Ok(self.try_acquire().await?)
    }

    async fn acquire_timeout(&self, limit: Duration) -> Result<Option<MultiLockGuard>, SemaphoreError> {
        Ok(self.acquire_timeout(limit).await?)
    }

    async fn acquire(&self) -> Result<MultiLockGuard, SemaphoreError> {
        Ok(self.acquire().await?)
    }
}

/// Acquires some locks in a random way, or a single one, and holds them.
async fn lock_once(contender: &Contender) {
    let Contender { process, client, .. } = contender;
    if process.rng(|rng| rng.once_in(4)) {
        let path = process.rng(|rng| rng.choose(&LOCKS));
        let lock = Lock::new(client, path).expect("the path is fine");
        let _call = contender.calls.begin(process, format!("lock {path}"));
        match lock.acquire().await {
            Ok(held) => {
                process.count("got one alone");
                let pause = process.rng(|rng| rng.millis(0, 1_000));
                _ = client.sleep(pause).await;
                drop(held);
            }
            Err(error) => contender.fail("locking one", error),
        }
        return;
    }
    let paths: Vec<&str> =
        (0..process.rng(|rng| rng.between(1, 5))).map(|_| process.rng(|rng| rng.choose(&LOCKS))).collect();
    let mut locks = MultiLock::new(client, &paths).expect("the paths are fine");
    let stays = process.rng(|rng| rng.once_in(5));
    if stays {
        locks = locks.stay_in_session();
    }
    let attempt = Attempt::draw(process, 8, 20);
    if matches!(attempt, Attempt::Wait(3 | 4)) {
        // Meanwhile an operator deletes a node of one of the locks.
        let parents = |process: &Process| vec![process.rng(|rng| rng.choose(&LOCKS))];
        process.spawn(contender.clone().delete_a_node(1_000, parents));
    }
    if let Some(all) = contender.acquire(format!("locks {paths:?}"), &locks, attempt, stays).await {
        hold(contender, all).await;
    }
}

/// Uses what is held, while operators interfere.
async fn hold(contender: &Contender, all: MultiLockGuard) {
    let Contender { process, client, .. } = contender;
    process.note(|| format!("holds {:?}", all.iter().map(|(_, held)| held.path()).collect::<Vec<_>>()));
    process.count("got several");
    let is_held = |held: &LockGuard| {
        held.session() == all.session()
            && !matches!(held.status(), LockStatus::Lost(_))
            && held.path().starts_with("/locks/")
    };
    let are_held = all.iter().all(|(_, held)| is_held(held));
    process.ensure(are_held, "multi-lock", || format!("not all are held: {all:?}"));
    for _ in 0..process.rng(|rng| rng.between(1, 3)) {
        // While the world settles, holders release at once so that waiters get their turn.
        if process.phase() > Phase::Trouble {
            break;
        }
        let mut writes = all.transaction();
        let tokens: Vec<(&str, String)> = all
            .iter()
            .filter_map(|(path, held)| {
                let index = LOCKS.iter().position(|lock| *lock == path)?;
                Some((GUARDED[index], held.fencing_token().to_string()))
            })
            .collect();
        for (guarded, token) in &tokens {
            writes = writes.set_data(guarded, token.as_bytes(), None);
        }
        contender.count_guarded_write(writes.await);
        let limit = process.rng(|rng| rng.millis(0, 2_000));
        if client.timeout(limit, all.lost()).await.is_ok() {
            process.count("lost one of them");
            break;
        }
    }
    let drops = process.rng(|rng| rng.once_in(2));
    contender.leave(all, drops, MultiLockGuard::release).await;
}
