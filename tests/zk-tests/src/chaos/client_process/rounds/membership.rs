//! Rounds of kept nodes, groups, partitions and service discovery.

use std::time::Duration;

use zk_proto::recipes::discovery::{Discovery, ServiceInstance};
use zk_proto::recipes::{Group, KeptNode, Lock, NodeCache, NodeState, Partitioner};

use super::round::{Round, Verdict};

/// How long the members of a partitioner must stay the same before it assigns partitions.
const SETTLE_TIME: Duration = Duration::from_millis(100);

pub(super) async fn kept_node(round: &Round) -> Verdict {
    let cache = NodeCache::new(&round.witness, &round.path)?;
    let kept = KeptNode::new(&round.actor, &round.path)?.data("old").keep().await?;
    round.linger().await?;
    kept.set_data("new");
    round.wait_until(|| Ok(cache.snapshot()?.data().is_some_and(|data| data == "new"))).await?;
    kept.remove().await?;
    round.wait_until(|| Ok(matches!(cache.snapshot()?.node, NodeState::Absent))).await
}

pub(super) async fn group(round: &Round) -> Verdict {
    let members = Group::new(&round.witness, &round.path)?.members()?;
    let membership = Group::new(&round.actor, &round.path)?.join("actor", "old")?;
    membership.joined().await?;
    round.linger().await?;
    membership.set_payload("new");
    round
        .wait_until(|| {
            Ok(members.snapshot()?.by_id("actor").any(|member| member.payload().is_ok_and(|payload| payload == "new")))
        })
        .await?;
    membership.leave().await?;
    round.wait_until(|| Ok(members.snapshot()?.is_empty())).await
}

pub(super) async fn partitioner(round: &Round) -> Verdict {
    let join = |client, id| Partitioner::new(client, &round.path, ["only"])?.settle(SETTLE_TIME).join(id);
    let share = join(&round.actor, "actor")?;
    let partition = share.next().await?;
    round.linger().await?;
    // A member owns the partition by holding this lock.
    let second = Lock::new(&round.witness, &round.child("locks/only"))?.acquire_now().or_none().await?;
    round.check_sole_holder(partition.held().transaction(), second.is_some()).await?;
    partition.release().await?;
    share.leave().await?;
    let successor = join(&round.witness, "witness")?;
    successor.next().await?.release().await?;
    Ok(successor.leave().await?)
}

pub(super) async fn discovery(round: &Round) -> Verdict {
    let directory = Discovery::new(&round.witness, &round.path)?.directory("db")?;
    let registration = Discovery::new(&round.actor, &round.path)?.register(&ServiceInstance::new("db", "actor"))?;
    registration.registered().await?;
    round.linger().await?;
    round.wait_until(|| Ok(directory.snapshot()?.iter().collect::<Result<Vec<_>, _>>()?.len() == 1)).await?;
    registration.unregister().await?;
    round.wait_until(|| Ok(directory.snapshot()?.is_empty())).await
}
