//! Conformance scenarios for [`WorkQueue`] and [`IdQueue`], which keep an item until a worker
//! acknowledges it.
//!
//! A worker *claims* an item with an ephemeral node, by default below `taken`, so that no other
//! worker gets it. `divert_after(n)` makes a queue count each item's claims, and move the item to
//! the dead letters after `n` of them.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use zk_proto::{
    client::{Client, ErrorKind},
    code::{ErrorCode, OpCode},
    recipes::{Delivery, IdQueue, JobError, LockStatus, Loss, RetryPolicy, Utf8, WorkLayout, WorkQueue, transact},
    session::State,
};

use crate::conformance::{
    TestContext, assert_not_applied, assert_persistent, child_names, is_suspended, wait_for_children, wait_for_state,
    with_timeout,
};

const LAYOUTS: [WorkLayout; 4] =
    [WorkLayout::Native, WorkLayout::Kazoo, WorkLayout::Curator, WorkLayout::CuratorPriority];

fn text(delivery: &Delivery) -> String {
    String::from_utf8(delivery.item().data().to_vec()).unwrap()
}

async fn queue_with_items(client: &Client, path: &str, items: &[&str]) -> WorkQueue {
    let queue = WorkQueue::new(client, path).unwrap();
    for item in items {
        with_timeout(queue.put(item.as_bytes())).await.unwrap();
    }
    queue
}

pub async fn an_item_is_delivered_to_one_worker_and_deleted_when_acknowledged(context: TestContext) {
    let client = context.client().await;
    for (number, layout) in LAYOUTS.into_iter().enumerate() {
        let queue = WorkQueue::new(&client, &format!("/work/one-{number}")).unwrap().layout(layout);
        assert!(with_timeout(queue.try_take()).await.unwrap().is_none(), "the parent node does not exist yet");
        for data in ["one", "two"] {
            with_timeout(queue.put(data.as_bytes())).await.unwrap();
        }

        let one = with_timeout(queue.take()).await.unwrap();
        let two = with_timeout(queue.take()).await.unwrap();
        assert_eq!(text(&one), "one", "{layout:?}");
        assert_eq!(text(&two), "two", "{layout:?}");
        assert!(with_timeout(queue.try_take()).await.unwrap().is_none(), "both are claimed");
        assert_eq!(queue.len().await.unwrap(), 2, "claimed items stay in the queue");
        assert_eq!(one.status(), LockStatus::Held);
        assert_eq!(one.session(), client.session().unwrap());

        with_timeout(one.ack()).await.unwrap();
        with_timeout(two.ack()).await.unwrap();
        assert_eq!(queue.len().await.unwrap(), 0);
        assert!(with_timeout(queue.take_timeout(Duration::from_millis(50))).await.unwrap().is_none());
    }
}

pub async fn entries_and_claims_have_the_names_of_other_libraries(context: TestContext) {
    let client = context.client().await;
    let kazoo = WorkQueue::new(&client, "/kazoo").unwrap().layout(WorkLayout::Kazoo);
    kazoo.put_with_priority(3, b"hello").await.unwrap();
    let delivery = with_timeout(kazoo.take()).await.unwrap();
    assert_eq!(child_names(&client, "/kazoo/entries").await, ["entry-003-0000000000"]);
    assert_eq!(child_names(&client, "/kazoo/taken").await, ["entry-003-0000000000"]);
    assert_eq!(delivery.item().priority(), Some(3));
    with_timeout(delivery.ack()).await.unwrap();
    // A waiting kazoo worker fails if the server deletes one of these nodes.
    assert_persistent(&context, &client, &["/kazoo/entries", "/kazoo/taken"]).await;
    client.delete("/kazoo/entries").await.unwrap();
    client.delete("/kazoo/taken").await.unwrap();
    assert_persistent(&context, &client, &["/kazoo"]).await;

    let curator = WorkQueue::new(&client, "/curator").unwrap().layout(WorkLayout::Curator);
    // Setting the layout again must not reset the path of the claims.
    let curator = curator.claims_below("/curator-locks").unwrap().layout(WorkLayout::Curator);
    // An empty batch creates no node, so the next one still gets sequence number 0.
    curator.put_all(&[]).await.unwrap();
    curator.put_all(&[b"a", b"b"]).await.unwrap();
    let data = client.get_data("/curator/queue-0000000000").await.unwrap().0;
    // Curator's format: a four-byte version; `01`, length and bytes for each part; `02` at the end.
    assert_eq!(&data[..], b"\x00\x01\x00\x01\x01\x00\x00\x00\x01a\x01\x00\x00\x00\x01b\x02");
    let delivery = with_timeout(curator.take()).await.unwrap();
    assert_eq!(child_names(&client, "/curator-locks").await, ["queue-0000000000"]);
    assert_eq!(delivery.item().parts(), ["a", "b"]);
    with_timeout(delivery.ack()).await.unwrap();

    let ids = IdQueue::new(&client, "/ids").unwrap();
    ids.put("a_b", b"").await.unwrap();
    assert_eq!(child_names(&client, "/ids").await, ["queue-|a_b|0000000000"]);
}

