//! When the node of a lost guard is deleted: a table of programs, and what an outage does to each.
//!
//! The only server is down for 8 s, so the holder's guard is lost and all sessions survive. The
//! holder's job takes 60 s, and another process waits.
//! `docs/decisions/0019-when-a-lost-guards-node-is-deleted.md` gives the rule, and explains why
//! some programs overlap or hang.
//!
//! In short, the client deletes the node in three cases: the guard is dropped, `lost()` returns, or
//! the client acquires the same path after the guard has *reported* its loss, for example through
//! `status()`.

use std::{cell::Cell, future::pending, rc::Rc, time::Duration};

use tokio::{
    task::{LocalSet, spawn_local},
    time::{Instant, sleep, timeout},
};
use zk_testing::tokio::Cluster;
use zk_tokio::{
    Client, State,
    recipes::{
        Delivery, Lease, Lock, LockGuard, LockStatus, MultiLock, MultiLockGuard, RwLock, Semaphore, WorkQueue,
        WriteGuard,
    },
};

use self::{Call::*, Notice::*, Outcome::*, Reaction::*, Recipe::*};

const SECOND: Duration = Duration::from_secs(1);
const JOB: Duration = Duration::from_secs(60);
const PATH: &str = "/a";
const SECOND_PATH: &str = "/b";

/// Detects overlaps. Each working holder adds its share to a common load, which must not exceed
/// this value. An exclusive holder adds all of it, the holder of one of three leases a third, and a
/// reader 1, so that many readers can work together but none beside a writer.
const CAPACITY: u32 = 300;

/// One row of the table: how the holder behaves, and the expected outcome.
#[derive(Debug)]
struct Program {
    recipe: Recipe,
    notice: Notice,
    reaction: Reaction,
    /// What other tasks of the holder's client call every 5 s.
    others: Option<Call>,
    outcome: Outcome,
}

/// The enums below explain the columns. For example, in the second row a mutex holder never checks
/// its guard and finishes its job, while other tasks of its client call `try_acquire`.
const PROGRAMS: &[Program] = &[
    // A holder that never checks its guard keeps its node, whatever its client does.
    Program { recipe: Mutex, notice: Never, reaction: Finish, others: None, outcome: Fine },
    Program { recipe: Mutex, notice: Never, reaction: Finish, others: Some(Try), outcome: Fine },
    Program { recipe: Mutex, notice: Never, reaction: Finish, others: Some(Timed), outcome: Fine },
    Program { recipe: Mutex, notice: Never, reaction: Finish, others: Some(Wait), outcome: Fine },
    Program { recipe: Mutex, notice: StatusBetweenSteps, reaction: Release, others: Some(Wait), outcome: Fine },
    Program { recipe: OneOfThreeLeases, notice: Never, reaction: Finish, others: Some(Wait), outcome: Fine },
    Program { recipe: Reader, notice: Never, reaction: Finish, others: Some(Wait), outcome: Fine },
    // A transaction waits through the outage and succeeds, so this holder finishes its job.
    Program { recipe: Mutex, notice: TransactionFails, reaction: Acquire(Wait), others: None, outcome: Fine },
    // A guard that only reports its loss deletes nothing.
    Program { recipe: Mutex, notice: Status, reaction: Finish, others: None, outcome: Fine },
    Program { recipe: Mutex, notice: Changed, reaction: Finish, others: None, outcome: Fine },
    Program { recipe: Item, notice: Status, reaction: Finish, others: None, outcome: Fine },
    // The holder keeps working after it has given up its node.
    Program { recipe: Mutex, notice: Status, reaction: Finish, others: Some(Try), outcome: Overlap },
    Program { recipe: Mutex, notice: Status, reaction: Finish, others: Some(Wait), outcome: Overlap },
    Program { recipe: Mutex, notice: Changed, reaction: Finish, others: Some(Wait), outcome: Overlap },
    Program { recipe: Mutex, notice: Lost, reaction: Finish, others: None, outcome: Overlap },
    // `lost()` gives up the node.
    Program { recipe: Mutex, notice: Lost, reaction: Release, others: Some(Wait), outcome: Fine },
    Program { recipe: Mutex, notice: Lost, reaction: Acquire(Wait), others: None, outcome: Fine },
    Program { recipe: Mutex, notice: Lost, reaction: Acquire(Try), others: None, outcome: Fine },
    Program { recipe: Mutex, notice: Lost, reaction: KeepGuard, others: None, outcome: Fine },
    // An acquire gives up the node too, if the guard has reported its loss.
    Program { recipe: Mutex, notice: Status, reaction: Acquire(Wait), others: None, outcome: Fine },
    Program { recipe: Mutex, notice: Status, reaction: Acquire(Try), others: None, outcome: Fine },
    Program { recipe: Mutex, notice: Changed, reaction: Acquire(Wait), others: None, outcome: Fine },
    Program { recipe: Mutex, notice: ValidUntil, reaction: Acquire(Wait), others: None, outcome: Fine },
    Program { recipe: Mutex, notice: Revoked, reaction: Acquire(Wait), others: None, outcome: Fine },
    Program { recipe: Downgraded, notice: Status, reaction: Acquire(Wait), others: None, outcome: Fine },
    // If one call returned several guards, a loss reported by one of them counts for all.
    Program { recipe: BothLeases, notice: Lost, reaction: Acquire(Wait), others: None, outcome: Fine },
    Program { recipe: BothLeases, notice: Lost, reaction: AcquireAfterPause, others: None, outcome: Fine },
    Program { recipe: BothLeases, notice: Lost, reaction: AcquireWhenConnected, others: None, outcome: Fine },
    Program { recipe: BothLeases, notice: Status, reaction: ReleaseLeaseAndAcquire, others: None, outcome: Fine },
    Program { recipe: Multi, notice: Lost, reaction: Acquire(Wait), others: None, outcome: Fine },
    Program { recipe: Multi, notice: LostOfOneLock, reaction: Acquire(Wait), others: None, outcome: Fine },
    Program { recipe: Multi, notice: ValidUntil, reaction: Acquire(Wait), others: None, outcome: Fine },
    Program { recipe: Multi, notice: Status, reaction: Acquire(Wait), others: None, outcome: Fine },
    // The holder has stopped, but keeps a guard that it has not given up.
    Program { recipe: Mutex, notice: Status, reaction: KeepGuard, others: None, outcome: Hang },
    Program { recipe: Item, notice: Status, reaction: Acquire(Wait), others: None, outcome: Hang },
    Program { recipe: Mutex, notice: ClientState, reaction: Acquire(Wait), others: None, outcome: Hang },
    Program { recipe: Mutex, notice: Doubt, reaction: Acquire(Wait), others: None, outcome: Hang },
    Program { recipe: Mutex, notice: DeadlineOfDoubt, reaction: Acquire(Wait), others: None, outcome: Hang },
    Program { recipe: Mutex, notice: TransactionTimesOut, reaction: Acquire(Wait), others: None, outcome: Hang },
    Program { recipe: TwoLocks, notice: Lost, reaction: Acquire(Wait), others: None, outcome: Hang },
];

