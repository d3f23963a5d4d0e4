//! Conformance scenarios for [`Barrier`] and [`DoubleBarrier`].
//!
//! Each member of a double barrier has a child of the barrier's node. The barrier opens when a
//! member creates the child `ready`. On leaving, each member deletes its own child. The member
//! whose child sorts lowest waits for all others first.

use std::time::Duration;

use zk_proto::{
    client::Client,
    code::CreateMode,
    recipes::{Barrier, DoubleBarrier, DoubleBarrierLayout},
};

use crate::conformance::{
    TestContext, child_names, losing_replies, poll_until, wait_for_children, wait_until, with_timeout,
};

pub async fn a_barrier_that_is_not_set_is_passed_at_once(context: TestContext) {
    let client = context.client().await;
    let barrier = Barrier::new(&client, "/barriers/none").unwrap();
    with_timeout(barrier.wait()).await.unwrap();
    assert!(!with_timeout(barrier.is_set()).await.unwrap());
    assert!(!with_timeout(barrier.remove()).await.unwrap());
    assert!(client.exists("/barriers").await.unwrap().is_none(), "no node is created");
}

pub async fn all_waiters_pass_when_the_barrier_is_removed_and_not_before(context: TestContext) {
    let client = context.client().await;
    let barrier = Barrier::new(&client, "/barriers/gate").unwrap();
    with_timeout(barrier.set()).await.unwrap();
    // Setting a barrier that is already set succeeds too.
    with_timeout(barrier.set()).await.unwrap();
    let mut waiting = Vec::new();
    for _ in 0..3 {
        let waiter = context.client().await;
        let barrier = Barrier::new(&waiter, "/barriers/gate").unwrap();
        waiting.push((waiter.session().unwrap(), context.spawn(async move { barrier.wait().await.unwrap() })));
    }

    // Each change of the node fires the watches. A waiter that has set its watch again has seen the
    // change, and decided to keep waiting.
    for change in [None, Some("one"), Some("two")] {
        if let Some(text) = change {
            client.set_data("/barriers/gate", text).await.unwrap();
        }
        for (session, waiting) in &waiting {
            wait_until(|| waiting.is_finished() || !context.watched_paths(*session).is_empty()).await;
            assert!(!waiting.is_finished(), "a waiter has passed the barrier after the change {change:?}");
        }
    }

    assert!(with_timeout(barrier.remove()).await.unwrap());
    for (_, waiting) in waiting {
        with_timeout(waiting).await;
    }
}

pub async fn an_ephemeral_barrier_ends_with_its_owners_session(context: TestContext) {
    let owner = context.client().await;
    let client = context.client().await;
    with_timeout(Barrier::new(&owner, "/barriers/owned").unwrap().ephemeral().set()).await.unwrap();
    let barrier = Barrier::new(&client, "/barriers/owned").unwrap();
    assert!(with_timeout(barrier.is_set()).await.unwrap());

    let waiting = context.spawn(async move { barrier.wait().await.unwrap() });
    with_timeout(owner.close()).await.unwrap();
    with_timeout(waiting).await;
}

pub async fn whichever_reply_is_lost_a_barrier_is_set_and_removed(context: TestContext) {
    losing_replies(&context, async |client, path, _| {
        let barrier = Barrier::new(&client, &format!("{path}/below/barrier")).unwrap();
        with_timeout(barrier.set()).await.unwrap();
        assert!(with_timeout(barrier.is_set()).await.unwrap());
        assert!(with_timeout(barrier.remove()).await.unwrap());
        with_timeout(barrier.wait()).await.unwrap();
    })
    .await;
}

