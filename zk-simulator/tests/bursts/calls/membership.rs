//! Elections, registrations, and the views that follow nodes.

use zk_proto::recipes::{
    discovery::{Discovery, ServiceInstance, Strategy},
    *,
};

use super::*;

/// For a recipe that a client needs only once for each path.
const ONE_PER_PATH: Expected = &[(Separate, Linear)];

pub(super) fn add(table: &mut Table) {
    elections(table);
    registrations(table);
    views(table);
}

struct Leader {
    latch: LeaderLatch,
    observer: LeaderObserver,
    candidate: Candidate,
    term: Term,
}

fn elections(table: &mut Table) {
    table
        .recipe("LeaderLatch", async |at| Ok(LeaderLatch::new(&at.client, &at.path)?))
        .call("campaign+gained", CONTENDS, async |latch, _| latch.campaign().gained().await)
        .call("campaign+lead", SUPERLINEAR, async |latch, _| latch.campaign().lead(|_| async {}).await);
    table
        .recipe("LeaderLatch(leading)", async |at| {
            let latch = LeaderLatch::new(&at.client, &at.path)?;
            let candidate = latch.campaign();
            let term = candidate.gained().await?;
            Ok(Leader { latch, observer: LeaderObserver::new(&at.client, &at.path)?, candidate, term })
        })
        .call("participants", LINEAR, async |leader, _| leader.latch.participants().await)
        .call("proclaim", LINEAR, async |leader, text| leader.candidate.proclaim(&leader.term, text.as_bytes()).await)
        .call("epoch", LINEAR, async |leader, _| leader.candidate.epoch(&leader.term, "/epoch").await)
        .call("observe+changed", LINEAR, async |leader, _| {
            let observation = leader.observer.observe();
            Fallible::Ok(observation.changed(&observation.now()).await)
        });
}

fn registrations(table: &mut Table) {
    table.recipe("KeptNode", with_tree).call("keep+established+remove", HOLDS_NODE, async |at, name| {
        let kept = KeptNode::new(&at.client, &format!("{}/{name}", at.path))?.keep();
        kept.established().await?;
        kept.remove().await
    });
    table
        .recipe("Group", async |at| Ok(Group::new(&at.client, &at.path)?))
        .call("join+joined+leave", HOLDS_NODE, async |group, id| {
            let membership = group.join(&id, b"")?;
            membership.joined().await?;
            membership.leave().await
        })
        .call("members+synced", ONE_PER_PATH, async |group, _| group.members()?.synced().await);
    table
        .recipe("Discovery", async |at| Ok(Discovery::new(&at.client, &at.path)?))
        .call("register+registered+unregister", HOLDS_NODE, async |discovery, id| {
            let registration = discovery.register(&ServiceInstance::new("db", &id))?;
            registration.registered().await?;
            registration.unregister().await
        })
        .call("services", LINEAR, async |discovery, _| discovery.services().await)
        .call("directory+synced", ONE_PER_PATH, async |discovery, _| {
            discovery.directory("db")?.provider(Strategy::RoundRobin).synced().await
        });
    table
        .recipe("Partitioner", async |at| {
            Ok(Partitioner::new(&at.client, &at.path, (0..at.calls).map(|number| number.to_string()))?)
        })
        .call("join+next+release+leave", CONTENDS, async |partitioner, id| {
            let share = partitioner.join(&id)?;
            share.next().await?.release().await?;
            share.leave().await
        });
}

fn views(table: &mut Table) {
    table.recipe("NodeCache", with_tree).call("when", ONE_PER_PATH, async |at, _| {
        NodeCache::new(&at.client, &at.path)?.when(|view| (!view.is_stale).then_some(())).await
    });
    table.recipe("ChildrenCache", with_tree).call("synced+settled", ONE_PER_PATH, async |at, _| {
        let cache = ChildrenCache::new(&at.client, &at.path)?;
        cache.synced().await?;
        cache.settled(Duration::from_millis(100)).await
    });
    table
        .recipe("TreeCache", with_tree)
        .call("synced", ONE_PER_PATH, async |at, _| TreeCache::new(&at.client, &at.path)?.synced().await);
    table
        .recipe("SharedValue", with_tree)
        .call("ready", ONE_PER_PATH, async |at, _| SharedValue::new(&at.client, &at.path, Utf8)?.ready().await);
    table
        .recipe("SharedMap", with_tree)
        .call("ready", ONE_PER_PATH, async |at, _| SharedMap::new(&at.client, &at.path, Utf8)?.ready().await);
}
