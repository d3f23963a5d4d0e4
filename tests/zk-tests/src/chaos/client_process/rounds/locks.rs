//! Rounds of locks, leases, barriers and elections.

use std::time::{Duration, SystemTime};

use smol::future::try_zip;
use zk_proto::recipes::{
    Barrier, DoubleBarrier, LeaderLatch, LeaderObserver, Lock, MultiLock, MultiTimeLease, RwLock, Semaphore, TimeLease,
};

use super::round::{Round, Verdict, check_equal};

/// Longer than any run.
const LEASE_TIME: Duration = Duration::from_hours(24);

pub(super) async fn lock(round: &Round) -> Verdict {
    let guard = Lock::new(&round.actor, &round.path)?.acquire().await?;
    round.linger().await?;
    let rival = Lock::new(&round.witness, &round.path)?;
    let second = rival.acquire_now().or_none().await?;
    round.check_sole_holder(guard.transaction(), second.is_some()).await?;
    let (next, ()) = try_zip(rival.acquire(), guard.release()).await?;
    Ok(next.release().await?)
}

pub(super) async fn rw_lock(round: &Round) -> Verdict {
    let writer = RwLock::new(&round.actor, &round.path)?.write().await?;
    round.linger().await?;
    let rival = RwLock::new(&round.witness, &round.path)?;
    let second = rival.read_now().or_none().await?;
    round.check_sole_holder(writer.transaction(), second.is_some()).await?;
    let (next, ()) = try_zip(rival.read(), writer.release()).await?;
    Ok(next.release().await?)
}

pub(super) async fn semaphore(round: &Round) -> Verdict {
    let lease = Semaphore::new(&round.actor, &round.path, 1)?.acquire().await?;
    round.linger().await?;
    let rival = Semaphore::new(&round.witness, &round.path, 1)?;
    let second = rival.acquire_now().or_none().await?;
    round.check_sole_holder(lease.transaction(), second.is_some()).await?;
    lease.release().await?;
    Ok(rival.acquire().await?.release().await?)
}

pub(super) async fn multi_lock(round: &Round) -> Verdict {
    let guard = MultiLock::new(&round.actor, [round.child("a"), round.child("b")])?.acquire().await?;
    round.linger().await?;
    let rival = MultiLock::new(&round.witness, [round.child("b"), round.child("c")])?;
    let second = rival.acquire_now().or_none().await?;
    round.check_sole_holder(guard.transaction(), second.is_some()).await?;
    let (next, ()) = try_zip(rival.acquire(), guard.release()).await?;
    Ok(next.release().await?)
}

pub(super) async fn time_leases(round: &Round) -> Verdict {
    let single = |client, holder| TimeLease::new(client, &round.child("single"), holder, SystemTime::now);
    let several = |client, holder| MultiTimeLease::new(client, &round.child("several"), 2, holder, SystemTime::now);
    let first = single(&round.actor, "actor")?.obtain_now(LEASE_TIME).or_none().await?;
    check_equal("a free lease is obtained", first.is_some(), true)?;
    let first_slot = several(&round.actor, "actor")?.obtain_now(LEASE_TIME).or_none().await?;
    check_equal("one of two free leases is obtained", first_slot.is_some(), true)?;
    round.linger().await?;
    let second = single(&round.witness, "witness")?.obtain_now(LEASE_TIME).or_none().await?;
    check_equal("the lease is still held", second.is_none(), true)?;
    let second_slot = several(&round.witness, "witness")?.obtain_now(LEASE_TIME).or_none().await?;
    let free_slot = first_slot.map(|(slot, _)| 1 - slot);
    check_equal("the second holder's lease", second_slot.map(|(slot, _)| slot), free_slot)
}

pub(super) async fn barrier(round: &Round) -> Verdict {
    let barrier = Barrier::new(&round.actor, &round.path)?;
    barrier.set().await?;
    round.linger().await?;
    let waiter = Barrier::new(&round.witness, &round.path)?;
    check_equal("the barrier is set", waiter.is_set().await?, true)?;
    try_zip(waiter.wait(), barrier.remove()).await?;
    Ok(())
}

pub(super) async fn double_barrier(round: &Round) -> Verdict {
    let first = DoubleBarrier::new(&round.actor, &round.path, 2)?;
    let second = DoubleBarrier::new(&round.witness, &round.path, 2)?;
    let (first, second) = try_zip(first.enter(), second.enter()).await?;
    round.linger().await?;
    try_zip(first.leave(), second.leave()).await?;
    Ok(())
}

pub(super) async fn election(round: &Round) -> Verdict {
    let observation = LeaderObserver::new(&round.witness, &round.path)?.observe();
    let is_observed = |name: &str| Ok(observation.leader()?.is_some_and(|leader| leader.data == name));
    let leader = LeaderLatch::new(&round.actor, &round.path)?.data("actor").campaign();
    let term = leader.gained().await?.clone();
    round.wait_until(|| is_observed("actor")).await?;
    let rival = LeaderLatch::new(&round.witness, &round.path)?.data("witness").campaign();
    round.linger().await?;
    let has_rival_led = rival.is_leading();
    round.check_sole_holder(leader.transaction(&term), has_rival_led).await?;
    drop(leader);
    _ = rival.gained().await?;
    round.wait_until(|| is_observed("witness")).await
}
