//! Simulated programs that use groups, service discovery, barriers and partitions.

use std::cell::Cell;

use futures_util::future::{try_join, try_join_all};
use zk_proto::{
    client::Client,
    recipes::{
        Barrier, DoubleBarrier, Group, KeptNode, KeptState, Partitioner, Share,
        discovery::{Discovery, ServiceInstance, Strategy},
    },
};

use crate::run::{Fallible, Run, ensure, with_background};

const MEMBERS: usize = 20;

// Fault times, from the start of the measurement.
const MID_STARTUP_MS: usize = 22;
const MID_DEPLOY_MS: usize = 450;

/// Runs `start` concurrently for all members, each with its own client and name. Keeps the returned
/// handles alive until every `start` has finished.
async fn start_members<T>(run: &Run, start: impl AsyncFn(&Client, &str) -> Fallible<T>) -> Fallible {
    let clients = run.connect_clients(MEMBERS).await?;
    run.start_measuring_with_fault_at_ms(MID_STARTUP_MS).await;
    run.measure_concurrently(clients.iter().enumerate(), async |(number, client)| {
        start(client, &format!("m{number}")).await
    })
    .await?;
    Ok(())
}

/// Each member waits until it sees all others.
pub(super) async fn group(run: &Run) -> Fallible {
    start_members(run, async |client, name| {
        let group = Group::new(client, "/group")?;
        let membership = group.join(name, [0; 500])?;
        let members = group.members()?;
        run.wait_until(|| members.snapshot().is_ok_and(|view| view.len() == run.scaled(MEMBERS))).await;
        Ok((membership, members))
    })
    .await
}

/// Each instance waits until it sees all others.
pub(super) async fn discovery(run: &Run) -> Fallible {
    start_members(run, async |client, name| {
        let discovery = Discovery::new(client, "/services")?;
        let registration = discovery.register(&ServiceInstance::new("db", name).address(name))?;
        let directory = discovery.directory("db")?;
        run.wait_until(|| directory.snapshot().is_ok_and(|view| view.len() == run.scaled(MEMBERS))).await;
        Ok((registration, directory))
    })
    .await
}

/// Each of ten instances registers before its predecessor unregisters. A consumer picks an instance
/// after each change; finding none counts as a failed call.
pub(super) async fn rolling_deploy(run: &Run) -> Fallible {
    let register = |client: &Client, number: usize| {
        Discovery::new(client, "/services")?.register(&ServiceInstance::new("db", &format!("db-{number}")))
    };
    let clients = run.connect_clients(10).await?;
    // The initial instance gets a number that none of its replacements uses.
    let mut current = register(&run.connect_client().await?, clients.len())?;
    current.registered().await?;
    let consumer = Discovery::new(&run.connect_client().await?, "/services")?;
    let directory = consumer.directory("db")?;
    let provider = directory.provider(Strategy::RoundRobin);
    let mut view = provider.synced().await?;
    run.start_measuring_with_fault_at_ms(MID_DEPLOY_MS).await;

    let follow = async {
        while let Ok(next) = directory.changed(&view).await {
            view = next;
            run.record_call_outcome(provider.pick().is_ok());
        }
        Ok(())
    };
    let deploy = async {
        for (number, client) in clients.iter().enumerate() {
            let next = register(client, number)?;
            // Wait until the new instance's node exists. The loop uses `changed`, which cannot
            // fail, unlike `registered`.
            let mut state = next.state();
            while !matches!(state, KeptState::Present(_)) {
                state = next.changed(&state).await;
            }
            let previous = std::mem::replace(&mut current, next);
            previous.unregister().await?;
            run.sleep_ms(100).await;
        }
        ensure(consumer.services().await? == ["db"], "the service is not listed")?;
        ensure(!directory.synced().await?.is_empty(), "the directory is empty")
    };
    with_background(follow, run.measure_wait(deploy)).await
}

pub(super) async fn kept_node(run: &Run) -> Fallible {
    start_members(run, async |client, name| {
        let kept = KeptNode::new(client, &format!("/nodes/{name}"))?.data(name).keep();
        kept.established().await?;
        Ok(kept.remove().await?)
    })
    .await
}

/// The unmetered client removes the barrier after 100 ms.
pub(super) async fn barrier(run: &Run) -> Fallible {
    let barrier = Barrier::new(&run.unmetered_client, "/barrier")?;
    barrier.set().await?;
    let clients = run.connect_clients(MEMBERS).await?;
    run.start_measuring_with_fault_at_ms(MID_STARTUP_MS).await;
    let open = async {
        run.sleep_ms(100).await;
        Ok(barrier.remove().await?)
    };
    let wait = run.measure_concurrently(&clients, async |client| Ok(Barrier::new(client, "/barrier")?.wait().await?));
    try_join(open, wait).await.map(drop)
}

pub(super) async fn double_barrier(run: &Run) -> Fallible {
    start_members(run, async |client, _| {
        let guard = DoubleBarrier::new(client, "/barrier", run.scaled(MEMBERS))?.enter().await?;
        run.sleep_ms(100).await;
        Ok(guard.leave().await?)
    })
    .await
}

/// Five members share 30 partitions. Measures the time until each partition has a holder.
pub(super) async fn partitioner(run: &Run) -> Fallible {
    let partitions = Vec::from_iter((0..30).map(|number| format!("p{number}")));
    let clients = run.connect_clients(5).await?;
    let held = Cell::new(0);
    let hold = async |share: &Share| -> Fallible {
        loop {
            let partition = share.next().await?;
            held.set(held.get() + 1);
            partition.ended().await;
            held.set(held.get() - 1);
        }
    };
    let member = async |(number, client)| {
        let share = Partitioner::new(client, "/partitions", &partitions)?.join(&format!("m{number}"))?;
        // Each `hold` serves one partition at a time, and a member may be assigned all of them.
        try_join_all(partitions.iter().map(|_| hold(&share))).await
    };
    run.start_measuring_with_fault_at_ms(MID_STARTUP_MS).await;
    with_background(try_join_all(clients.iter().enumerate().map(member)), async {
        run.measure_wait(run.wait_until(|| held.get() == partitions.len())).await;
        Ok(())
    })
    .await
}
