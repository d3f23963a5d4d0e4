//! Edge cases of queues: lost claims, restrictive ACLs and interrupted takes.
//!
//! `Queue::take` deletes the item, where a `WorkQueue` claims it. If the reply is lost, the client
//! may be unable to tell who deleted it, and returns `Taken::Unknown`. To settle that question, an
//! `exact` queue writes a *receipt* node with each operation.

use std::{assert_matches, time::Duration};

use tokio::time::{sleep, timeout};
use zk_proto::{
    Acl, AuthInfo, ErrorCode, ErrorKind,
    acl::Perms,
    client::Builder,
    code::OpCode,
    recipes::{IdQueue, LockStatus, Loss, Queue, QueueLayout, Taken, WorkQueue},
};
use zk_testing::tokio::Cluster;

use crate::support::{
    cluster::{MINUTE, SECOND},
    edge_cases::{begin_outage, cluster_and_two_clients, connect_with_open_nodes},
};

/// Both workers' claims have the same path, and the first worker's session is still alive. The
/// first worker's late `ack` must not mistake the new claim for its own and delete the item.
#[tokio::test(start_paused = true)]
async fn a_presumed_lost_delivery_cannot_ack_the_next_workers_claim() {
    let (cluster, client, operator) = cluster_and_two_clients().await;
    let queue = WorkQueue::new(&operator, "/queue").unwrap();
    queue.put(b"job").await.unwrap();
    let old = WorkQueue::new(&client, "/queue").unwrap().take().await.unwrap();
    begin_outage(&cluster);
    // The delivery reports its claim as presumably lost a quarter of the session timeout before the
    // session can expire. The outage ends right then, so the session survives.
    assert_eq!(old.lost().await, Loss::Presumed);
    cluster.refuse_connections(false);
    client.connected().await.unwrap();
    assert_eq!(client.session(), Some(old.session()));

    // The old claim has survived with its session. Deleting it frees the item for the next worker.
    operator.delete(old.claim()).await.unwrap();
    let new = queue.take().await.unwrap();

    assert_eq!(old.ack().await, Err(ErrorKind::NotHeld.into()));
    assert_eq!(new.ack().await, Ok(()));
}

/// `divert_after` limits how often an item is delivered. So each take updates a delivery count in
/// the item's node, which changes the node's version. A delivery's transactions check that version,
/// and fail once another worker has taken the item.
#[tokio::test(start_paused = true)]
async fn with_divert_after_a_stale_delivery_cannot_write_once_the_item_is_taken_again() {
    let (cluster, client, operator) = cluster_and_two_clients().await;
    let queue = |client| WorkQueue::new(client, "/queue").unwrap().divert_after(5);
    queue(&operator).put(b"job").await.unwrap();
    let old = queue(&client).take().await.unwrap();
    old.transaction().create("/held", b"").await.unwrap();
    // The `exists` leaves a reply to `client` pending for 1 s. Later events must wait for that
    // reply, so `old` does not notice that its claim is deleted.
    cluster.delay_replies(SECOND);
    assert!(timeout(SECOND / 10, client.exists("/")).await.is_err());
    cluster.delay_replies(Duration::ZERO);

    operator.delete(old.claim()).await.unwrap();
    let _new = queue(&operator).take().await.unwrap();

    assert_eq!(old.status(), LockStatus::Held);
    assert_eq!(old.transaction().create("/stale", b"").await.unwrap_err().code(), Some(ErrorCode::BadVersion));
}

#[tokio::test(start_paused = true)]
async fn receipts_that_a_producer_may_not_delete_do_not_pile_up() {
    let (_cluster, client, _) = cluster_and_two_clients().await;
    let queue = Queue::new(&client, "/queue").unwrap().exact().acl(&[Acl::anyone(Perms::READ | Perms::CREATE)]);
    queue.put(b"first").await.unwrap();
    // Give the queue time to try to delete the receipt. The ACL lacks `DELETE`.
    sleep(SECOND).await;

    // The first receipt could not be deleted, so the queue refuses to write another.
    assert_eq!(queue.put(b"second").await.unwrap_err().code(), Some(ErrorCode::NoAuth));
}

