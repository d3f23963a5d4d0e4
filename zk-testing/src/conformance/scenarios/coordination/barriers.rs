//! Conformance scenarios for [`Barrier`] and [`DoubleBarrier`].
//!
//! Each member of a double barrier has a child of the barrier's node. The barrier opens when a
//! member creates the child `ready`. On leaving, each member deletes its own child. The member
//! whose child sorts lowest waits for all others first.
//!
//! `losing_replies` runs a closure once for each write that the closure makes. Run `n`, counted
//! from 0, loses the reply to write `n`. The closure gets a client, a fresh parent node, and `n`.

use std::time::Duration;

use zk_proto::{
    client::Client,
    code::CreateMode,
    recipes::{Barrier, DoubleBarrier, DoubleBarrierLayout},
};

use crate::conformance::{TestContext, child_names, in_time, losing_replies, wait_until};

/// Waits until a node has this many children.
async fn wait_for_children(client: &Client, path: &str, count: usize) {
    in_time(async { while client.get_children(path).await.map_or(0, |(names, _)| names.len()) != count {} }).await;
}

pub async fn a_barrier_that_is_not_set_is_passed_at_once(context: TestContext) {
    let client = context.client().await;
    let barrier = Barrier::new(&client, "/barriers/none").unwrap();
    in_time(barrier.wait()).await.unwrap();
    assert!(!in_time(barrier.is_set()).await.unwrap());
    assert!(!in_time(barrier.remove()).await.unwrap());
    assert!(client.exists("/barriers").await.unwrap().is_none(), "no node is created");
}

pub async fn all_waiters_pass_when_the_barrier_is_removed_and_not_before(context: TestContext) {
    let client = context.client().await;
    let barrier = Barrier::new(&client, "/barriers/gate").unwrap();
    in_time(barrier.set()).await.unwrap();
    in_time(barrier.set()).await.unwrap();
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

    assert!(in_time(barrier.remove()).await.unwrap());
    for (_, waiting) in waiting {
        in_time(waiting).await;
    }
}

pub async fn an_ephemeral_barrier_ends_with_its_owners_session(context: TestContext) {
    let owner = context.client().await;
    let client = context.client().await;
    in_time(Barrier::new(&owner, "/barriers/owned").unwrap().ephemeral().set()).await.unwrap();
    let barrier = Barrier::new(&client, "/barriers/owned").unwrap();
    assert!(in_time(barrier.is_set()).await.unwrap());

    let waiting = context.spawn(async move { barrier.wait().await.unwrap() });
    in_time(owner.close()).await;
    in_time(waiting).await;
}

pub async fn whichever_reply_is_lost_a_barrier_is_set_and_removed(context: TestContext) {
    losing_replies(&context, async |client, path, _| {
        let barrier = Barrier::new(&client, &format!("{path}/below/barrier")).unwrap();
        in_time(barrier.set()).await.unwrap();
        assert!(in_time(barrier.is_set()).await.unwrap());
        assert!(in_time(barrier.remove()).await.unwrap());
        in_time(barrier.wait()).await.unwrap();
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

    let last = in_time(DoubleBarrier::new(&client, "/rooms/three", 3).unwrap().enter()).await.unwrap();
    let mut leaving = Vec::new();
    for entering in entering {
        let inside = in_time(entering).await;
        leaving.push(context.spawn(async move { inside.leave().await.unwrap() }));
    }
    in_time(async {
        // There were four children: three members and `ready`. Waits for only one deletion, because
        // the other leaving member may have the lowest node, which stays until the end.
        while client.get_children("/rooms/three").await.unwrap().0.len() > 3 {}
    })
    .await;
    assert!(leaving.iter().all(|leaving| !leaving.is_finished()), "one member is still inside");

    in_time(last.leave()).await.unwrap();
    for leaving in leaving {
        in_time(leaving).await;
    }
    assert_eq!(child_names(&client, "/rooms/three").await.len(), 0, "`ready` is deleted too");
}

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
    let theirs = "/rooms/mixed/00000000000000000000000000000000";
    kazoo.create(theirs, b"").mode(CreateMode::Ephemeral).await.unwrap();
    let other = context.spawn(enter(&context.client().await));
    let inside = in_time(enter(&client)).await;
    let other = in_time(other).await;

    // When kazoo leaves, it deletes `ready` first. It deletes `theirs`, the lowest node, last.
    kazoo.delete("/rooms/mixed/ready").await.unwrap();
    let leaving = [inside, other].map(|inside| context.spawn(async move { inside.leave().await.unwrap() }));
    wait_for_children(&kazoo, "/rooms/mixed", 1).await;
    assert!(leaving.iter().all(|leaving| !leaving.is_finished()), "kazoo's member is still inside");

    kazoo.delete(theirs).await.unwrap();
    for leaving in leaving {
        in_time(leaving).await;
    }
    assert_eq!(child_names(&client, "/rooms/mixed").await.len(), 0);
}

pub async fn a_ready_node_of_a_crashed_round_lets_no_member_in(context: TestContext) {
    let client = context.client().await;
    client.create("/stale", b"").await.unwrap();
    client.create("/stale/ready", b"").await.unwrap();
    let barrier = DoubleBarrier::new(&client, "/stale", 2).unwrap();

    assert!(in_time(barrier.enter_timeout(Duration::from_millis(20))).await.unwrap().is_none());
    assert!(client.exists("/stale/ready").await.unwrap().is_none(), "the stale `ready` is deleted");
}

pub async fn a_spurious_event_lets_no_member_in(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let barrier = DoubleBarrier::new(&one, "/rooms/startled", 2).unwrap();
    let waiting = context.spawn(async move { barrier.enter().await.unwrap() });
    wait_for_children(&two, "/rooms/startled", 1).await;

    // Another client creates and deletes `ready` in one transaction, so there is an event, but the
    // barrier is not open.
    let fire_spurious_event = || two.multi().create("/rooms/startled/ready", b"").delete("/rooms/startled/ready", None);
    for _ in 0..3 {
        fire_spurious_event().await.unwrap();
    }
    in_time(two.sync("/")).await.unwrap();
    assert!(!waiting.is_finished());

    let second = in_time(DoubleBarrier::new(&two, "/rooms/startled", 2).unwrap().enter()).await.unwrap();
    drop(second);
    drop(in_time(waiting).await);
}
