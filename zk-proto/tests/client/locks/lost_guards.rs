//! Tests when the client deletes a lost guard's node, for each way in which a holder may react.
//!
//! A holder runs a job of 60 s, while a rival process waits for its lock. The only server goes down
//! for 8 s. A guard is *lost* after at most 7.5 s without a reply (three quarters of the 10 s
//! session timeout). But the session survives this outage, and so does the guard's node.
//!
//! The client cannot see whether the holder is still working. If it deletes the node, two holders
//! may overlap. If it keeps the node, all contenders may hang. It deletes the node when the guard
//! is dropped, or when the guard's `lost()` returns. An acquire of the same client fails instead of
//! waiting for ever.
//!
//! No rule suits every program, so some rows expect an overlap or a hang.
//! `docs/decisions/0019-when-a-lost-guards-node-is-deleted.md` weighs the alternatives.

use std::{cell::Cell, future::pending, mem::DropGuard, rc::Rc, time::Duration};

use tokio::{
    task::{LocalSet, spawn_local},
    time::{Instant, sleep, timeout},
};
use zk_proto::{
    Client, Error, ErrorKind, State,
    recipes::{
        Delivery, Leases, Lock, LockGuard, LockStatus, MultiLock, MultiLockGuard, RwLock, Semaphore, WorkQueue,
        WriteGuard,
    },
};
use zk_testing::tokio::Cluster;

use self::{Detection::*, Outcome::*, Reaction::*, Recipe::*};

const SECOND: Duration = Duration::from_secs(1);
const JOB_TIME: Duration = Duration::from_secs(60);
const PATH: &str = "/a";
const OTHER_PATH: &str = "/b";

/// How the holder behaves.
#[derive(Debug)]
struct Program {
    recipe: Recipe,
    detection: Detection,
    reaction: Reaction,
    /// If set, another task of the holder's client acquires the same recipe every 5 s, in this
    /// mode.
    other_tasks: Option<AcquireMode>,
}

const fn program(recipe: Recipe, detection: Detection, reaction: Reaction) -> Program {
    Program { recipe, detection, reaction, other_tasks: None }
}

impl Program {
    const fn while_other_tasks_acquire(self, mode: AcquireMode) -> Self {
        Self { other_tasks: Some(mode), ..self }
    }
}

/// What the holder holds.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Recipe {
    Mutex,
    /// Three tasks hold a lease each.
    OneOfThreeLeases,
    /// One call takes both leases of a semaphore.
    BothLeases,
    /// A read lock. The rival wants the write lock.
    Reader,
    /// A write lock that was downgraded to a read lock.
    Downgraded,
    /// A `MultiLock` on two paths.
    Multi,
    /// Two locks, by two calls.
    TwoLocks,
    /// The only item of a work queue.
    QueueItem,
}

/// How the holder notices its loss. If it has several guards, it learns of the loss from just one.
#[derive(Clone, Copy, Debug)]
enum Detection {
    NeverChecks,
    PollsStatus,
    /// It calls `status()` every 30 s.
    PollsStatusRarely,
    PollsValidUntil,
    AwaitsChanged,
    /// It awaits `revoked()`, which also returns on a loss, but keeps the node.
    AwaitsRevoked,
    AwaitsLost,
    /// It awaits `lost()` of one lock within a `MultiLock`.
    AwaitsLostOfOneLock,
    /// It treats any status other than `Held` as a loss, even `InDoubt` (disconnected).
    StopsWhenInDoubt,
    /// When the status becomes `InDoubt`, it sleeps until that status's `valid_until` deadline.
    AwaitsInDoubtDeadline,
    /// It waits for the client's `State::PresumedLost`, and never asks the guard.
    AwaitsClientState,
    /// It sends a transaction through the guard every 3 s, until one fails.
    AwaitsTransactionError,
    /// It sends a transaction through the guard every 3 s, until one hits the holder's own 7 s
    /// timeout.
    TransactionTimesOut,
}