pub async fn items_of_a_crashed_worker_are_delivered_to_another(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let witness = context.client().await;
    let queue = queue_with_items(&witness, "/work/crash", &["one"]).await;
    let first_delivery = with_timeout(WorkQueue::new(&client, "/work/crash").unwrap().take()).await.unwrap();
    let waiting = context.spawn(async move { queue.take().await.unwrap() });
    let mut states = client.states();

    // The first worker "crashes". Its claim ends with its session, so `waiting` gets the item.
    line.expire(&client).await;
    wait_for_state(&mut states, is_suspended).await;
    let redelivery = with_timeout(waiting).await;
    line.mend();

    assert_eq!(redelivery.item(), first_delivery.item(), "it is the same item");
    // `expire` has ended the session early, so the client reconnects before its own timer gives up
    // the claim. The reported cause is therefore the expiry, not that timer.
    assert_eq!(with_timeout(first_delivery.lost()).await, Loss::SessionOver);
    wait_for_state(&mut states, |state| matches!(state, State::Connected { resumed: false, .. })).await;
    assert_not_applied(with_timeout(first_delivery.ack()).await, ErrorKind::NotHeld);
    assert!(
        witness.exists(redelivery.item().path()).await.unwrap().is_some(),
        "the late `ack` must not delete the item"
    );
    with_timeout(redelivery.ack()).await.unwrap();
}

/// A second worker claims the item under the same node name as the first, so the existence of that
/// node proves nothing. The first worker's late `ack` must delete neither the item nor the new
/// claim.
pub async fn a_claim_is_lost_when_another_client_deletes_it(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    // The limit of 9 is never reached. It only makes each claim raise the item's version, by which
    // `ack` detects a later claim.
    let queue = queue_with_items(&client, "/work/claim", &["one"]).await.divert_after(9);
    let first_delivery = with_timeout(queue.take()).await.unwrap();
    other.delete(first_delivery.claim()).await.unwrap();
    assert_eq!(with_timeout(first_delivery.lost()).await, Loss::Removed);

    let redelivery = with_timeout(WorkQueue::new(&other, "/work/claim").unwrap().divert_after(9).take()).await.unwrap();
    assert_eq!(redelivery.count(), Some(2));
    assert_eq!(redelivery.claim(), first_delivery.claim(), "the claims have the same name");
    // `ack` must detect the second claim.
    assert_not_applied(with_timeout(first_delivery.ack()).await, ErrorKind::NotHeld);
    // The late acknowledgement must not delete the second claim. The `sync` waits for any delete
    // that the first client has queued.
    with_timeout(client.sync("/")).await.unwrap();
    assert_eq!(redelivery.status(), LockStatus::Held);
    with_timeout(redelivery.ack()).await.unwrap();
}

pub async fn an_item_is_gone_when_another_client_deletes_it(context: TestContext) {
    let client = context.client().await;
    let queue = queue_with_items(&client, "/work/gone", &["one"]).await;
    let delivery = with_timeout(queue.take()).await.unwrap();
    // A plain delete bypasses the queue, so it stands in for another client's.
    client.delete(delivery.item().path()).await.unwrap();
    assert_not_applied(with_timeout(delivery.ack()).await, ErrorKind::NotHeld);
    // Waits until the claim is deleted, which must happen even though the item was gone.
    wait_for_children(&client, "/work/gone/taken", 0).await;
}

