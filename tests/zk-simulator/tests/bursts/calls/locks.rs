//! The burst table's rows for locks, semaphores, leases and barriers.
//!
//! * Calls that queue at a shared path are `Linear` if they share a contender. The others are
//!   `Superlinear`: each of N contenders creates a node, and lists up to N nodes to find its place.
//! * On separate paths, nothing contends, and the calls are `NodePerCall`: the traffic is linear,
//!   but the session holds an ephemeral node for each call. That limits the size of a burst,
//!   because the transaction that ends the session must have room for all their paths.
//! * Calls such as `acquire_now` are `Linear` even at a shared path. The client lets only as many
//!   of them create a node as could succeed together: one, for an exclusive lock.

use zk_proto::recipes::locks::*;

use super::*;

/// The capacity of each semaphore. It is below the size of any burst, so the calls contend.
const LEASES: u32 = 4;

pub(super) fn add(table: &mut Table) {
    locks(table);
    semaphore(table, "Semaphore", async |target| Ok(Semaphore::new(&target.client, &target.path, LEASES)?));
    semaphore(table, "Semaphore(kazoo)", async |target| {
        Ok(Semaphore::new(&target.client, &target.path, LEASES)?.layout(SemaphoreLayout::Kazoo))
    });
    semaphore(table, "Semaphore(node)", async |target| {
        // This semaphore reads its capacity from a node.
        let (maximum_path, _) =
            target.unmetered_client.create(&format!("{}-max", target.path), &LEASES.to_be_bytes()).await?;
        Ok(Semaphore::new(&target.client, &target.path, Maximum::Node(maximum_path.into()))?)
    });
    time_leases(table);
    single_jobs(table);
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
        .burst("acquire+release", &[Shared(Linear), Separate(NodePerCall)], async |lock, _| {
            lock.acquire().await?.release().await
        })
        .burst("acquire_within", &[Shared(Linear)], async |lock, _| lock.acquire_within(HOUR).or_none().await)
        .burst("acquire_now", &[Shared(Linear), Separate(NodePerCall)], async |lock, _| {
            lock.acquire_now().or_none().await
        });
    table
        .recipe("Lock(prefix)", async |target| Ok(Lock::new(&target.client, &target.path)?.node_prefix("lock_")?))
        .burst("acquire", &[InTurn], async |lock, _| lock.acquire().await)
        .burst("acquire_now", &[Shared(Linear)], async |lock, _| lock.acquire_now().or_none().await);
    // These calls add no contender, so the queue has one node however many of them run.
    table
        .recipe("Lock(held)", async |target| {
            let lock = Lock::new(&target.client, &target.path)?;
            Ok(HeldLock { guard: lock.acquire().await?, lock, target })
        })
        .burst("contenders", &[Shared(Linear)], async |held, _| held.lock.contenders().await)
        .burst("participants", &[Shared(Linear)], async |held, _| held.lock.participants().await)
        .burst("transaction", &[Shared(Linear)], async |held, _| {
            held.guard.transaction().set_data("/", b"", None).await
        })
        .burst("revoke", &[Shared(Linear)], async |held, _| revoke(&held.target.client, held.guard.path()).await);
    table
        .recipe("RwLock", async |target| Ok(RwLock::new(&target.client, &target.path)?))
        .burst("read", &[Shared(Superlinear), Separate(NodePerCall)], async |lock, _| lock.read().await)
        .burst("read_within", &[Shared(Superlinear)], async |lock, _| lock.read_within(HOUR).or_none().await)
        // Readers share the lock, so every `read_now` can succeed, and each creates a node.
        .burst("read_now", &[Shared(Superlinear)], async |lock, _| lock.read_now().or_none().await)
        .burst("write+release", &[Shared(Superlinear)], async |lock, _| lock.write().await?.release().await)
        .burst("write+downgrade", &[Shared(Superlinear), Separate(NodePerCall)], async |lock, _| {
            lock.write().await?.downgrade().await
        })
        .burst("write_within", &[Shared(Superlinear)], async |lock, _| lock.write_within(HOUR).or_none().await)
        .burst("write_now", &[Shared(Linear)], async |lock, _| lock.write_now().or_none().await)
        .burst("contenders", &[Shared(Linear)], async |lock, _| lock.contenders().await);
    table
        .recipe("MultiLock", async |target| {
            Ok(MultiLock::new(&target.client, [format!("{}-b", target.path), target.path])?)
        })
        .burst("acquire+release", &[InTurn, Separate(NodePerCall)], async |locks, _| {
            locks.acquire().await?.release().await
        })
        .burst("acquire_within", &[InTurn], async |locks, _| locks.acquire_within(HOUR).or_none().await)
        .burst("acquire_now", &[Shared(Linear)], async |locks, _| locks.acquire_now().or_none().await);
}

