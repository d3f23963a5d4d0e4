//! `Delivery::divert`, which moves an item of a work queue to the dead letters at once.

use crate::prelude::*;

async fn put(queue: &WorkQueue, data: &str) {
    queue.put(data.as_bytes()).await.unwrap();
}

async fn drain(queue: &WorkQueue) -> Vec<Bytes> {
    let mut items = Vec::new();
    while let Some(delivery) = queue.try_take().await.unwrap() {
        items.push(delivery.item().data());
        assert_eq!(delivery.ack().await, Ok(()));
    }
    items
}

#[test]
fn a_diverted_item_is_a_dead_letter_in_every_layout() {
    for layout in [WorkLayout::Native, WorkLayout::Kazoo, WorkLayout::Curator, WorkLayout::CuratorPriority] {
        for counts_claims in [false, true] {
            run(async |env| {
                let queue = WorkQueue::new(&env.client, "/a").unwrap().layout(layout);
                let queue = if counts_claims { queue.divert_after(8) } else { queue };
                put(&queue, "bad").await;
                put(&queue, "good").await;

                assert_eq!(queue.take().await.unwrap().divert().await, Ok(()));

                assert_eq!(drain(&queue).await, ["good"], "{layout:?}");
                assert_eq!(drain(&queue.dead_letters()).await, ["bad"], "{layout:?}");
            });
        }
    }
}

#[test]
fn a_diverted_item_keeps_its_id() {
    run(async |env| {
        let queue = IdQueue::new(&env.client, "/a").unwrap();
        queue.put("order-42", b"bad").await.unwrap();

        assert_eq!(queue.take().await.unwrap().divert().await, Ok(()));

        assert_eq!(queue.dead_letters().remove("order-42").await, Ok(1));
    });
}

#[test]
fn a_worker_that_has_lost_its_claim_diverts_nothing() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/a").unwrap();
        put(&queue, "item").await;
        let delivery = queue.take().await.unwrap();
        env.expire(&env.client);
        env.wait_for_retries().await;

        assert_eq!(delivery.divert().await, Err(ErrorKind::NotHeld.into()));

        assert_eq!(drain(&queue).await, ["item"]);
        assert_eq!(queue.dead_letters().len().await, Ok(0));
    });
}

#[test]
fn a_disconnect_during_a_divert_leaves_exactly_one_dead_letter() {
    for loss in [Lost::Request, Lost::Reply] {
        run(async |env| {
            let queue = WorkQueue::new(&env.client, "/a").unwrap();
            ensure_path(&env.client, "/a-dead/entries", None).await.unwrap();
            put(&queue, "bad").await;
            let delivery = queue.take().await.unwrap();
            env.disconnect_at_next(OpCode::Multi, loss);

            assert_eq!(delivery.divert().await, Ok(()));

            assert_eq!(queue.len().await, Ok(0));
            assert_eq!(drain(&queue.dead_letters()).await, ["bad"]);
        });
    }
}

#[test]
fn a_divert_during_an_outage_ends_at_the_request_timeout() {
    run_with(
        |builder| builder.request_timeout(SECOND),
        async |env| {
            let queue = WorkQueue::new(&env.client, "/a").unwrap();
            put(&queue, "bad").await;
            let delivery = queue.take().await.unwrap();
            env.cut_network();

            let error = delivery.divert().await.unwrap_err();

            assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error}");
        },
    );
}

#[test]
fn a_large_batch_of_invalid_items_does_not_hold_up_a_good_one() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/a").unwrap().divert_after(8);
        queue.put_all(&[b"bad".as_slice(); 1_200]).await.unwrap();
        put(&queue, "good").await;
        let start = env.now();

        loop {
            let delivery = queue.take().await.unwrap();
            if delivery.item().data() == "good" {
                break;
            }
            assert_eq!(delivery.divert().await, Ok(()));
        }

        assert!(env.now() < start + 60 * SECOND);
        assert_eq!(queue.dead_letters().len().await, Ok(1_200));
    });
}