/// An `ack` that deleted by path alone would lose "two", which no worker has processed. The rule
/// holds both with and without counted claims.
pub async fn an_acknowledgement_does_not_delete_another_item_of_the_same_name(context: TestContext) {
    let client = context.client().await;
    for (number, max_claims) in [None, Some(5)].into_iter().enumerate() {
        let path = format!("/work/again-{number}");
        let mut queue = WorkQueue::new(&client, &path).unwrap().layout(WorkLayout::Curator);
        if let Some(max_claims) = max_claims {
            queue = queue.divert_after(max_claims);
        }
        queue.put(b"one").await.unwrap();
        let delivery = with_timeout(queue.take()).await.unwrap();
        // Deleting the queue's node resets the sequence numbers, so "two" gets the name of "one".
        client.delete(delivery.item().path()).await.unwrap();
        client.delete(&path).await.unwrap();
        queue.put(b"two").await.unwrap();
        assert!(client.exists(delivery.item().path()).await.unwrap().is_some());

        assert_not_applied(with_timeout(delivery.ack()).await, ErrorKind::NotHeld);

        let next = with_timeout(queue.take()).await.unwrap();
        assert_eq!(text(&next), "two");
        with_timeout(next.ack()).await.unwrap();
    }
}

pub async fn a_returned_item_keeps_its_place_or_goes_to_the_end(context: TestContext) {
    let client = context.client().await;
    let queue = queue_with_items(&client, "/work/back", &["one", "two"]).await;
    let first = with_timeout(queue.take()).await.unwrap();
    let id = first.item().id();
    with_timeout(first.nack()).await.unwrap();

    let redelivery = with_timeout(queue.take()).await.unwrap();
    assert_eq!(text(&redelivery), "one");
    assert_eq!(redelivery.item().id(), id);
    drop(redelivery);
    // After a drop, the claim is deleted in the background.
    wait_for_children(&client, "/work/back/taken", 0).await;

    let redelivery = with_timeout(queue.take()).await.unwrap();
    assert_eq!(text(&redelivery), "one");
    with_timeout(redelivery.requeue_at_tail()).await.unwrap();
    for expected in ["two", "one"] {
        let delivery = with_timeout(queue.take()).await.unwrap();
        assert_eq!(text(&delivery), expected);
        with_timeout(delivery.ack()).await.unwrap();
    }
}

pub async fn an_item_claimed_too_often_becomes_a_dead_letter(context: TestContext) {
    let client = context.client().await;
    for (number, layout) in LAYOUTS.into_iter().enumerate() {
        let queue = WorkQueue::new(&client, &format!("/work/poison-{number}")).unwrap().layout(layout).divert_after(2);
        for data in ["poison", "fine"] {
            queue.put(data.as_bytes()).await.unwrap();
        }
        for count in 1..=2 {
            let delivery = with_timeout(queue.take()).await.unwrap();
            assert_eq!(text(&delivery), "poison");
            assert_eq!(delivery.count(), Some(count));
            with_timeout(delivery.nack()).await.unwrap();
        }

        let next = with_timeout(queue.take()).await.unwrap();
        assert_eq!(text(&next), "fine", "{layout:?}");
        assert_eq!(next.count(), Some(1), "{layout:?}");
        assert_eq!(queue.len().await.unwrap(), 1);
        let dead = with_timeout(queue.dead_letters().take()).await.unwrap();
        assert_eq!(text(&dead), "poison");
        // The dead-letter queue has no `divert_after`, so it does not count claims.
        assert_eq!(dead.count(), None);
        with_timeout(dead.ack()).await.unwrap();
        with_timeout(next.ack()).await.unwrap();
    }
}

pub async fn an_item_is_removed_by_its_id_unless_it_is_claimed(context: TestContext) {
    let client = context.client().await;
    let queue = IdQueue::new(&client, "/work/ids").unwrap();
    for (id, data) in [("a", "one"), ("b", "two"), ("a", "three")] {
        queue.put(id, data.as_bytes()).await.unwrap();
    }
    let first = with_timeout(queue.take()).await.unwrap();
    assert_eq!(text(&first), "one");
    assert_eq!(first.item().key(), Some("a"));

    assert_eq!(with_timeout(queue.remove("a")).await.unwrap(), 1, "the claimed item must not be removed");
    assert_eq!(with_timeout(queue.remove("none")).await.unwrap(), 0);
    with_timeout(first.requeue_at_tail()).await.unwrap();

    for (id, expected) in [("b", "two"), ("a", "one")] {
        let delivery = with_timeout(queue.take()).await.unwrap();
        assert_eq!(text(&delivery), expected);
        assert_eq!(delivery.item().key(), Some(id), "it keeps its id");
        with_timeout(delivery.ack()).await.unwrap();
    }
    assert!(queue.is_empty().await.unwrap());
}