/// What the holder holds.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Recipe {
    Mutex,
    /// Three tasks hold a lease each.
    OneOfThreeLeases,
    /// One call takes both leases of a semaphore.
    BothLeases,
    /// A read lock. The other process wants the write lock.
    Reader,
    /// A write lock that was downgraded to a read lock.
    Downgraded,
    /// A `MultiLock` on two paths.
    Multi,
    /// Two locks, by two calls.
    TwoLocks,
    /// The only item of a work queue.
    Item,
}

/// How the holder notices its loss. Most variants name the guard's method that it polls or awaits.
/// A holder of several guards checks only one.
#[derive(Clone, Copy, Debug)]
enum Notice {
    Never,
    Status,
    /// It calls `status()` every 30 s.
    StatusBetweenSteps,
    ValidUntil,
    Changed,
    Revoked,
    Lost,
    /// It awaits `lost()` of one lock within a `MultiLock`.
    LostOfOneLock,
    /// It stops at the first status other than held.
    Doubt,
    /// When the status becomes `InDoubt`, it sleeps until that status's `valid_until` deadline.
    DeadlineOfDoubt,
    /// It waits for the client's `State::PresumedLost`, and never asks the guard.
    ClientState,
    TransactionFails,
    TransactionTimesOut,
}

/// What the holder does once it has noticed the loss. `Finish` continues the job, and all other
/// variants stop it. The variants that acquire again still own the old guard during that call.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Reaction {
    Finish,
    Release,
    KeepGuard,
    Acquire(Call),
    AcquireAfterPause,
    AcquireWhenConnected,
    /// It first releases the lease that has reported the loss.
    ReleaseLeaseAndAcquire,
}

/// How to acquire: `try_acquire`, `acquire_timeout` or `acquire`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    Try,
    Timed,
    Wait,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    Fine,
    /// Too many holders work at once.
    Overlap,
    /// No holder ever works again.
    Hang,
}

#[tokio::test(start_paused = true)]
async fn each_program_has_the_outcome_that_the_rule_gives_it() {
    let mut wrong = Vec::new();
    for program in PROGRAMS {
        let outcome = LocalSet::new().run_until(run(program)).await;
        if outcome != program.outcome {
            wrong.push(format!("{program:?}: {outcome:?}"));
        }
    }

    assert!(wrong.is_empty(), "{wrong:#?}");
}

