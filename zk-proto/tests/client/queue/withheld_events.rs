//! Queues recover from [withheld events](crate::support::withheld_events).

use crate::{
    prelude::*,
    support::hidden_nodes::{MAX_DETECTION_MS, run_on_3_8_and_3_9},
};

#[test]
fn a_worker_takes_an_item_that_was_put_while_hidden() {
    run_on_3_8_and_3_9(async |env| {
        let queue = WorkQueue::new(&env.client, "/a").unwrap();
        let put = async |owner: &Client| WorkQueue::new(owner, "/a").unwrap().put(b"item").await.unwrap();

        assert_eq!(env.assert_notices(queue.take(), put).await.unwrap().item().data(), "item");
    });
}

#[test]
fn a_worker_forgets_a_cached_item_that_was_deleted_while_hidden() {
    for configure in [|queue| queue, |queue: WorkQueue| queue.divert_after(5)] {
        run(async |env| {
            let queue = configure(WorkQueue::new(&env.client, "/a").unwrap().keep_list_above(0));
            assert_eq!(queue.put_all(&[b"1", b"2", b"3"]).await, Ok(()));
            // The second take caches the child list.
            for _ in 0..2 {
                assert_eq!(queue.take().await.unwrap().ack().await, Ok(()));
            }
            let last = format!("/a/entries/{}", env.children("/a/entries")[0]);
            env.other_client.set_acl(&last, &[Acl::anyone(Perms::ADMIN)]).await.unwrap();
            env.other_client.delete(&last).await.unwrap();

            assert!(queue.try_take().await.unwrap().is_none());
        });
    }
}

#[test]
fn a_busy_consumer_of_a_long_queue_finds_an_item_that_was_hidden_at_first() {
    run_on_3_8_and_3_9(async |env| {
        let [consumer, producer] =
            [&env.client, &env.other_client].map(|client| PriorityQueue::new(client, "/a").unwrap());
        // Above 100 items, a consumer caches the child list, and relies on events to update it. The
        // first takes fill that cache.
        for _ in 0..200 {
            producer.put(5, b"later").await.unwrap();
        }
        for _ in 0..3 {
            _ = consumer.take().await.unwrap();
        }
        // Priority 1 comes before 5. `creator_all` hides the urgent item, so the consumer gets no
        // event for it, and `unhide` fires none either. The consumer must still take the item
        // within `MAX_DETECTION_MS`, ahead of the backlog.
        producer.acl(&Acl::creator_all()).put(1, b"urgent").await.unwrap();
        let urgent = env.acls_by_path().into_keys().find(|path| env.data(path).unwrap().ends_with(b"urgent")).unwrap();
        env.unhide(&urgent).await;

        for _ in 0..10 {
            env.sleep_ms(MAX_DETECTION_MS / 10).await;
            _ = consumer.take().await.unwrap();
        }

        assert_eq!(env.data(&urgent), None);
    });
}