fn semaphore(
    table: &mut Table,
    name: &'static str,
    open: impl AsyncFn(Target) -> Fallible<Semaphore> + Copy + Send + Sync + 'static,
) {
    table
        .recipe(name, open)
        .burst("acquire+release", &[Shared(Linear)], async |semaphore, _| {
            Fallible::Ok(semaphore.acquire().await?.release().await?)
        })
        .burst("acquire_within", &[Shared(Linear)], async |semaphore, _| semaphore.acquire_within(HOUR).or_none().await)
        .burst("acquire_many", &[InTurn], async |semaphore, _| semaphore.acquire_many(2).await)
        .burst("acquire_many_within", &[InTurn], async |semaphore, _| {
            semaphore.acquire_many_within(2, HOUR).or_none().await
        })
        .burst("acquire_now", &[Shared(Linear), Separate(NodePerCall)], async |semaphore, _| {
            semaphore.acquire_now().or_none().await
        })
        .burst("acquire_many_now", &[Shared(Linear)], async |semaphore, _| {
            semaphore.acquire_many_now(2).or_none().await
        })
        .burst("leases", &[Shared(Linear)], async |semaphore, _| semaphore.leases().await);
}

/// A time lease is a record that a `Lock` protects. Every call waits for that lock, even
/// `obtain_now` and `give_up`, so they grow as `Lock::acquire` does.
fn single_jobs(table: &mut Table) {
    table.recipe("jobs", async |target| Ok(target)).burst("run_once", &[Separate(NodePerCall)], async |target, _| {
        run_once(&target.client, &target.path, async |_| Fallible::Ok(())).await
    });
}

fn time_leases(table: &mut Table) {
    table
        .recipe("TimeLease", async |target| Ok(TimeLease::new(&target.client, &target.path, "host", wall_clock)?))
        .burst("obtain_now", &[InTurn, Separate(NodePerCall)], async |lease, _| lease.obtain_now(HOUR).await);
    table
        .recipe("TimeLease(held)", async |target| {
            let lease = TimeLease::new(&target.client, &target.path, "host", wall_clock)?;
            lease.obtain_now(HOUR).await?;
            Ok(lease)
        })
        .burst("give_up", &[InTurn], async |lease, _| lease.give_up().await);
    table
        .recipe("MultiTimeLease", async |target| {
            Ok(MultiTimeLease::new(&target.client, &target.path, 2, "host", wall_clock)?)
        })
        .burst("obtain_now", &[InTurn], async |leases, _| leases.obtain_now(HOUR).await);
}

fn barriers(table: &mut Table) {
    table.recipe("Barrier", async |target| Ok(Barrier::new(&target.client, &target.path)?)).burst(
        "set",
        &[Shared(Linear)],
        async |barrier, _| barrier.set().await,
    );
    table
        .recipe("Barrier(ephemeral)", async |target| Ok(Barrier::new(&target.client, &target.path)?.ephemeral()))
        .burst("set", &[Shared(Linear), Separate(NodePerCall)], async |barrier, _| barrier.set().await);
    table
        .recipe("Barrier(set)", async |target| {
            Barrier::new(&target.unmetered_client, &target.path)?.set().await?;
            Ok(Barrier::new(&target.client, &target.path)?)
        })
        .burst("wait+is_set+remove", &[Shared(Linear)], async |barrier, _| {
            // `is_set` takes a round trip, so all calls have begun to wait before the removal.
            let remove = async { Ok(barrier.is_set().await? && barrier.remove().await?) };
            futures_util::future::try_join(barrier.wait(), remove).await
        });
    // The barrier opens when all calls on its path have entered: `target.calls` is the size of the
    // burst on a shared path, and 1 on separate paths. Members list each other, as contenders do.
    table
        .recipe("DoubleBarrier", async |target| Ok(DoubleBarrier::new(&target.client, &target.path, target.calls)?))
        .burst("enter+leave", &[Shared(Superlinear), Separate(NodePerCall)], async |barrier, _| {
            barrier.enter().await?.leave().await
        })
        .burst("enter_within+leave", &[Shared(Superlinear)], async |barrier, _| {
            barrier.enter_within(HOUR).await?.leave().await
        });
}