async fn run(program: &Program) -> Outcome {
    let Program { recipe, notice, reaction, others, .. } = *program;
    let cluster = Cluster::new();
    let load = Rc::new(Cell::new(0));
    let holder = Process { client: cluster.connect().await.unwrap(), recipe, is_rival: false, load: load.clone() };
    let rival = Process { client: cluster.connect().await.unwrap(), is_rival: true, ..holder.clone() };
    let session = holder.client.session();
    if recipe == Item {
        _ = WorkQueue::new(&holder.client, PATH).unwrap().put(b"").await.unwrap();
    }
    let tasks = if recipe == OneOfThreeLeases { 3 } else { 1 };
    for _ in 0..tasks {
        let guard = holder.acquire(Wait).await.unwrap();
        spawn_local(holder.clone().hold(guard, notice, reaction));
    }
    for _ in 0..tasks {
        spawn_local(rival.clone().compete());
    }
    if let Some(call) = others {
        spawn_local(holder.clone().start_tasks(call));
    }

    let (outcome, ()) = tokio::join!(observe(&load), outage(&cluster));

    assert_eq!(holder.client.session(), session);
    assert!(holder.client.metrics().locks_lost > 0);
    outcome
}

/// Refuses connections for 8 s. The restarts renew the sessions, so that none expires.
async fn outage(cluster: &Cluster) {
    sleep(2 * SECOND).await;
    cluster.refuse_connections(true);
    cluster.restart();
    for _ in 0..8 {
        sleep(SECOND).await;
        cluster.restart();
    }
    cluster.refuse_connections(false);
}

/// Samples the load until well after the end of the job. The outcome is `Hang` unless some holder
/// works after that end.
async fn observe(load: &Cell<u32>) -> Outcome {
    let began = Instant::now();
    let mut outcome = Hang;
    while began.elapsed() < JOB + 25 * SECOND {
        sleep(SECOND / 4).await;
        if load.get() > CAPACITY {
            outcome = Overlap;
        } else if outcome == Hang && load.get() > 0 && began.elapsed() > JOB + 5 * SECOND {
            outcome = Fine;
        }
    }
    outcome
}

/// The first holder, or its rival: the other process, which waits for the same recipe.
#[derive(Clone)]
struct Process {
    client: Client,
    recipe: Recipe,
    is_rival: bool,
    /// The sum over all working holders of both processes.
    load: Rc<Cell<u32>>,
}

impl Process {
    /// Works on the job until it is done or the loss is noticed, and then carries out `reaction`.
    async fn hold(self, mut guard: Guard, notice: Notice, reaction: Reaction) {
        let stop = async {
            guard.wait_for(notice, &self.client).await;
            if reaction == Finish {
                pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = stop => {}
            () = self.work(JOB) => return,
        }
        match (reaction, &mut guard) {
            (Finish | Release, _) => return,
            (KeepGuard, _) => pending().await,
            (Acquire(_), _) => {}
            (AcquireAfterPause, _) => sleep(5 * SECOND).await,
            (AcquireWhenConnected, _) => self.client.connected().await.unwrap(),
            (ReleaseLeaseAndAcquire, Guard::Leases(leases)) => leases.remove(0).release().await.unwrap(),
            (ReleaseLeaseAndAcquire, _) => unreachable!("the recipe has no leases"),
        }
        let call = if let Acquire(call) = reaction { call } else { Wait };
        loop {
            if let Some(_next) = self.acquire(call).await {
                drop(guard);
                return self.work(5 * SECOND).await;
            }
            sleep(5 * SECOND).await;
        }
    }

    async fn compete(self) {
        while let Some(_guard) = self.acquire(Wait).await {
            self.work(5 * SECOND).await;
        }
    }

    /// Starts a short job every 5 s, as a scheduler or a request handler does.
    async fn start_tasks(self, call: Call) {
        loop {
            sleep(5 * SECOND).await;
            let process = self.clone();
            spawn_local(async move {
                if let Some(_guard) = process.acquire(call).await {
                    process.work(2 * SECOND).await;
                }
            });
        }
    }

    /// Adds this holder's share to the load for `time`, or until the future is dropped.
    async fn work(&self, time: Duration) {
        struct Working<'a> {
            load: &'a Cell<u32>,
            share: u32,
        }

        impl Drop for Working<'_> {
            fn drop(&mut self) {
                self.load.set(self.load.get() - self.share);
            }
        }

