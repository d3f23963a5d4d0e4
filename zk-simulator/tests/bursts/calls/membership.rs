//! The burst table's rows for elections, registrations and caches.
//!
//! `recipe` sets up a recipe, or just a node with one child (`with_tree`). Each `call` names a
//! method that is started many times at once, and how its cost is [`Expected`] to grow with the
//! number of calls. Its closure gets the result of the setup, and a string that is unique per call.
//!
//! `LINEAR` and `SUPERLINEAR` give that growth for calls on one shared path. With `HOLDS_NODE`,
//! each call holds an ephemeral node. With `CONTENDS`, it also lists the nodes of the other calls.

use zk_proto::recipes::{
    discovery::{Discovery, ServiceInstance, Strategy},
    *,
};

use super::*;

/// For a recipe that a client needs only once for each path: each call gets a path of its own, and
/// the cost grows linearly.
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
        .recipe("LeaderLatch", async |target| Ok(LeaderLatch::new(&target.client, &target.path)?))
        .call("campaign+gained", CONTENDS, async |latch, _| latch.campaign().gained().await)
        .call("campaign+lead", SUPERLINEAR, async |latch, _| latch.campaign().lead(|_| async {}).await);
    table
        .recipe("LeaderLatch(leading)", async |target| {
            let latch = LeaderLatch::new(&target.client, &target.path)?;
            let candidate = latch.campaign();
            let term = candidate.gained().await?;
            Ok(Leader { latch, observer: LeaderObserver::new(&target.client, &target.path)?, candidate, term })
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
    table.recipe("KeptNode", with_tree).call("keep+established+remove", HOLDS_NODE, async |target, name| {
        let kept = KeptNode::new(&target.client, &format!("{}/{name}", target.path))?.keep();
        kept.established().await?;
        kept.remove().await
    });
    table
        .recipe("Group", async |target| Ok(Group::new(&target.client, &target.path)?))
        .call("join+joined+leave", HOLDS_NODE, async |group, id| {
            let membership = group.join(&id, b"")?;
            membership.joined().await?;
            membership.leave().await
        })
        .call("members+synced", ONE_PER_PATH, async |group, _| group.members()?.synced().await);
    table
        .recipe("Discovery", async |target| Ok(Discovery::new(&target.client, &target.path)?))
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
        .recipe("Partitioner", async |target| {
            Ok(Partitioner::new(&target.client, &target.path, (0..target.calls).map(|number| number.to_string()))?)
        })
        .call("join+next+release+leave", CONTENDS, async |partitioner, id| {
            let share = partitioner.join(&id)?;
            share.next().await?.release().await?;
            share.leave().await
        });
}

fn views(table: &mut Table) {
    table.recipe("NodeCache", with_tree).call("when", ONE_PER_PATH, async |target, _| {
        NodeCache::new(&target.client, &target.path)?.when(|view| (!view.is_stale).then_some(())).await
    });
    table.recipe("ChildrenCache", with_tree).call("synced+settled", ONE_PER_PATH, async |target, _| {
        let cache = ChildrenCache::new(&target.client, &target.path)?;
        cache.synced().await?;
        cache.settled(Duration::from_millis(100)).await
    });
    table
        .recipe("TreeCache", with_tree)
        .call("synced", ONE_PER_PATH, async |target, _| TreeCache::new(&target.client, &target.path)?.synced().await);
    table.recipe("SharedValue", with_tree).call("ready", ONE_PER_PATH, async |target, _| {
        SharedValue::new(&target.client, &target.path, Utf8)?.ready().await
    });
    table.recipe("SharedMap", with_tree).call("ready", ONE_PER_PATH, async |target, _| {
        SharedMap::new(&target.client, &target.path, Utf8)?.ready().await
    });
}
