//! Locks, semaphores, leases and barriers.

use zk_proto::recipes::locks::*;

use super::*;

const LEASES: u32 = 4;

pub(super) fn add(table: &mut Table) {
    locks(table);
    semaphore(table, "Semaphore", async |at| Ok(Semaphore::new(&at.client, &at.path, LEASES)?));
    semaphore(table, "Semaphore(kazoo)", async |at| {
        Ok(Semaphore::new(&at.client, &at.path, LEASES)?.layout(SemaphoreLayout::Kazoo))
    });
    semaphore(table, "Semaphore(node)", async |at| {
        let (maximum, _) = at.operator.create(&format!("{}-max", at.path), &LEASES.to_be_bytes()).await?;
        Ok(Semaphore::new(&at.client, &at.path, Maximum::Node(maximum.into()))?)
    });
    time_leases(table);
    barriers(table);
}

fn locks(table: &mut Table) {
    table
        .recipe("Lock", async |at| Ok(Lock::new(&at.client, &at.path)?))
        .call("acquire+release", CONTENDS, async |lock, _| lock.acquire().await?.release().await)
        .call("acquire_timeout", SUPERLINEAR, async |lock, _| lock.acquire_timeout(HOUR).await)
        .call("try_acquire", TRIES, async |lock, _| lock.try_acquire().await);
    table
        .recipe("Lock(prefix)", async |at| Ok(Lock::new(&at.client, &at.path)?.node_prefix("lock_")?))
        .call("acquire", SUPERLINEAR, async |lock, _| lock.acquire().await)
        .call("try_acquire", LINEAR, async |lock, _| lock.try_acquire().await);
    table
        .recipe("Lock(held)", async |at| {
            let lock = Lock::new(&at.client, &at.path)?;
            Ok((lock.acquire().await?, lock, at))
        })
        .call("contenders", LINEAR, async |(_, lock, _), _| lock.contenders().await)
        .call("participants", LINEAR, async |(_, lock, _), _| lock.participants().await)
        .call("transaction", LINEAR, async |(guard, ..), _| guard.transaction().set_data("/", b"", None).await)
        .call("revoke", LINEAR, async |(guard, _, at), _| revoke(&at.client, guard.path()).await);
    table
        .recipe("RwLock", async |at| Ok(RwLock::new(&at.client, &at.path)?))
        .call("read", CONTENDS, async |lock, _| lock.read().await)
        .call("read_timeout", SUPERLINEAR, async |lock, _| lock.read_timeout(HOUR).await)
        .call("try_read", SUPERLINEAR, async |lock, _| lock.try_read().await)
        .call("write+release", SUPERLINEAR, async |lock, _| lock.write().await?.release().await)
        .call("write+downgrade", CONTENDS, async |lock, _| lock.write().await?.downgrade().await)
        .call("write_timeout", SUPERLINEAR, async |lock, _| lock.write_timeout(HOUR).await)
        .call("try_write", LINEAR, async |lock, _| lock.try_write().await)
        .call("contenders", LINEAR, async |lock, _| lock.contenders().await);
    table
        .recipe("MultiLock", async |at| Ok(MultiLock::new(&at.client, [format!("{}-b", at.path), at.path])?))
        .call("acquire+release", CONTENDS, async |locks, _| locks.acquire().await?.release().await)
        .call("acquire_timeout", SUPERLINEAR, async |locks, _| locks.acquire_timeout(HOUR).await)
        .call("try_acquire", LINEAR, async |locks, _| locks.try_acquire().await);
}

fn semaphore(
    table: &mut Table,
    name: &'static str,
    open: impl AsyncFn(Place) -> Fallible<Semaphore> + Copy + Send + Sync + 'static,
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
    table.recipe("TimeLease", async |at| Ok(TimeLease::new(&at.client, &at.path, "host", wall_clock)?)).call(
        "try_obtain",
        CONTENDS,
        async |lease, _| lease.try_obtain(HOUR).await,
    );
    table
        .recipe("TimeLease(held)", async |at| {
            let lease = TimeLease::new(&at.client, &at.path, "host", wall_clock)?;
            _ = lease.try_obtain(HOUR).await?;
            Ok(lease)
        })
        .call("give_up", SUPERLINEAR, async |lease, _| lease.give_up().await);
    table
        .recipe("MultiTimeLease", async |at| Ok(MultiTimeLease::new(&at.client, &at.path, 2, "host", wall_clock)?))
        .call("try_obtain", SUPERLINEAR, async |leases, _| leases.try_obtain(HOUR).await);
}

fn barriers(table: &mut Table) {
    table.recipe("Barrier", async |at| Ok(Barrier::new(&at.client, &at.path)?)).call(
        "set",
        LINEAR,
        async |barrier, _| barrier.set().await,
    );
    table.recipe("Barrier(ephemeral)", async |at| Ok(Barrier::new(&at.client, &at.path)?.ephemeral())).call(
        "set",
        TRIES,
        async |barrier, _| barrier.set().await,
    );
    table
        .recipe("Barrier(set)", async |at| {
            Barrier::new(&at.operator, &at.path)?.set().await?;
            Ok(Barrier::new(&at.client, &at.path)?)
        })
        .call("wait+is_set+remove", LINEAR, async |barrier, _| {
            // The read puts the removal behind the first requests of the other waiters.
            let remove = async { Ok(barrier.is_set().await? && barrier.remove().await?) };
            futures_util::future::try_join(barrier.wait(), remove).await
        });
    table
        .recipe("DoubleBarrier", async |at| Ok(DoubleBarrier::new(&at.client, &at.path, at.calls)?))
        .call("enter+leave", CONTENDS, async |barrier, _| barrier.enter().await?.leave().await)
        .call("enter_timeout+leave", SUPERLINEAR, async |barrier, _| {
            Fallible::Ok(barrier.enter_timeout(HOUR).await?.ok_or("timed out")?.leave().await?)
        });
}