pub async fn writes_of_a_worker_are_refused_when_its_claim_is_lost(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    client.create("/result", b"").await.unwrap();
    let queue = queue_with_items(&client, "/work/result", &["one"]).await;
    let delivery = with_timeout(queue.take()).await.unwrap();
    // A delivery's transaction also checks that the claim's node exists. That check causes the
    // `NoNode` below.
    delivery.transaction().set_data("/result", b"half", None).await.unwrap();
    other.delete(delivery.claim()).await.unwrap();

    let refused = delivery.transaction().set_data("/result", b"all", None).await;
    assert_eq!(refused.unwrap_err().code(), Some(ErrorCode::NoNode));
    assert_eq!(client.get_data("/result").await.unwrap().0, "half");
}

pub async fn removing_by_id_does_not_list_a_long_queue_each_time(context: TestContext) {
    const ENTRIES: usize = 500;
    let (server, client) = context.test_server_and_client().await;
    let queue = IdQueue::new(&client, "/long").unwrap();
    for number in 0..ENTRIES {
        with_timeout(queue.put(&number.to_string(), b"")).await.unwrap();
    }
    // The first call finds that the queue is long, and the second one begins to cache the child
    // list.
    for id in ["1", "2"] {
        assert_eq!(with_timeout(queue.remove(id)).await.unwrap(), 1);
    }
    let list_requests = || {
        let requests = server.requests();
        [OpCode::GetChildren, OpCode::GetChildren2].iter().filter_map(|op| requests.get(op)).sum::<u64>()
    };
    let before = list_requests();

    for number in 3..40 {
        assert_eq!(with_timeout(queue.remove(&number.to_string())).await.unwrap(), 1);
    }

    assert_eq!(with_timeout(queue.remove("3")).await.unwrap(), 0, "it was removed");
    assert_eq!(list_requests(), before);
    // The cached list also picks up the items of other clients.
    let other = context.connect(&server.address().to_string()).await;
    IdQueue::new(&other, "/long").unwrap().put("late", b"").await.unwrap();
    assert_eq!(with_timeout(queue.remove("late")).await.unwrap(), 1);
    // Of the original items, ids 1 to 39 were removed.
    assert_eq!(queue.len().await.unwrap(), ENTRIES - 39);
}

pub async fn a_runner_does_delayed_and_failing_jobs(context: TestContext) {
    let client = context.client().await;
    for is_blocking in [false, true] {
        let queue = WorkQueue::new(&client, &format!("/work/jobs-{is_blocking}")).unwrap().codec(Utf8);
        let delay = Duration::from_millis(300);
        queue.put_all(&["flaky".into(), "invalid".into()]).await.unwrap();
        queue.put_after(&"delayed".into(), delay).await.unwrap();
        let transacted = queue.clone();
        transact(&client, RetryPolicy::default(), async move |nodes| transacted.put_in(nodes, &"transacted".into()))
            .await
            .unwrap();
        let done = Arc::new(Mutex::new(Vec::new()));
        let log = done.clone();
        let handle = move |job: &str, attempt| {
            match (job, attempt) {
                ("flaky", 1) => return Err(JobError::retry_after(delay, "busy")),
                ("invalid", _) => return Err(JobError::permanent("no address")),
                _ => log.lock().unwrap().push(format!("{job} {attempt}")),
            }
            Ok(())
        };
        let emptied = async {
            while !queue.is_empty().await.unwrap() {
                client.sleep(Duration::from_millis(50)).await.unwrap();
            }
        };

        if is_blocking {
            let runner = queue.work_blocking(move |job, _| handle(&job, job.attempt()));
            with_timeout(runner.concurrency(2).until(emptied)).await.unwrap();
        } else {
            let runner = queue.work(async |job| handle(&job, job.attempt()));
            with_timeout(runner.concurrency(2).until(emptied)).await.unwrap();
        }

        done.lock().unwrap().sort();
        assert_eq!(*done.lock().unwrap(), ["delayed 1", "flaky 2", "transacted 1"]);
        let letter = with_timeout(queue.dead_letters().take()).await.unwrap();
        assert_eq!(letter.reason().await.unwrap().as_deref(), Some("attempt 1: no address"));
        letter.ack().await.unwrap();
    }
}