/// What the holder does once it has noticed the loss. All variants but `FinishJob` stop the job.
/// Those that acquire again still own the old guard during that call.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Reaction {
    FinishJob,
    Release,
    KeepGuard,
    Acquire(AcquireMode),
    AcquireAfterPause,
    AcquireWhenConnected,
    /// It first releases the lease that has shown the loss.
    ReleaseLeaseAndAcquire,
}

/// How to acquire: `acquire_now`, `acquire_within` or `acquire`.
#[derive(Clone, Copy, Debug, PartialEq)]
enum AcquireMode {
    Try,
    Timed,
    Wait,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Outcome {
    /// The next holder works, and without an overlap.
    HandsOver,
    /// As `HandsOver`, but an acquire of the holder's client fails with `LostGuard`.
    Refused,
    /// Too many holders work at once.
    Overlap,
    /// No holder ever works again.
    Hang,
}

const EXPECTED_OUTCOMES: &[(Program, Outcome)] = &[
    // Acquires by other tasks never delete the node, whether or not the holder has seen the loss.
    (program(Mutex, NeverChecks, FinishJob), HandsOver),
    (program(Mutex, NeverChecks, FinishJob).while_other_tasks_acquire(AcquireMode::Try), Refused),
    (program(Mutex, NeverChecks, FinishJob).while_other_tasks_acquire(AcquireMode::Timed), Refused),
    (program(Mutex, NeverChecks, FinishJob).while_other_tasks_acquire(AcquireMode::Wait), Refused),
    (program(Mutex, PollsStatusRarely, Release).while_other_tasks_acquire(AcquireMode::Wait), Refused),
    (program(Mutex, PollsStatus, FinishJob).while_other_tasks_acquire(AcquireMode::Try), Refused),
    (program(Mutex, PollsStatus, FinishJob).while_other_tasks_acquire(AcquireMode::Wait), Refused),
    (program(Mutex, AwaitsChanged, FinishJob).while_other_tasks_acquire(AcquireMode::Wait), Refused),
    (program(OneOfThreeLeases, NeverChecks, FinishJob).while_other_tasks_acquire(AcquireMode::Wait), Refused),
    (program(Reader, NeverChecks, FinishJob).while_other_tasks_acquire(AcquireMode::Wait), Refused),
    // A transaction waits through the outage and succeeds, so this holder finishes its job.
    (program(Mutex, AwaitsTransactionError, Acquire(AcquireMode::Wait)), HandsOver),
    // Reading a loss deletes nothing. The rival waits until the job ends and drops the guard.
    (program(Mutex, PollsStatus, FinishJob), HandsOver),
    (program(Mutex, AwaitsChanged, FinishJob), HandsOver),
    (program(QueueItem, PollsStatus, FinishJob), HandsOver),
    // `lost()` deletes the node, even if the holder keeps working.
    (program(Mutex, AwaitsLost, FinishJob), Overlap),
    (program(Mutex, AwaitsLost, Release).while_other_tasks_acquire(AcquireMode::Wait), HandsOver),
    (program(Mutex, AwaitsLost, Acquire(AcquireMode::Wait)), HandsOver),
    (program(Mutex, AwaitsLost, Acquire(AcquireMode::Try)), HandsOver),
    (program(Mutex, AwaitsLost, KeepGuard), HandsOver),
    (program(Multi, AwaitsLost, Acquire(AcquireMode::Wait)), HandsOver),
    // The holder acquires again while it keeps its guard, however it has learned of the loss.
    (program(Mutex, PollsStatus, Acquire(AcquireMode::Wait)), Refused),
    (program(Mutex, PollsStatus, Acquire(AcquireMode::Try)), Refused),
    (program(Mutex, PollsStatus, Acquire(AcquireMode::Timed)), Refused),
    (program(Mutex, AwaitsChanged, Acquire(AcquireMode::Wait)), Refused),
    (program(Mutex, PollsValidUntil, Acquire(AcquireMode::Wait)), Refused),
    (program(Mutex, AwaitsRevoked, Acquire(AcquireMode::Wait)), Refused),
    (program(Mutex, AwaitsClientState, Acquire(AcquireMode::Wait)), Refused),
    (program(Mutex, StopsWhenInDoubt, Acquire(AcquireMode::Wait)), Refused),
    (program(Mutex, AwaitsInDoubtDeadline, Acquire(AcquireMode::Wait)), Refused),
    (program(Mutex, TransactionTimesOut, Acquire(AcquireMode::Wait)), Refused),
    (program(Downgraded, PollsStatus, Acquire(AcquireMode::Wait)), Refused),
    (program(Multi, PollsValidUntil, Acquire(AcquireMode::Wait)), Refused),
    (program(Multi, PollsStatus, Acquire(AcquireMode::Wait)), Refused),
    // `lost()` of one guard leaves the nodes of the others.
    (program(BothLeases, AwaitsLost, Acquire(AcquireMode::Wait)), Refused),
    (program(BothLeases, AwaitsLost, AcquireAfterPause), Refused),
    (program(BothLeases, AwaitsLost, AcquireWhenConnected), Refused),
    (program(BothLeases, PollsStatus, ReleaseLeaseAndAcquire), Refused),
    (program(Multi, AwaitsLostOfOneLock, Acquire(AcquireMode::Wait)), Refused),
    // The rival gets the first lock, and waits for the second. The holder then waits for the rival.
    (program(TwoLocks, AwaitsLost, Acquire(AcquireMode::Wait)), Hang),
    // The holder has stopped, but keeps its guard, and makes no call that waits for that node.
    (program(Mutex, PollsStatus, KeepGuard), Hang),
    (program(QueueItem, PollsStatus, Acquire(AcquireMode::Wait)), Hang),
];

#[tokio::test(start_paused = true)]
async fn each_program_has_its_expected_outcome() {
    let mut mismatches = Vec::new();
    for (program, expected) in EXPECTED_OUTCOMES {
        let outcome = LocalSet::new().run_until(run(program)).await;
        if outcome != *expected {
            mismatches.push(format!("{program:?}: {outcome:?} instead of {expected:?}"));
        }
    }

    assert!(mismatches.is_empty(), "{mismatches:#?}");
}

/// Runs one row of the table on a new in-memory server. The holder acquires first, the rival waits,
/// and the outage then disconnects both.
async fn run(program: &Program) -> Outcome {
    let Program { recipe, detection, reaction, other_tasks } = *program;
    let cluster = Cluster::new();
    let load = Rc::new(Cell::new(0));
    let holder = Process {
        client: cluster.connect().await.unwrap(),
        recipe,
        is_rival: false,
        load: load.clone(),
        was_refused: Rc::default(),
    };
    let rival = Process { client: cluster.connect().await.unwrap(), is_rival: true, ..holder.clone() };
    let session = holder.client.session();
    if recipe == QueueItem {
        WorkQueue::new(&holder.client, PATH).unwrap().put(b"").await.unwrap();
    }
    let tasks = if recipe == OneOfThreeLeases { 3 } else { 1 };
    for _ in 0..tasks {
        let guard = holder.acquire(AcquireMode::Wait).await.unwrap();
        spawn_local(holder.clone().hold(guard, detection, reaction));
    }
    for _ in 0..tasks {
        spawn_local(rival.clone().compete());
    }
    if let Some(mode) = other_tasks {
        spawn_local(holder.clone().spawn_periodic_jobs(mode));
    }

    let (outcome, ()) = tokio::join!(observe(&load), outage(&cluster));

    // Every row assumes that the session survives the outage, and that the guard does not.
    assert_eq!(holder.client.session(), session);
    assert!(holder.client.metrics().locks_lost > 0);
    if outcome == HandsOver && holder.was_refused.get() { Refused } else { outcome }
}

/// Refuses connections for 8 s. The first `restart` cuts the open connections. Each `restart` also
/// resets the server's session timers, so that no session expires.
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

/// The highest load that is not an overlap. Each holder adds to a shared load while it works:
///
/// * an exclusive holder adds `CAPACITY`;
/// * the holder of one of three leases adds a third of `CAPACITY`;
/// * a reader adds 1, so that it can work beside other readers, but not beside a writer.
const CAPACITY: u32 = 300;

/// Samples the load until well after the end of the first holder's job. The rival competes forever,
/// so if no process works after that job, the lost guard's node still blocks them all.
async fn observe(load: &Cell<u32>) -> Outcome {
    let began = Instant::now();
    let mut peak_load = 0;
    let mut has_work_continued = false;
    while began.elapsed() < JOB_TIME + 25 * SECOND {
        sleep(SECOND / 4).await;
        peak_load = peak_load.max(load.get());
        let is_job_over = began.elapsed() > JOB_TIME + 5 * SECOND;
        if is_job_over && load.get() > 0 {
            has_work_continued = true;
        }
    }
    if peak_load > CAPACITY {
        Overlap
    } else if has_work_continued {
        HandsOver
    } else {
        Hang
    }
}

/// The first holder, or its rival: the other process, which waits for the same recipe.
#[derive(Clone)]
struct Process {
    client: Client,
    recipe: Recipe,
    is_rival: bool,
    /// The sum over all working holders of both processes.
    load: Rc<Cell<u32>>,
    was_refused: Rc<Cell<bool>>,
}

impl Process {
    async fn hold(self, mut guard: Guard, detection: Detection, reaction: Reaction) {
        // Completes when the holder notices the loss. With `FinishJob`, the holder still checks its
        // guard, but `stop` never completes.
        let stop = async {
            guard.detect_loss(detection, &self.client).await;
            if reaction == FinishJob {
                pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = stop => {}
            () = self.work(JOB_TIME) => return,
        }
        match reaction {
            FinishJob | Release => return,
            KeepGuard => pending().await,
            Acquire(_) => {}
            AcquireAfterPause => sleep(5 * SECOND).await,
            AcquireWhenConnected => self.client.connected().await.unwrap(),
            ReleaseLeaseAndAcquire => {
                let Guard::Leases(leases) = &mut guard else { unreachable!("the recipe has no leases") };
                leases.remove(0).release().await.unwrap();
            }
        }
        let mode = if let Acquire(mode) = reaction { mode } else { AcquireMode::Wait };
        while !self.was_refused.get() {
            // The old guard is still alive, so this acquire succeeds only if the client deletes
            // that guard's node without a drop.
            if let Some(_next) = self.acquire(mode).await {
                drop(guard);
                return self.work(5 * SECOND).await;
            }
            sleep(5 * SECOND).await;
        }
    }

    async fn compete(self) {
        while let Some(_guard) = self.acquire(AcquireMode::Wait).await {
            self.work(5 * SECOND).await;
        }
    }

    /// Starts a short job every 5 s, as a scheduler or a request handler does.
    async fn spawn_periodic_jobs(self, mode: AcquireMode) {
        loop {
            sleep(5 * SECOND).await;
            let process = self.clone();
            spawn_local(async move {
                if let Some(_guard) = process.acquire(mode).await {
                    process.work(2 * SECOND).await;
                }
            });
        }
    }

    /// Adds this holder's share to the load for `time`, or until the future is dropped.
    async fn work(&self, time: Duration) {
        let share = match self.recipe {
            OneOfThreeLeases => CAPACITY / 3,
            Reader if !self.is_rival => 1,
            _ => CAPACITY,
        };
        self.load.set(self.load.get() + share);
        let _working = DropGuard::new((), |()| self.load.set(self.load.get() - share));
        sleep(time).await;
    }

    /// Returns `None` if the call does not get the lock. Only `Mutex` looks at `mode`.
    async fn acquire(&self, mode: AcquireMode) -> Option<Guard> {
        let note_refusal = |error: &Error| match error.kind() {
            ErrorKind::LostGuard => self.was_refused.set(true),
            ErrorKind::NotAcquired { .. } | ErrorKind::TimedOut { .. } if mode != AcquireMode::Wait => {}
            _ => panic!("{error}"),
        };
        self.call(mode).await.inspect_err(note_refusal).ok()
    }

    async fn call(&self, mode: AcquireMode) -> Result<Guard, Error> {
        let client = &self.client;
        let lock = |path| Lock::new(client, path).unwrap();
        let semaphore = |max: u32| Semaphore::new(client, PATH, max).unwrap();
        let rw_lock = RwLock::new(client, PATH).unwrap();
        Ok(match self.recipe {
            Mutex => Guard::Lock(match mode {
                AcquireMode::Try => lock(PATH).acquire_now().await?,
                AcquireMode::Timed => lock(PATH).acquire_within(SECOND).await?,
                AcquireMode::Wait => lock(PATH).acquire().await?,
            }),
            OneOfThreeLeases => Guard::Leases(semaphore(3).acquire_many(1).await?),
            BothLeases => Guard::Leases(semaphore(2).acquire_many(2).await?),
            Reader | Downgraded if self.is_rival => Guard::Write(rw_lock.write().await?),
            Reader => Guard::Lock(rw_lock.read().await?),
            Downgraded => Guard::Lock(rw_lock.write().await?.downgrade().await?),
            Multi => Guard::Multi(MultiLock::new(client, [PATH, OTHER_PATH]).unwrap().acquire().await?),
            TwoLocks => Guard::Two(lock(PATH).acquire().await?, lock(OTHER_PATH).acquire().await?),
            QueueItem => Guard::QueueItem(Box::new(WorkQueue::new(client, PATH).unwrap().take().await?)),
        })
    }
}

enum Guard {
    Lock(LockGuard),
    Write(WriteGuard),
    Leases(Leases),
    Multi(MultiLockGuard),
    Two(LockGuard, LockGuard),
    QueueItem(Box<Delivery>),
}

impl Guard {
    async fn detect_loss(&self, detection: Detection, client: &Client) {
        match detection {
            NeverChecks => pending().await,
            PollsStatus => poll_every(SECOND, || is_lost(self.status())).await,
            PollsStatusRarely => poll_every(30 * SECOND, || is_lost(self.status())).await,
            StopsWhenInDoubt => poll_every(SECOND, || self.status() != LockStatus::Held).await,
            PollsValidUntil => match self {
                Self::Multi(all) => poll_every(SECOND, || all.valid_until().is_none()).await,
                _ => poll_every(SECOND, || self.lock_guard().valid_until().is_none()).await,
            },
            AwaitsChanged => {
                let mut status = LockStatus::Held;
                while !is_lost(status) {
                    status = self.lock_guard().changed(status).await;
                }
            }
            AwaitsRevoked => self.lock_guard().revoked().await,
            AwaitsLost => self.lost().await,
            AwaitsLostOfOneLock => _ = self.lock_guard().lost().await,
            AwaitsInDoubtDeadline => match self.lock_guard().changed(LockStatus::Held).await {
                LockStatus::InDoubt { valid_until } => client.sleep_until(valid_until).await.unwrap(),
                status => panic!("expected InDoubt, got {status:?}"),
            },
            AwaitsClientState => {
                let mut states = client.states();
                while states.next().await != Some(State::PresumedLost) {}
            }
            AwaitsTransactionError => {
                while self.lock_guard().transaction().await.is_ok() {
                    sleep(3 * SECOND).await;
                }
            }
            TransactionTimesOut => {
                while timeout(7 * SECOND, self.lock_guard().transaction()).await.is_ok() {
                    sleep(3 * SECOND).await;
                }
            }
        }
    }

    fn status(&self) -> LockStatus {
        match self {
            Self::Leases(leases) => leases[0].status(),
            Self::QueueItem(delivery) => delivery.status(),
            _ => self.lock_guard().status(),
        }
    }

    async fn lost(&self) {
        match self {
            Self::Leases(leases) => _ = leases[0].lost().await,
            Self::Multi(all) => _ = all.lost().await,
            // Both are lost at once. With `biased`, only the first reports it.
            Self::Two(first, second) => tokio::select! {
                biased;
                _ = first.lost() => {}
                _ = second.lost() => {}
            },
            _ => _ = self.lock_guard().lost().await,
        }
    }

    /// Returns the guard of the lock at `PATH`.
    fn lock_guard(&self) -> &LockGuard {
        match self {
            Self::Lock(guard) | Self::Two(guard, _) => guard,
            Self::Write(guard) => guard,
            Self::Multi(all) => all.get(PATH).unwrap(),
            Self::Leases(_) | Self::QueueItem(_) => unreachable!("the recipe has no lock"),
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
