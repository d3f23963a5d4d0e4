//! Simulated programs that try locks, wait for them with a timeout, or revoke them.
//!
//! A `acquire_now` that misses a free lock counts as a failed call.
//!
//! Together, the cost programs call every public `async fn` of the lock recipes. So some calls here
//! are redundant, such as `guard.run` around work that also waits for `guard.lost()`.

use std::{cell::Cell, pin::pin, time::Duration};

use futures_util::future::{Either, select, try_join};
use zk_proto::{
    client::Client,
    recipes::{Lock, LockStatus, MultiLock, RwLock, Semaphore, revoke},
};

use super::locks::{repeat_on_contenders, work_and_check_guard};
use crate::run::{Fallible, Run, ensure};

/// Long enough for all other contenders to finish, even if the server's disk is slow.
const ACQUIRE_TIMEOUT: Duration = Duration::from_mins(2);

const FAULT_DELAY_MS: usize = 102;
/// An earlier fault, for a program whose clients make a single call.
const SHORT_FAULT_DELAY_MS: usize = 22;

/// Simulates 10 ms of work while a guard is held. Fails if `guard_lost` completes first. Returns
/// `Ok` early if `status_changed` completes first.
pub(super) async fn work_under_guard(run: &Run, guard_lost: impl Future, status_changed: impl Future) -> Fallible {
    match select(pin!(guard_lost), select(pin!(status_changed), pin!(run.sleep_ms(10)))).await {
        Either::Left(_) => Err("a guard is lost".into()),
        Either::Right(_) => Ok(()),
    }
}

/// Ten tasks of one client acquire the lock four times each. Even-numbered tasks call `acquire_now`
/// before they wait.
pub(super) async fn tasks_share_a_lock(run: &Run, client: &Client) -> Fallible {
    let lock = Lock::new(client, "/lock")?;
    let is_held = Cell::new(false);
    run.start_measuring_with_fault_at_ms(FAULT_DELAY_MS).await;
    let contend = async |task: usize| {
        for _ in 0..4 {
            let tried = if task % 2 == 0 { lock.acquire_now().or_none().await? } else { None };
            let guard = match tried {
                Some(guard) => guard,
                None => lock.acquire_within(ACQUIRE_TIMEOUT).await?,
            };
            ensure(!is_held.get(), "two tasks hold the lock")?;
            is_held.set(true);
            guard.run(work_under_guard(run, guard.lost(), guard.changed(LockStatus::Held))).await??;
            is_held.set(false);
        }
        Ok(())
    };
    run.measure_concurrently(0..run.scaled(10), contend).await.map(drop)
}

/// Calls `acquire_now` on an uncontended lock, each time right after dropping the previous guard.
/// That guard's node is deleted in the background, and must not make the next call miss the lock.
pub(super) async fn try_after_drop(run: &Run, client: &Client) -> Fallible {
    let lock = Lock::new(client, "/lock")?;
    run.start_measuring_with_fault_at_ms(FAULT_DELAY_MS).await;
    for _ in 0..20 {
        let guard = run.measure_wait(lock.acquire_now().or_none()).await?;
        run.record_call_outcome(guard.is_some());
    }
    Ok(())
}

/// An administrator revokes the lock from one holder after another, until every client has held it.
pub(super) async fn revocation(run: &Run) -> Fallible {
    let clients = run.connect_clients(5).await?;
    let administrator = run.connect_client().await?;
    let lock = Lock::new(&administrator, "/lock")?;
    let remaining = Cell::new(clients.len());
    run.start_measuring_with_fault_at_ms(FAULT_DELAY_MS).await;
    let hold = async |client| {
        let guard = Lock::new(client, "/lock")?.acquire().await?;
        guard.revoked().await;
        work_and_check_guard(run, || guard.status()).await?;
        guard.release().await?;
        remaining.set(remaining.get() - 1);
        Ok(())
    };
    let revoke_holders = async {
        while remaining.get() > 0 {
            run.sleep_ms(50).await;
            // `participants` alone would do, but `contenders` must be measured too.
            if lock.contenders().await?.is_empty() {
                continue;
            }
            if let Some(holder) = lock.participants().await?.first() {
                // Ignore errors, because the holder may have released the lock meanwhile.
                _ = revoke(&administrator, &holder.path).await;
            }
        }
        Ok(())
    };
    try_join(run.measure_concurrently(&clients, hold), revoke_holders).await.map(drop)
}

/// Each client waits only if its `try_*` call fails. Every fourth client takes the write lock, and
/// downgrades it to a read lock.
pub(super) async fn rw_lock_tries(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, number| {
        let lock = RwLock::new(client, "/lock")?;
        let reader = if number % 4 == 0 {
            let writer = match lock.write_now().or_none().await? {
                Some(writer) => writer,
                None => lock.write_within(ACQUIRE_TIMEOUT).await?,
            };
            writer.downgrade().await?
        } else {
            match lock.read_now().or_none().await? {
                Some(reader) => reader,
                None => lock.read_within(ACQUIRE_TIMEOUT).await?,
            }
        };
        ensure(!lock.contenders().await?.is_empty(), "the reader is not listed")?;
        work_and_check_guard(run, || reader.status()).await
    })
    .await
}

/// Client `n` needs locks `n` and `n + 1`. It waits for them only if `acquire_now` fails.
pub(super) async fn multi_lock_tries(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, number| {
        let locks = MultiLock::new(client, [number, number + 1].map(|lock| format!("/locks/{lock}")))?;
        let guards = match locks.acquire_now().or_none().await? {
            Some(guards) => guards,
            None => locks.acquire_within(ACQUIRE_TIMEOUT).await?,
        };
        let never_changed = std::future::pending::<()>();
        guards.run(work_under_guard(run, guards.lost(), never_changed)).await?
    })
    .await
}

/// Twenty clients try at once for one of a hundred free leases.
pub(super) async fn simultaneous_tries(run: &Run) -> Fallible {
    let clients = run.connect_clients(20).await?;
    run.start_measuring_with_fault_at_ms(SHORT_FAULT_DELAY_MS).await;
    let leases = run.measure_concurrently(&clients, async |client| {
        Ok(Semaphore::new(client, "/semaphore", 100)?.acquire_now().or_none().await?)
    });
    leases.await?.iter().for_each(|lease| run.record_call_outcome(lease.is_some()));
    Ok(())
}

/// Clients take one or two of four leases. A client's index selects the acquire method that it
/// uses.
pub(super) async fn several_leases(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, number| {
        let semaphore = Semaphore::new(client, "/semaphore", 4)?;
        let leases = match number % 3 {
            0 => semaphore.acquire_within(ACQUIRE_TIMEOUT).or_none().await?.map(|lease| vec![lease]),
            1 => semaphore.acquire_many_within(2, ACQUIRE_TIMEOUT).or_none().await?.map(Vec::from_iter),
            _ => match semaphore.acquire_many_now(2).or_none().await? {
                Some(leases) => Some(Vec::from_iter(leases)),
                None => Some(Vec::from_iter(semaphore.acquire_many(2).await?)),
            },
        };
        let leases = leases.ok_or("a contender has starved")?;
        ensure(semaphore.leases().await?.len() >= leases.len(), "the leases are not listed")?;
        let lease = &leases[0];
        lease.run(work_under_guard(run, lease.lost(), lease.changed(LockStatus::Held))).await?
    })
    .await
}
