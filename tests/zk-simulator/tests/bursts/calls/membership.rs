//! The burst table's rows for elections, registrations and caches.

use zk_proto::recipes::{
    discovery::{Discovery, ServiceInstance, Strategy},
    *,
};

use super::*;

pub(super) fn add(table: &mut Table) {
    elections(table);
    registrations(table);
    caches(table);
}

/// An election that `candidate` has already won, for the calls that need a leader.
struct Leader {
    latch: LeaderLatch,
    observer: LeaderObserver,
    candidate: Candidate,
    term: Term,
}

fn elections(table: &mut Table) {
    // Each candidate lists all candidates of its election, so a shared path has quadratic traffic.
    table
        .recipe("LeaderLatch", async |target| Ok(LeaderLatch::new(&target.client, &target.path)?))
        .burst("campaign+gained", &[Shared(Superlinear), Separate(NodePerCall)], async |latch, _| {
            latch.campaign().gained().await.map(drop)
        })
        .burst("campaign+lead", &[Shared(Superlinear)], async |latch, _| latch.campaign().lead(|_| async {}).await);
    table
        .recipe("LeaderLatch(leading)", async |target| {
            let latch = LeaderLatch::new(&target.client, &target.path)?;
            let candidate = latch.campaign();
            let term = candidate.gained().await?.clone();
            Ok(Leader { latch, observer: LeaderObserver::new(&target.client, &target.path)?, candidate, term })
        })
        .burst("participants", &[Shared(Linear)], async |leader, _| leader.latch.participants().await)
        .burst("proclaim", &[Shared(Linear)], async |leader, text| {
            leader.candidate.proclaim(&leader.term, text.as_bytes()).await
        })
        .burst("epoch", &[Shared(Linear)], async |leader, _| leader.candidate.epoch(&leader.term, "/epoch").await)
        .burst("observe+changed", &[Shared(Linear)], async |leader, _| {
            let observation = leader.observer.observe();
            Fallible::Ok(observation.changed(&observation.now()).await)
        });
}

fn registrations(table: &mut Table) {
    table.recipe("KeptNode", create_node_with_child).burst(
        "keep+established+remove",
        &[Shared(NodePerCall)],
        async |target, name| {
            let kept = KeptNode::new(&target.client, &format!("{}/{name}", target.path))?.keep();
            kept.established().await?;
            kept.remove().await
        },
    );
    table
        .recipe("Group", async |target| Ok(Group::new(&target.client, &target.path)?))
        .burst("join+joined+leave", &[Shared(NodePerCall)], async |group, id| {
            let membership = group.join(&id, b"")?;
            membership.joined().await?;
            membership.leave().await
        })
        .burst("members+synced", &[Separate(Linear)], async |group, _| group.members()?.synced().await);
    table
        .recipe("Discovery", async |target| Ok(Discovery::new(&target.client, &target.path)?))
        .burst("register+registered+unregister", &[Shared(NodePerCall)], async |discovery, id| {
            let registration = discovery.register(&ServiceInstance::new("db", &id))?;
            registration.registered().await?;
            registration.unregister().await
        })
        .burst("services", &[Shared(Linear)], async |discovery, _| discovery.services().await)
        .burst("directory+synced", &[Separate(Linear)], async |discovery, _| {
            discovery.directory("db")?.provider(Strategy::RoundRobin).synced().await
        });
    // Each member needs the list of all members, so a shared path has superlinear traffic.
    table
        .recipe("Partitioner", async |target| {
            let one_partition_per_call = (0..target.calls).map(|number| number.to_string());
            Ok(Partitioner::new(&target.client, &target.path, one_partition_per_call)?)
        })
        .burst("join+next+release+leave", &[Shared(Superlinear), Separate(NodePerCall)], async |partitioner, id| {
            let share = partitioner.join(&id)?;
            share.next().await?.release().await?;
            share.leave().await
        });
}

/// A client needs only one cache per path, so these rows have no burst on a shared path.
fn caches(table: &mut Table) {
    table.recipe("NodeCache", create_node_with_child).burst("when", &[Separate(Linear)], async |target, _| {
        NodeCache::new(&target.client, &target.path)?.when(|view| (!view.is_stale).then_some(())).await
    });
    table.recipe("ChildrenCache", create_node_with_child).burst(
        "synced+settled",
        &[Separate(Linear)],
        async |target, _| {
            let cache = ChildrenCache::new(&target.client, &target.path)?;
            cache.synced().await?;
            cache.settled(Duration::from_millis(100)).await
        },
    );
    table.recipe("TreeCache", create_node_with_child).burst("synced", &[Separate(Linear)], async |target, _| {
        TreeCache::new(&target.client, &target.path)?.synced().await
    });
    table.recipe("TreeCache", async |target| Ok(TreeCache::new(&target.client, &target.path)?)).burst(
        "caught_up",
        &[Shared(Linear), Separate(Linear)],
        async |cache, _| cache.caught_up().await,
    );
    table.recipe("SharedValue", create_node_with_child).burst("synced", &[Separate(Linear)], async |target, _| {
        SharedValue::new(&target.client, &target.path, Utf8)?.synced().await
    });
    table.recipe("SharedMap", create_node_with_child).burst("synced", &[Separate(Linear)], async |target, _| {
        SharedMap::new(&target.client, &target.path, Utf8)?.synced().await
    });
}