/// Moving an item creates a new node. A worker that has no ACL configured copies the old node's.
#[tokio::test(start_paused = true)]
async fn a_worker_without_an_acl_keeps_moved_items_protected() {
    let (cluster, _, stranger) = cluster_and_two_clients().await;
    let client = connect_with_open_nodes(&cluster).await;
    client.add_auth(AuthInfo::digest("app", "secret")).await.unwrap();
    let producer = WorkQueue::new(&client, "/queue").unwrap().acl(&Acl::creator_all());
    producer.put(b"private").await.unwrap();
    let worker = WorkQueue::new(&client, "/queue").unwrap().divert_after(1);

    // The first move. A requeue creates a new node, whose delivery count restarts at zero.
    assert_eq!(worker.take().await.unwrap().requeue_at_tail().await, Ok(()));
    let requeued = worker.take().await.unwrap();
    assert_eq!(stranger.get_data(requeued.item().path()).await, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
    requeued.nack().await.unwrap();
    // The second move. The item has had its one delivery, so this take diverts it and finds no
    // other.
    assert!(worker.try_take().await.unwrap().is_none());

    let dead_letters = WorkQueue::new(&stranger, "/queue").unwrap().dead_letters();
    assert_eq!(dead_letters.try_take().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
}

#[tokio::test(start_paused = true)]
async fn a_requeued_item_stays_read_only() {
    let (_cluster, client, _) = cluster_and_two_clients().await;
    let queue = WorkQueue::new(&client, "/queue").unwrap();
    let acl = [Acl::anyone(Perms::READ)];
    queue.put(b"job").await.unwrap();
    let delivery = queue.take().await.unwrap();
    client.set_acl(delivery.item().path(), &acl).await.unwrap();

    assert_eq!(delivery.requeue_at_tail().await, Ok(()));

    assert_eq!(client.get_acl(queue.take().await.unwrap().item().path()).await.unwrap().0, acl);
}

#[tokio::test(start_paused = true)]
async fn a_take_is_unknown_if_its_former_sessions_delete_may_have_applied() {
    let (cluster, client, operator) = cluster_and_two_clients().await;
    let queue = Queue::new(&client, "/queue").unwrap();
    queue.put(b"job").await.unwrap();
    let path = format!("/queue/{}", client.get_children("/queue").await.unwrap().0.iter().next().unwrap());
    let first_session = client.session();
    cluster.expire_before(OpCode::Delete);
    // The delay lets `operator` act between two requests of the take.
    cluster.delay_replies(SECOND);

    // 1. The take sends its delete, but the session expires before that is applied.
    // 2. In a new session, the take checks the item, and still finds it.
    // 3. While that reply is delayed, the operator deletes the item.
    // 4. The take resends its delete, and finds the item gone. That could be the effect of its own
    //    first delete, applied late.
    let late_delete = async {
        while client.session().is_none() || client.session() == first_session {
            sleep(SECOND / 10).await;
        }
        // Step 2 has begun, and takes a second.
        sleep(SECOND / 2).await;
        operator.delete(&path).await.unwrap();
    };

    let (taken, ()) = tokio::join!(queue.try_take(), late_delete);
    assert_matches!(taken, Ok(Some(Taken::Unknown(_))));
}

/// A cancelled exact take recreates the item that it has deleted. The consumer has no ACL
/// configured, so it must copy the item's ACL, or the item would become public.
#[tokio::test(start_paused = true)]
async fn an_item_that_is_put_back_stays_protected() {
    let (cluster, _, stranger) = cluster_and_two_clients().await;
    let client = connect_with_open_nodes(&cluster).await;
    client.add_auth(AuthInfo::digest("app", "secret")).await.unwrap();
    // The parent gets an open ACL, so only the item's own ACL can keep the stranger out.
    client.create("/queue", b"").await.unwrap();
    Queue::new(&client, "/queue").unwrap().exact().acl(&Acl::creator_all()).put(b"private").await.unwrap();
    let path = format!("/queue/{}", client.get_children("/queue").await.unwrap().0.iter().next().unwrap());
    cluster.delay_replies(SECOND);
    let queue = Queue::new(&client, "/queue").unwrap().exact();

    let mut take = Box::pin(queue.take());
    // Drop the take after its delete was applied but before the reply, so the queue puts the item
    // back.
    while cluster.get(&path).is_some() {
        assert!(timeout(SECOND / 2, &mut take).await.is_err());
    }
    drop(take);
    sleep(MINUTE).await;

    // The item is back at its old path, or the error would be `NoNode`.
    assert_eq!(stranger.get_data(&path).await, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
}

#[tokio::test(start_paused = true)]
async fn an_item_that_is_put_back_skips_sequence_numbers_that_are_in_use() {
    for numbers_in_use in [0, 1, 16] {
        let is_back = put_back_into_recreated_queue(numbers_in_use).await;

        assert!(is_back, "with {numbers_in_use} numbers in use");
    }
}

/// Each skipped number makes the transaction larger, so there is a limit.
#[tokio::test(start_paused = true)]
async fn an_item_that_is_put_back_skips_no_more_than_16_sequence_numbers() {
    assert!(!put_back_into_recreated_queue(17).await);
}

/// Cancels an exact take after its delete. Meanwhile, an operator has recreated the queue with
/// entries that occupy the item's name, and the next `numbers_in_use` sequence numbers. Returns
/// whether the item comes back with the first free number.
async fn put_back_into_recreated_queue(numbers_in_use: usize) -> bool {
    let (cluster, client, operator) = cluster_and_two_clients().await;
    // In this layout, names have no UUID, so they can collide.
    let queue = Queue::new(&client, "/queue").unwrap().layout(QueueLayout::Curator).exact();
    let path_of = |number: usize| format!("/queue/queue-{number:010}");
    queue.put(b"job").await.unwrap();
    let (item, _) = operator.get_data(&path_of(0)).await.unwrap();
    cluster.delay_replies(SECOND);
    let mut take = Box::pin(queue.take());
    while cluster.get(&path_of(0)).is_some() {
        assert!(timeout(SECOND / 2, &mut take).await.is_err());
    }
    operator.delete("/queue").await.unwrap();
    operator.create("/queue", b"").await.unwrap();
    // Each of these creates advances the queue's sequence counter, which ends at `next_number`.
    let next_number = 1 + numbers_in_use;
    let first_free_number = next_number + numbers_in_use;
    for number in std::iter::once(0).chain(next_number..first_free_number) {
        operator.create(&path_of(number), b"other").await.unwrap();
    }

    drop(take);
    // Each name that the client tries takes a few delayed replies.
    sleep(MINUTE * 5).await;

    operator.get_data(&path_of(first_free_number)).await.is_ok_and(|(data, _)| data == item)
}

/// Once its delete is applied, a take must return the item even if its timeout has passed.
#[tokio::test(start_paused = true)]
async fn an_exact_take_whose_time_is_up_after_the_deletion_returns_the_item() {
    let no_fault = |_: &Cluster| {};
    let takes = exact_takes_with_growing_timeouts(no_fault).await;

    assert!(!takes.is_empty() && takes.iter().all(|taken| matches!(taken, Taken::Item(_))), "{takes:?}");
}

#[tokio::test(start_paused = true)]
async fn an_exact_take_that_cannot_confirm_its_deletion_in_time_is_unknown() {
    let takes = exact_takes_with_growing_timeouts(|cluster| {
        // The server applies the take's delete, a `multi`, and disconnects without a reply. No
        // reconnect succeeds.
        cluster.refuse_connections(true);
        cluster.cut_after(OpCode::Multi);
    })
    .await;

    assert!(!takes.is_empty() && takes.iter().all(|taken| matches!(taken, Taken::Unknown(_))), "{takes:?}");
}

/// Takes the only item of a new queue, with timeouts of 1.5 to 5.5 round trips, so that the time
/// runs out at a different step of each take. Asserts that a take returns the item if and only if
/// it has deleted it. Returns the results of the takes that got that far.
async fn exact_takes_with_growing_timeouts(inject_fault: fn(&Cluster)) -> Vec<Taken> {
    let mut takes = Vec::new();
    for round_trips in 1..6 {
        let (cluster, client, _) = cluster_and_two_clients().await;
        // With the parents of items and receipts in place, no request is spent on creating them.
        client.multi().create("/queue", b"").create("/queue-receipts", b"").await.unwrap();
        let queue = Queue::new(&client, "/queue").unwrap().exact();
        queue.put(b"payment").await.unwrap();
        cluster.delay_replies(SECOND);
        inject_fault(&cluster);

        let taken = queue.take_timeout(SECOND * round_trips + SECOND / 2).await.unwrap();

        assert_eq!(taken.is_some(), cluster.children("/queue").unwrap().is_empty(), "{round_trips}");
        takes.extend(taken);
    }
    takes
}

/// Here, the client treats the session as expired after 1 s without a connection. After its 5 s,
/// the take waits for a new session only for one session timeout.
#[tokio::test(start_paused = true)]
async fn an_exact_take_ends_although_the_client_has_abandoned_its_session() {
    let cluster = Cluster::new();
    let client = cluster
        .connect_with(Builder::new("cluster").unwrap().session_timeout(SECOND * 4).give_up_after(SECOND))
        .await
        .unwrap();
    let queue = Queue::new(&client, "/queue").unwrap().exact();
    queue.put(b"payment").await.unwrap();
    cluster.refuse_connections(true);
    cluster.cut_after(OpCode::Multi);

    let taken = timeout(SECOND * 10, queue.take_timeout(SECOND * 5)).await;

    assert_matches!(taken, Ok(Ok(Some(Taken::Unknown(_)))));
}

#[tokio::test(start_paused = true)]
async fn an_item_is_removed_by_its_id_although_the_first_claim_ends_with_the_session() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    let queue = IdQueue::new(&client, "/queue").unwrap();
    queue.put("order", b"").await.unwrap();
    // With the claims' parent in place, the first attempt to claim succeeds.
    client.create("/queue-claims", b"").await.unwrap();
    // `remove` claims the item and then syncs, so the session expires right after the claim.
    cluster.expire_before(OpCode::Sync);

    assert_eq!(queue.remove("order").await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_timed_take_of_an_id_queue_gets_only_an_item_that_arrives_in_time() {
    let (_cluster, client, operator) = cluster_and_two_clients().await;
    let queue = IdQueue::new(&client, "/queue").unwrap();
    assert!(queue.take_timeout(SECOND).await.unwrap().is_none());

    let put_later = async {
        sleep(SECOND).await;
        IdQueue::new(&operator, "/queue").unwrap().put("order", b"job").await.unwrap();
    };
    let (taken, ()) = tokio::join!(queue.take_timeout(2 * SECOND), put_later);

    assert_eq!(taken.unwrap().expect("the item has arrived in time").item().data(), "job");
}
