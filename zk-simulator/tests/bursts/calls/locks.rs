//! The burst table's rows for locks, semaphores, leases and barriers.
//!
//! `recipe` sets up a recipe. Each `call` names a method that is started many times at once, and
//! how its cost is [`Expected`] to grow with the number of calls. A guard that a call returns is
//! dropped at once.
//!
//! `LINEAR` and `SUPERLINEAR` describe calls on one shared path. `TRIES` is `LINEAR`, and
//! `CONTENDS` is `SUPERLINEAR`, with a second measurement: each call gets its own path, and holds
//! one ephemeral node there.
//!
//! `target.client` is the measured client. `target.operator` prepares nodes, and is not counted.

use zk_proto::recipes::locks::*;

use super::*;

const LEASES: u32 = 4;

pub(super) fn add(table: &mut Table) {
    locks(table);
    semaphore(table, "Semaphore", async |target| Ok(Semaphore::new(&target.client, &target.path, LEASES)?));
    semaphore(table, "Semaphore(kazoo)", async |target| {
        Ok(Semaphore::new(&target.client, &target.path, LEASES)?.layout(SemaphoreLayout::Kazoo))
    });
    semaphore(table, "Semaphore(node)", async |target| {
        let (maximum, _) = target.operator.create(&format!("{}-max", target.path), &LEASES.to_be_bytes()).await?;
        Ok(Semaphore::new(&target.client, &target.path, Maximum::Node(maximum.into()))?)
    });
    time_leases(table);
    barriers(table);
}

struct HeldLock {
    guard: LockGuard,
    lock: Lock,
    target: Target,
}

fn locks(table: &mut Table) {
    table
        .recipe("Lock", async |target| Ok(Lock::new(&target.client, &target.path)?))
        .call("acquire+release", CONTENDS, async |lock, _| lock.acquire().await?.release().await)
        .call("acquire_timeout", SUPERLINEAR, async |lock, _| lock.acquire_timeout(HOUR).await)
        .call("try_acquire", TRIES, async |lock, _| lock.try_acquire().await);
    table
        .recipe("Lock(prefix)", async |target| Ok(Lock::new(&target.client, &target.path)?.node_prefix("lock_")?))
        .call("acquire", SUPERLINEAR, async |lock, _| lock.acquire().await)
        .call("try_acquire", LINEAR, async |lock, _| lock.try_acquire().await);
    table
        .recipe("Lock(held)", async |target| {
            let lock = Lock::new(&target.client, &target.path)?;
            Ok(HeldLock { guard: lock.acquire().await?, lock, target })
        })
        .call("contenders", LINEAR, async |held, _| held.lock.contenders().await)
        .call("participants", LINEAR, async |held, _| held.lock.participants().await)
        .call("transaction", LINEAR, async |held, _| held.guard.transaction().set_data("/", b"", None).await)
        .call("revoke", LINEAR, async |held, _| revoke(&held.target.client, held.guard.path()).await);
    table
        .recipe("RwLock", async |target| Ok(RwLock::new(&target.client, &target.path)?))
        .call("read", CONTENDS, async |lock, _| lock.read().await)
        .call("read_timeout", SUPERLINEAR, async |lock, _| lock.read_timeout(HOUR).await)
        .call("try_read", SUPERLINEAR, async |lock, _| lock.try_read().await)
        .call("write+release", SUPERLINEAR, async |lock, _| lock.write().await?.release().await)
        .call("write+downgrade", CONTENDS, async |lock, _| lock.write().await?.downgrade().await)
        .call("write_timeout", SUPERLINEAR, async |lock, _| lock.write_timeout(HOUR).await)
        .call("try_write", LINEAR, async |lock, _| lock.try_write().await)
        .call("contenders", LINEAR, async |lock, _| lock.contenders().await);
    table
        .recipe("MultiLock", async |target| {
            Ok(MultiLock::new(&target.client, [format!("{}-b", target.path), target.path])?)
        })
        .call("acquire+release", CONTENDS, async |locks, _| locks.acquire().await?.release().await)
        .call("acquire_timeout", SUPERLINEAR, async |locks, _| locks.acquire_timeout(HOUR).await)
        .call("try_acquire", LINEAR, async |locks, _| locks.try_acquire().await);
}

fn semaphore(
    table: &mut Table,
    name: &'static str,
    open: impl AsyncFn(Target) -> Fallible<Semaphore> + Copy + Send + Sync + 'static,
) {
    table
        .recipe(name, open)
        .call("acquire+release", SUPERLINEAR, async |pool, _| Fallible::Ok(pool.acquire().await?.release().await?))
        .call("acquire_timeout", SUPERLINEAR, async |pool, _| pool.acquire_timeout(HOUR).await)
        .call("acquire_many", SUPERLINEAR, async |pool, _| pool.acquire_many(2).await)
        .call("acquire_many_timeout", SUPERLINEAR, async |pool, _| pool.acquire_many_timeout(2, HOUR).await)
        .call("try_acquire", TRIES, async |pool, _| pool.try_acquire().await)
        .call("try_acquire_many", LINEAR, async |pool, _| pool.try_acquire_many(2).await)
        .call("leases", LINEAR, async |pool, _| pool.leases().await);
}

fn time_leases(table: &mut Table) {
    table
        .recipe("TimeLease", async |target| Ok(TimeLease::new(&target.client, &target.path, "host", wall_clock)?))
        .call("try_obtain", CONTENDS, async |lease, _| lease.try_obtain(HOUR).await);
    table
        .recipe("TimeLease(held)", async |target| {
            let lease = TimeLease::new(&target.client, &target.path, "host", wall_clock)?;
            _ = lease.try_obtain(HOUR).await?;
            Ok(lease)
        })
        .call("give_up", SUPERLINEAR, async |lease, _| lease.give_up().await);
    table
        .recipe("MultiTimeLease", async |target| {
            Ok(MultiTimeLease::new(&target.client, &target.path, 2, "host", wall_clock)?)
        })
        .call("try_obtain", SUPERLINEAR, async |leases, _| leases.try_obtain(HOUR).await);
}

fn barriers(table: &mut Table) {
    table.recipe("Barrier", async |target| Ok(Barrier::new(&target.client, &target.path)?)).call(
        "set",
        LINEAR,
        async |barrier, _| barrier.set().await,
    );
    table
        .recipe("Barrier(ephemeral)", async |target| Ok(Barrier::new(&target.client, &target.path)?.ephemeral()))
        .call("set", TRIES, async |barrier, _| barrier.set().await);
    table
        .recipe("Barrier(set)", async |target| {
            Barrier::new(&target.operator, &target.path)?.set().await?;
            Ok(Barrier::new(&target.client, &target.path)?)
        })
        .call("wait+is_set+remove", LINEAR, async |barrier, _| {
            // `is_set` takes a round trip, so all calls have begun to wait before the removal.
            let remove = async { Ok(barrier.is_set().await? && barrier.remove().await?) };
            futures_util::future::try_join(barrier.wait(), remove).await
        });
    table
        .recipe("DoubleBarrier", async |target| Ok(DoubleBarrier::new(&target.client, &target.path, target.calls)?))
        .call("enter+leave", CONTENDS, async |barrier, _| barrier.enter().await?.leave().await)
        .call("enter_timeout+leave", SUPERLINEAR, async |barrier, _| {
            Fallible::Ok(barrier.enter_timeout(HOUR).await?.ok_or("timed out")?.leave().await?)
        });
}
