//! Programs for the cost table in which clients contend for locks and leases.
//!
//! `begin_with_fault_after_ms` ends a program's setup and starts the measurement. Its argument is
//! chosen so that the run's fault, such as a server restart, hits the middle of the work.
//! `run.operator` is a client that no fault affects, and whose requests are not counted.
//!
//! `run.scaled(n)` is `n`, or more if the test runs with `--scale`. `run.call` times a call, and
//! counts its failure as a cost instead of ending the program.

use std::time::{Duration, SystemTime};

use zk_proto::{
    client::Client,
    recipes::{Lock, LockStatus, MultiLock, RwLock, Semaphore, TimeLease},
};

use crate::run::{Fallible, Run, ensure};

const CONTENDERS: usize = 8;
const TURNS: usize = 4;

/// Returns the number of turns that [`contend`] runs.
pub(super) fn all_turns(run: &Run) -> usize {
    run.scaled(CONTENDERS) * TURNS
}

/// Runs `turn` four times on each of eight concurrent clients, and passes it the client's index.
/// Measures the time until all have finished.
pub(super) async fn contend(run: &Run, turn: impl AsyncFn(&Client, usize) -> Fallible) -> Fallible {
    let clients = run.clients(CONTENDERS).await?;
    run.begin_with_fault_after_ms(102).await;
    let take_turns = async |(number, client)| {
        for _ in 0..TURNS {
            turn(client, number).await?;
        }
        Ok(())
    };
    run.each(clients.iter().enumerate(), take_turns).await.map(drop)
}

/// Simulates 10 ms of work, and then fails if the guard's `status` is `Lost`.
pub(super) async fn work(run: &Run, status: impl Fn() -> LockStatus) -> Fallible {
    run.sleep_ms(10).await;
    ensure(!matches!(status(), LockStatus::Lost(_)), "a guard is lost")
}

pub(super) async fn lock(run: &Run) -> Fallible {
    contend(run, async |client, _| {
        let guard = Lock::new(client, "/lock")?.acquire().await?;
        work(run, || guard.status()).await?;
        Ok(guard.release().await?)
    })
    .await
}

/// Every fourth client writes.
pub(super) async fn rw_lock(run: &Run) -> Fallible {
    contend(run, async |client, number| {
        let lock = RwLock::new(client, "/lock")?;
        if number % 4 == 0 {
            let guard = lock.write().await?;
            work(run, || guard.status()).await?;
            return Ok(guard.release().await?);
        }
        let guard = lock.read().await?;
        work(run, || guard.status()).await?;
        Ok(guard.release().await?)
    })
    .await
}

/// Client `n` needs locks `n` and `n + 1`, so it contends with both of its neighbours.
pub(super) async fn multi_lock(run: &Run) -> Fallible {
    contend(run, async |client, number| {
        let guards =
            MultiLock::new(client, [number, number + 1].map(|lock| format!("/locks/{lock}")))?.acquire().await?;
        for (_, guard) in guards.iter() {
            work(run, || guard.status()).await?;
        }
        Ok(guards.release().await?)
    })
    .await
}

pub(super) async fn semaphore(run: &Run) -> Fallible {
    contend(run, async |client, _| {
        let max_leases = 3;
        let lease = Semaphore::new(client, "/semaphore", max_leases)?.acquire().await?;
        work(run, || lease.status()).await?;
        Ok(lease.release().await?)
    })
    .await
}

/// Each holder stores its fencing token, by a transaction under the lock.
pub(super) async fn fenced_writes(run: &Run) -> Fallible {
    run.operator.create("/token", b"").await?;
    contend(run, async |client, _| {
        let guard = Lock::new(client, "/lock")?.acquire().await?;
        let token = guard.fencing_token().to_string();
        run.call(guard.transaction().set_data("/token", token.as_bytes(), None)).await;
        Ok(guard.release().await?)
    })
    .await?;
    // The node's version is the number of applied writes. Each missing one counts as a cost.
    run.note_writes(all_turns(run), run.version("/token").await?);
    Ok(())
}

/// The wall clock stands still, so the lease never expires and stays with its first holder.
pub(super) async fn time_lease(run: &Run) -> Fallible {
    contend(run, async |client, number| {
        let lease = TimeLease::new(client, "/lease", &number.to_string(), || SystemTime::UNIX_EPOCH)?;
        run.call(lease.try_obtain(Duration::from_secs(60))).await;
        run.sleep_ms(100).await;
        Ok(())
    })
    .await
}
