//! Simulated programs in which clients contend for locks and leases.

use std::time::{Duration, SystemTime};

use zk_proto::{
    client::Client,
    recipes::{Lock, LockStatus, MultiLock, RwLock, Semaphore, TimeLease},
};

use crate::run::{Fallible, Run, ensure};

const CONTENDERS: usize = 8;
const REPETITIONS: usize = 4;
/// The time of the fault: early enough that the clients are still contending.
const MID_CONTENTION_MS: usize = 102;

/// Returns the number of repetitions that [`repeat_on_contenders`] runs.
pub(super) fn total_repetitions(run: &Run) -> usize {
    run.scaled(CONTENDERS) * REPETITIONS
}

/// Runs `action` four times on each of eight concurrent clients, and passes it the client's index.
/// The run's scale multiplies the number of clients. Measures the time until all have finished.
pub(super) async fn repeat_on_contenders(run: &Run, action: impl AsyncFn(&Client, usize) -> Fallible) -> Fallible {
    let clients = run.connect_clients(CONTENDERS).await?;
    run.start_measuring_with_fault_at_ms(MID_CONTENTION_MS).await;
    let repeat = async |(number, client)| {
        for _ in 0..REPETITIONS {
            action(client, number).await?;
        }
        Ok(())
    };
    run.measure_concurrently(clients.iter().enumerate(), repeat).await.map(drop)
}

/// Simulates 10 ms of work, and then fails if the guard's `status` is `Lost`.
pub(super) async fn work_and_check_guard(run: &Run, status: impl Fn() -> LockStatus) -> Fallible {
    run.sleep_ms(10).await;
    ensure(!matches!(status(), LockStatus::Lost(_)), "a guard is lost")
}

pub(super) async fn lock(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, _| {
        let guard = Lock::new(client, "/lock")?.acquire().await?;
        work_and_check_guard(run, || guard.status()).await?;
        Ok(guard.release().await?)
    })
    .await
}

/// Every fourth client writes.
pub(super) async fn rw_lock(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, number| {
        let lock = RwLock::new(client, "/lock")?;
        if number % 4 == 0 {
            let guard = lock.write().await?;
            work_and_check_guard(run, || guard.status()).await?;
            return Ok(guard.release().await?);
        }
        let guard = lock.read().await?;
        work_and_check_guard(run, || guard.status()).await?;
        Ok(guard.release().await?)
    })
    .await
}

/// Client `n` needs locks `n` and `n + 1`, so it contends with both of its neighbours.
pub(super) async fn multi_lock(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, number| {
        let guards =
            MultiLock::new(client, [number, number + 1].map(|lock| format!("/locks/{lock}")))?.acquire().await?;
        for (_, guard) in guards.iter() {
            work_and_check_guard(run, || guard.status()).await?;
        }
        Ok(guards.release().await?)
    })
    .await
}

pub(super) async fn semaphore(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, _| {
        let lease = Semaphore::new(client, "/semaphore", 3)?.acquire().await?;
        work_and_check_guard(run, || lease.status()).await?;
        Ok(lease.release().await?)
    })
    .await
}

/// Each holder stores its fencing token in a transaction that requires the lock to be held.
pub(super) async fn fenced_writes(run: &Run) -> Fallible {
    run.unmetered_client.create("/token", b"").await?;
    repeat_on_contenders(run, async |client, _| {
        let guard = Lock::new(client, "/lock")?.acquire().await?;
        let token = guard.fencing_token().to_string();
        run.measure_call(guard.transaction().set_data("/token", token.as_bytes(), None)).await;
        Ok(guard.release().await?)
    })
    .await?;
    run.record_missing_writes(total_repetitions(run), run.data_write_count("/token").await?);
    Ok(())
}

/// The wall clock stands still, so the lease never expires and stays with its first holder.
pub(super) async fn time_lease(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, number| {
        let lease = TimeLease::new(client, "/lease", &number.to_string(), || SystemTime::UNIX_EPOCH)?;
        run.measure_call(lease.obtain_now(Duration::from_secs(60)).or_none()).await;
        run.sleep_ms(100).await;
        Ok(())
    })
    .await
}
