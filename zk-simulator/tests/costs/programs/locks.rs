//! Locks, leases and elections.

use std::time::{Duration, SystemTime};

use zk_proto::{
    client::Client,
    recipes::{LeaderLatch, LeaderObserver, Lock, LockStatus, MultiLock, RwLock, Semaphore, TimeLease},
};

use crate::run::{Fallible, Run, ensure};

/// Eight clients take four turns each. The wait lasts until all have finished.
pub(super) async fn contend(run: &Run, turn: impl AsyncFn(&Client, usize) -> Fallible) -> Fallible {
    let clients = run.clients(8).await?;
    run.begin(102).await;
    let take_turns = async |(number, client)| {
        for _ in 0..4 {
            turn(client, number).await?;
        }
        Ok(())
    };
    run.each(clients.iter().enumerate(), take_turns).await.map(drop)
}

/// Works for a moment under a guard.
async fn work(run: &Run, status: impl Fn() -> LockStatus) -> Fallible {
    run.sleep(10).await;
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

/// Each client shares a lock with each of its two neighbours.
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
        let lease = Semaphore::new(client, "/semaphore", 3)?.acquire().await?;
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
    .await
}

pub(super) async fn time_lease(run: &Run) -> Fallible {
    contend(run, async |client, number| {
        let lease = TimeLease::new(client, "/lease", &number.to_string(), || SystemTime::UNIX_EPOCH)?;
        run.call(lease.try_obtain(Duration::from_secs(60))).await;
        run.sleep(100).await;
        Ok(())
    })
    .await
}

pub(super) async fn leader_latch(run: &Run) -> Fallible {
    contend(run, async |client, _| {
        let candidate = LeaderLatch::new(client, "/election")?.campaign();
        candidate.gained().await?;
        run.sleep(10).await;
        Ok(())
    })
    .await
}

/// Twenty observers follow five leaders. A wait lasts until all of them know the next one.
pub(super) async fn leader_observer(run: &Run) -> Fallible {
    let mut observations = Vec::new();
    for client in run.clients(20).await? {
        observations.push(LeaderObserver::new(&client, "/election")?.observe());
    }
    let latch = LeaderLatch::new(&run.operator, "/election")?;
    let mut candidates = Vec::from_iter((0..5).map(|_| latch.campaign()));
    run.begin(102).await;
    while !candidates.is_empty() {
        let former = observations[0].leader();
        candidates.retain(|candidate| candidate.leadership().term().is_none());
        let is_news = |leader: Option<_>| leader != former && leader.is_none() == candidates.is_empty();
        run.timed(run.until(|| observations.iter().all(|observation| is_news(observation.leader())))).await;
        run.sleep(50).await;
    }
    Ok(())
}
