//! Locks, semaphores, leases and barriers. The reader waits for the writer, and then takes over.

use zk_blocking::{
    ErrorKind,
    recipes::{
        Barrier, Count, DoubleBarrier, DoubleBarrierLayout, Lock, LockLayout, Maximum, MultiLock, MultiTimeLease,
        RwLock, RwLockLayout, Semaphore, SemaphoreLayout, SharedCount, TimeLease,
    },
};

use crate::{Fallible, HOUR, Process, noon};

pub(crate) fn cases(process: &Process) -> Fallible {
    let client = &process.client;
    for layout in [LockLayout::Curator, LockLayout::Kazoo, LockLayout::GoZookeeper] {
        lock(process, Lock::new(client, &format!("/lock-{layout:?}"))?.layout(layout));
        multi_lock(process, layout)?;
    }
    lock(process, Lock::new(client, "/lock-prefix")?.node_prefix("V_")?);
    lock(process, Lock::new(client, "/lock-fast-handover")?.fast_handover());
    for layout in [RwLockLayout::Curator, RwLockLayout::Kazoo] {
        rw_lock(process, layout)?;
    }
    for layout in [SemaphoreLayout::Curator, SemaphoreLayout::Kazoo] {
        semaphore(process, &Semaphore::new(client, &format!("/semaphore-{layout:?}"), 3)?.layout(layout));
    }
    semaphore_maximums(process)?;
    time_leases(process)?;
    barrier(process, &Barrier::new(client, "/barrier")?);
    barrier(process, &Barrier::new(client, "/barrier-ephemeral")?.ephemeral());
    for layout in [DoubleBarrierLayout::Curator, DoubleBarrierLayout::Kazoo] {
        double_barrier(process, layout)?;
    }
    Ok(())
}

fn lock(process: &Process, lock: Lock) {
    let lock = lock.data(&process.role);
    process.case(lock.path(), async { Ok(lock.acquire().await?) }, async {
        assert!(lock.acquire_now().or_none().await?.is_none());
        let holder = lock.participants().await?.remove(0);
        assert_eq!(holder.id(), "writer");
        process.release_writer();
        assert!(lock.acquire().await?.fencing_token() > holder.token);
        Ok(())
    });
}

fn multi_lock(process: &Process, layout: LockLayout) -> Fallible {
    let path = format!("/multi-lock-{layout:?}");
    let lock = MultiLock::new(&process.client, [format!("{path}/a"), format!("{path}/b")])?.layout(layout);
    process.case(&path, async { Ok(lock.acquire().await?) }, async {
        assert!(lock.acquire_now().or_none().await?.is_none());
        process.release_writer();
        Ok(lock.acquire().await?.release().await?)
    });
    Ok(())
}

fn rw_lock(process: &Process, layout: RwLockLayout) -> Fallible {
    for held in ["read", "write", "downgraded"] {
        let lock = RwLock::new(&process.client, &format!("/rw-lock-{layout:?}-{held}"))?.layout(layout);
        let write = async {
            Ok(match held {
                "read" => (Some(lock.read().await?), None),
                "write" => (None, Some(lock.write().await?)),
                _ => (Some(lock.write().await?.downgrade().await?), None),
            })
        };
        process.case(lock.path(), write, async {
            let shared = lock.read_now().or_none().await?;
            assert_eq!(shared.is_some(), held != "write");
            if let Some(guard) = shared {
                guard.release().await?;
            }
            assert!(lock.write_now().or_none().await?.is_none());
            process.release_writer();
            Ok(lock.write().await?.release().await?)
        });
    }
    Ok(())
}

/// `semaphore` has three leases.
fn semaphore(process: &Process, semaphore: &Semaphore) {
    process.case(semaphore.path(), async { Ok(semaphore.acquire_many(2).await?) }, async {
        assert_eq!(semaphore.leases().await?.len(), 2);
        let _last = semaphore.acquire_now().or_none().await?.ok_or("no lease is left")?;
        assert!(semaphore.acquire_now().or_none().await?.is_none());
        process.release_writer();
        assert_eq!(semaphore.acquire_many(2).await?.len(), 2);
        Ok(())
    });
}

fn semaphore_maximums(process: &Process) -> Fallible {
    let client = &process.client;
    let kazoo = |max: u32| Semaphore::new(client, "/kazoo-maximum", max).map(|new| new.layout(SemaphoreLayout::Kazoo));
    process.case("/kazoo-maximum", async { Ok(kazoo(12)?.acquire().await?) }, async {
        let refused = kazoo(13)?.acquire_now().await.err();
        assert_eq!(refused, Some(ErrorKind::OtherMaximum { stored: 12, max: 13 }.into()));
        Ok(())
    });

    let semaphore = Semaphore::new(client, "/semaphore-with-count", Maximum::Node("/maximum".into()))?;
    let write = async {
        SharedCount::new(client, "/maximum", Count)?.set(&2).await?;
        Ok(semaphore.acquire().await?)
    };
    process.case(semaphore.path(), write, async {
        let _last = semaphore.acquire_now().or_none().await?.ok_or("no lease is left")?;
        assert!(semaphore.acquire_now().or_none().await?.is_none());
        Ok(())
    });
    Ok(())
}

fn time_leases(process: &Process) -> Fallible {
    let lease_at = |now| TimeLease::new(&process.client, "/time-lease", &process.role, move || now);
    process.case("/time-lease", async { Ok(lease_at(noon())?.obtain_now(HOUR).await?) }, async {
        let refused = lease_at(noon())?.obtain_now(HOUR).await.err().ok_or("the lease is not held")?;
        let ErrorKind::NotAcquired { holder, until, .. } = refused.kind() else { return Err(refused.into()) };
        assert_eq!((holder.as_deref(), *until), (Some("writer"), Some(noon() + HOUR)));
        lease_at(noon() + 2 * HOUR)?.obtain_now(HOUR).await?;
        Ok(())
    });

    let leases = MultiTimeLease::new(&process.client, "/multi-time-lease", 2, &process.role, noon)?;
    process.case("/multi-time-lease", async { Ok(leases.obtain_now(HOUR).await?) }, async {
        assert_eq!(leases.obtain_now(HOUR).await?, (1, noon() + HOUR));
        Ok(())
    });
    Ok(())
}

fn barrier(process: &Process, barrier: &Barrier) {
    process.case(barrier.path(), async { Ok(barrier.set().await?) }, async {
        assert!(barrier.is_set().await?);
        assert!(barrier.remove().await?);
        Ok(barrier.wait().await?)
    });
}

fn double_barrier(process: &Process, layout: DoubleBarrierLayout) -> Fallible {
    // The reader waits for more members than exist, so it enters only if it finds the barrier open.
    let members = if process.role == "writer" { 1 } else { 3 };
    let barrier = DoubleBarrier::new(&process.client, &format!("/double-barrier-{layout:?}"), members)?.layout(layout);
    process.case(barrier.path(), async { Ok(barrier.enter().await?) }, async {
        let inside = barrier.enter().await?;
        process.release_writer();
        Ok(inside.leave().await?)
    });
    Ok(())
}