        let share = match self.recipe {
            OneOfThreeLeases => CAPACITY / 3,
            Reader if !self.is_rival => 1,
            _ => CAPACITY,
        };
        self.load.set(self.load.get() + share);
        let _working = Working { load: &self.load, share };
        sleep(time).await;
    }

    /// Returns `None` if a `Try` or `Timed` call does not get the lock. Only `Mutex` looks at
    /// `call`.
    async fn acquire(&self, call: Call) -> Option<Guard> {
        let client = &self.client;
        let lock = |path| Lock::new(client, path).unwrap();
        let semaphore = |max: u32| Semaphore::new(client, PATH, max).unwrap();
        let rw_lock = RwLock::new(client, PATH).unwrap();
        Some(match self.recipe {
            Mutex => Guard::Lock(match call {
                Try => lock(PATH).try_acquire().await.unwrap()?,
                Timed => lock(PATH).acquire_timeout(SECOND).await.unwrap()?,
                Wait => lock(PATH).acquire().await.unwrap(),
            }),
            OneOfThreeLeases => Guard::Leases(vec![semaphore(3).acquire().await.unwrap()]),
            BothLeases => Guard::Leases(semaphore(2).acquire_many(2).await.unwrap()),
            Reader | Downgraded if self.is_rival => Guard::Write(rw_lock.write().await.unwrap()),
            Reader => Guard::Lock(rw_lock.read().await.unwrap()),
            Downgraded => Guard::Lock(rw_lock.write().await.unwrap().downgrade().await.unwrap()),
            Multi => Guard::Multi(MultiLock::new(client, [PATH, SECOND_PATH]).unwrap().acquire().await.unwrap()),
            TwoLocks => Guard::Two(lock(PATH).acquire().await.unwrap(), lock(SECOND_PATH).acquire().await.unwrap()),
            Item => Guard::Item(Box::new(WorkQueue::new(client, PATH).unwrap().take().await.unwrap())),
        })
    }
}

enum Guard {
    Lock(LockGuard),
    Write(WriteGuard),
    Leases(Vec<Lease>),
    Multi(MultiLockGuard),
    Two(LockGuard, LockGuard),
    Item(Box<Delivery>),
}

impl Guard {
    async fn wait_for(&self, notice: Notice, client: &Client) {
        match notice {
            Never => pending().await,
            Status => poll_every(SECOND, || is_lost(self.status())).await,
            StatusBetweenSteps => poll_every(30 * SECOND, || is_lost(self.status())).await,
            Doubt => poll_every(SECOND, || self.status() != LockStatus::Held).await,
            ValidUntil => match self {
                Self::Multi(all) => poll_every(SECOND, || all.valid_until().is_none()).await,
                _ => poll_every(SECOND, || self.lock().valid_until().is_none()).await,
            },
            Changed => {
                let mut status = LockStatus::Held;
                while !is_lost(status) {
                    status = self.lock().changed(status).await;
                }
            }
            Revoked => self.lock().revoked().await,
            Lost => self.lost().await,
            LostOfOneLock => _ = self.lock().lost().await,
            DeadlineOfDoubt => match self.lock().changed(LockStatus::Held).await {
                LockStatus::InDoubt { valid_until } => client.sleep_until(valid_until).await.unwrap(),
                status => panic!("{status:?}"),
            },
            ClientState => {
                let mut states = client.states();
                while states.next().await != Some(State::PresumedLost) {}
            }
            TransactionFails => {
                while self.lock().transaction().await.is_ok() {
                    sleep(3 * SECOND).await;
                }
            }
            TransactionTimesOut => {
                while timeout(7 * SECOND, self.lock().transaction()).await.is_ok() {
                    sleep(3 * SECOND).await;
                }
            }
        }
    }

    fn status(&self) -> LockStatus {
        match self {
            Self::Leases(leases) => leases[0].status(),
            Self::Item(delivery) => delivery.status(),
            _ => self.lock().status(),
        }
    }

    async fn lost(&self) {
        match self {
            Self::Leases(leases) => _ = leases[0].lost().await,
            Self::Multi(all) => _ = all.lost().await,
            Self::Two(first, second) => tokio::select! {
                biased;
                _ = first.lost() => {}
                _ = second.lost() => {}
            },
            _ => _ = self.lock().lost().await,
        }
    }

    fn lock(&self) -> &LockGuard {
        match self {
            Self::Lock(guard) | Self::Two(guard, _) => guard,
            Self::Write(guard) => guard,
            Self::Multi(all) => all.get(PATH).unwrap(),
            Self::Leases(_) | Self::Item(_) => unreachable!("the recipe has no lock"),
        }
    }
}

fn is_lost(status: LockStatus) -> bool {
    matches!(status, LockStatus::Lost(_))
}

async fn poll_every(interval: Duration, is_done: impl Fn() -> bool) {
    while !is_done() {
        sleep(interval).await;
    }
}