pub async fn members_enter_when_enough_have_come_and_leave_when_all_leave(context: TestContext) {
    let client = context.client().await;
    let mut entering = Vec::new();
    for layout in [DoubleBarrierLayout::Curator, DoubleBarrierLayout::Kazoo] {
        let client = context.client().await;
        let barrier = DoubleBarrier::new(&client, "/rooms/three", 3).unwrap().layout(layout).data(b"who");
        entering.push(context.spawn(async move { barrier.enter().await.unwrap() }));
    }
    wait_for_children(&client, "/rooms/three", 2).await;
    assert!(entering.iter().all(|entering| !entering.is_finished()));

    let last = with_timeout(DoubleBarrier::new(&client, "/rooms/three", 3).unwrap().enter()).await.unwrap();
    let mut leaving = Vec::new();
    for entering in entering {
        let inside = with_timeout(entering).await;
        leaving.push(context.spawn(async move { inside.leave().await.unwrap() }));
    }
    // There were four children: three members and `ready`. Two members are leaving, but only
    // one deletion is certain: a member whose node sorts lowest waits for all others first.
    poll_until(async || client.get_children("/rooms/three").await.unwrap().0.len() <= 3).await;
    assert!(leaving.iter().all(|leaving| !leaving.is_finished()), "one member is still inside");

    with_timeout(last.leave()).await.unwrap();
    for leaving in leaving {
        with_timeout(leaving).await;
    }
    assert_eq!(child_names(&client, "/rooms/three").await.len(), 0, "`ready` is deleted too");
}

/// `leave` must wait until every member node is deleted. A member that took the deletion of `ready`
/// for the end of the round would leave too early.
pub async fn a_leaving_member_waits_for_all_though_one_deletes_ready_early(context: TestContext) {
    let client = context.client().await;
    let kazoo = context.client().await;
    let enter = |client: &Client| {
        let barrier = DoubleBarrier::new(client, "/rooms/mixed", 3).unwrap();
        async move { barrier.enter().await.unwrap() }
    };
    kazoo.create("/rooms", b"").await.unwrap();
    kazoo.create("/rooms/mixed", b"").await.unwrap();
    // `kazoo` imitates a member that uses the Python client kazoo. Its node sorts lowest.
    let kazoo_node = "/rooms/mixed/00000000000000000000000000000000";
    kazoo.create(kazoo_node, b"").mode(CreateMode::Ephemeral).await.unwrap();
    let other = context.spawn(enter(&context.client().await));
    let inside = with_timeout(enter(&client)).await;
    let other = with_timeout(other).await;

    // When kazoo leaves, it deletes `ready` first. It deletes its own node last.
    kazoo.delete("/rooms/mixed/ready").await.unwrap();
    let leaving = [inside, other].map(|inside| context.spawn(async move { inside.leave().await.unwrap() }));
    // Both leaving members delete their nodes, so only `kazoo_node` remains.
    wait_for_children(&kazoo, "/rooms/mixed", 1).await;
    assert!(leaving.iter().all(|leaving| !leaving.is_finished()), "kazoo's member is still inside");

    kazoo.delete(kazoo_node).await.unwrap();
    for leaving in leaving {
        with_timeout(leaving).await;
    }
    assert_eq!(child_names(&client, "/rooms/mixed").await.len(), 0);
}

pub async fn a_ready_node_of_a_crashed_round_lets_no_member_in(context: TestContext) {
    let client = context.client().await;
    client.create("/stale", b"").await.unwrap();
    client.create("/stale/ready", b"").await.unwrap();
    let barrier = DoubleBarrier::new(&client, "/stale", 2).unwrap();

    // `ready` is older than this member's node, and no earlier member is inside, so it is a
    // leftover. The member deletes it, and then times out waiting for a second member.
    assert!(with_timeout(barrier.enter_within(Duration::from_millis(20)).or_none()).await.unwrap().is_none());
    assert!(client.exists("/stale/ready").await.unwrap().is_none(), "the stale `ready` is deleted");
}

/// A waiting member watches `ready`. Older releases of Keeper send its event for a failed opening.
pub async fn a_spurious_event_lets_no_member_in(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let barrier = DoubleBarrier::new(&one, "/rooms/startled", 2).unwrap();
    let waiting = context.spawn(async move { barrier.enter().await.unwrap() });
    wait_for_children(&two, "/rooms/startled", 1).await;

    // Another client tries to open the barrier, but a member that it has counted is gone.
    let open = || two.multi().create("/rooms/startled/ready", b"").check("/rooms/startled/gone", None);
    for _ in 0..3 {
        open().await.unwrap_err();
    }
    // One more round trip gives the waiter some time to react to the events.
    with_timeout(two.sync("/")).await.unwrap();
    assert!(!waiting.is_finished());

    // A real second member still opens the barrier for both.
    let second = with_timeout(DoubleBarrier::new(&two, "/rooms/startled", 2).unwrap().enter()).await.unwrap();
    drop(second);
    drop(with_timeout(waiting).await);
}
