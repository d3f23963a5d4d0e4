//! Fault injection for queues: no item is lost or delivered twice.
//!
//! For example, the server stores an item, but the reply is lost. The put must not store it again.
//! It succeeds if it can find out what happened, and otherwise fails with `Lost`. A work queue
//! also writes *receipt* nodes, from which it can read the outcome.

use zk_proto::code::OpCode;

use crate::{
    prelude::*,
    support::fault_injection::{with_each_fault, with_each_refusal_or_write_fault},
};

impl TestEnv {
    /// Calls `put`, and retries if the item was not stored. Checks that `path` gains exactly one
    /// child.
    async fn put_exactly_one(&self, path: &str, put: impl AsyncFn() -> Result<(), Error>) {
        let before = self.children(path).len();
        let is_done = self.retry_once_unless_lost(&put).await;
        if !is_done && self.children(path).len() == before {
            self.retry_once(&put).await;
        }
        assert_eq!(self.children(path).len(), before + 1);
    }

    /// As `retry_once`, but returns false if a lost connection has left the outcome unknown.
    async fn retry_once_unless_lost(&self, write: impl AsyncFn() -> Result<(), Error>) -> bool {
        let is_done = async || match write().await {
            Err(error) if *error.kind() == ErrorKind::Lost && self.has_lost_connection() => Ok(false),
            result => result.map(|()| true),
        };
        self.retry_once(is_done).await
    }

    /// Checks the item's data. `Taken::Unknown` is allowed only after a lost connection.
    fn expect_item(&self, taken: Taken, data: &str) {
        assert!(matches!(taken, Taken::Item(_)) || self.has_lost_connection(), "{taken:?}");
        let (Taken::Item(item) | Taken::Unknown(item)) = taken;
        assert_eq!(item.data(), data);
    }
}

async fn put_and_take_two(env: TestEnv, configure: fn(Queue) -> Queue) {
    let ours = configure(Queue::new(&env.client, "/a").unwrap());
    let theirs = Queue::new(&env.other_client, "/a").unwrap();
    env.put_exactly_one("/a", async || ours.put(b"first").await).await;
    assert_eq!(theirs.put(b"second").await, Ok(()));
    assert_eq!(env.retry_once(async || ours.len().await).await, 2);
    assert_eq!(env.retry_once(async || ours.peek().await).await.unwrap().data(), "first");
    for data in ["first", "second"] {
        let taken = match env.ok_unless_injected(ours.take().await) {
            Some(taken) => taken,
            None => {
                // An item that was taken despite the error is put back during this wait.
                env.wait_for_retries().await;
                ours.take().await.unwrap()
            }
        };
        env.expect_item(taken, data);
    }
    assert!(env.retry_once(async || ours.try_take().await).await.is_none());
}

#[test]
fn a_queue_delivers_each_item_once_and_in_order() {
    // The limit is never reached. It only exposes the put's length check to faults.
    with_each_refusal_or_write_fault(|env| put_and_take_two(env, |queue| queue.limit(5, WhenFull::Wait)));
}

#[test]
fn a_queue_with_receipts_delivers_each_item_once() {
    with_each_refusal_or_write_fault(|env| put_and_take_two(env, Queue::exact));
}

#[test]
fn taking_in_turn_delivers_each_item_once() {
    // `in_turn` makes each take acquire a lock first, whose requests get faults too.
    with_each_refusal_or_write_fault(|env| put_and_take_two(env, Queue::in_turn));
}

#[test]
fn a_queue_with_a_cached_child_list_delivers_each_item_once() {
    with_each_refusal_or_write_fault(|env| put_and_take_two(env, |queue| queue.keep_list_above(0)));
}

#[test]
fn an_item_in_doubt_is_found_by_its_name_or_put_again_on_request() {
    // In the native layout, an item's node has a unique name, so the client finds it after the lost
    // reply and needs no retry. In the simple layout, the client cannot recognize its node, and the
    // retry stores a duplicate.
    for (layout, items) in [(QueueLayout::Native, 1), (QueueLayout::Simple, 2)] {
        run(async |env| {
            env.other_client.create("/a", b"").await.unwrap();
            env.set_fault_filter(|position, _| (position == 0).then_some(Fault::Disconnect(Lost::Reply)));

            let put = Queue::new(&env.client, "/a").unwrap().layout(layout).put_again().put(b"item").await;

            assert_eq!(put, Ok(()));
            assert_eq!(env.children("/a").len(), items);
        });
    }
}

/// A take deletes the item's node. After a lost reply, a missing node does not show which consumer
/// has deleted it. The take may then return the item as `Taken::Unknown`.
#[test]
fn the_result_of_a_take_matches_the_queue() {
    for is_exact in [false, true] {
        with_each_fault(async |env| {
            assert_eq!(Queue::new(&env.other_client, "/a").unwrap().put(b"item").await, Ok(()));
            let queue = Queue::new(&env.client, "/a").unwrap();
            let queue = if is_exact { queue.exact() } else { queue };

            let taken = env.ok_unless_injected(queue.try_take().await).map(|taken| taken.expect("there is an item"));

            env.wait_for_retries().await;
            match taken {
                // With receipts, only an expiry or a second fault may leave the outcome unknown.
                Some(Taken::Unknown(_)) if is_exact => assert!(env.has_lost_session() || env.faults().len() > 1),
                Some(Taken::Unknown(_)) => assert!(env.has_lost_connection()),
                // Any other result is certain: the item has left the queue only if the take has
                // returned it, and is still there after an error.
                taken => assert_eq!(env.children("/a").is_empty(), taken.is_some()),
            }
        });
    }
}

/// A caller cancels a take after the server has deleted the item's node. No consumer has received
/// the item, so it would be lost unless the client stored it again in the background.
#[test]
fn a_dropped_take_puts_its_item_back() {
    with_each_refusal_or_write_fault(async |env| {
        // Create the parent of the receipts, so that the take goes straight to removing the item.
        env.other_client.create("/a-receipts", b"").await.unwrap();
        assert_eq!(Queue::new(&env.other_client, "/a").unwrap().put(b"item").await, Ok(()));
        let ours = Queue::new(&env.client, "/a").unwrap().exact();
        let mut take = Box::pin(ours.take());
        // Poll until the server has removed the item, but drop the take before it returns the item.
        while !env.children("/a").is_empty() {
            if let Some(result) = poll_once(&mut take).await {
                // The item was not deleted before this poll, so the take can only have failed.
                assert!(env.ok_unless_injected(result).is_none(), "the take returned an item that it has not deleted");
                break;
            }
            env.sleep_ms(1).await;
        }
        drop(take);
        env.wait_for_retries().await;
        assert_eq!(env.children("/a").len(), 1, "the item must be back in the queue");
    });
}

#[test]
fn priority_and_delay_queues_deliver_the_urgent_or_due_item_once() {
    with_each_refusal_or_write_fault(async |env| {
        let by_priority = PriorityQueue::new(&env.client, "/a").unwrap();
        env.put_exactly_one("/a", async || by_priority.put(2, b"later").await).await;
        env.put_exactly_one("/a", async || by_priority.put(1, b"urgent").await).await;
        env.expect_item(env.retry_once(async || by_priority.take().await).await, "urgent");
        assert_eq!(env.children("/a").len(), 1);

        // The clock stands still at the time when the item is due.
        let clock = || SystemTime::UNIX_EPOCH;
        let by_time = DelayQueue::new(&env.client, "/b", clock).unwrap();
        env.put_exactly_one("/b", async || by_time.put(SystemTime::UNIX_EPOCH, b"due").await).await;
        env.expect_item(env.retry_once(async || by_time.take().await).await, "due");
        assert!(env.retry_once(async || by_time.take_timeout(Duration::from_secs(1)).await).await.is_none());
    });
}

async fn put_requeue_and_ack(env: TestEnv, configure: fn(WorkQueue) -> WorkQueue) {
    let new = |client| configure(WorkQueue::new(client, "/a").unwrap());
    let ours = new(&env.client);
    let theirs = new(&env.other_client);
    env.put_exactly_one("/a/entries", async || ours.put(b"item").await).await;

    let delivery = env.retry_once(async || ours.take().await).await;
    env.ok_unless_injected_or_lost(delivery.requeue_at_tail().await);
    assert_eq!(theirs.len().await, Ok(1));
    env.retry_once_unless_lost(async || ours.take().await?.ack().await).await;
    assert_eq!(theirs.len().await, Ok(0));
}

#[test]
fn a_work_queue_keeps_an_item_until_it_is_acknowledged() {
    with_each_refusal_or_write_fault(|env| put_requeue_and_ack(env, |queue| queue));
}

#[test]
fn a_kazoo_work_queue_keeps_an_item_until_it_is_acknowledged() {
    // `keep_list_above(0)` is independent of the layout. It adds coverage of the cached child list.
    with_each_refusal_or_write_fault(|env| {
        put_requeue_and_ack(env, |queue| queue.layout(WorkLayout::Kazoo).keep_list_above(0))
    });
}

#[test]
fn receipts_tell_a_worker_the_outcome_after_a_lost_reply() {
    // These layouts have no unique item names, so a put depends on its receipt after a lost reply.
    for layout in [WorkLayout::Kazoo, WorkLayout::Curator] {
        with_each_refusal_or_write_fault(async |env| {
            // `divert_after(5)` only adds the requests that count the deliveries.
            let ours = WorkQueue::new(&env.client, "/a").unwrap().layout(layout).divert_after(5);
            if !env.retry_once_unless_lost(async || ours.put(b"item").await).await {
                assert!(!env.can_determine_outcome());
                return;
            }
            let delivery = env.retry_once(async || ours.take().await).await;
            let requeued = env.ok_unless_injected_or_lost(delivery.requeue_at_tail().await);
            let is_acked = env.retry_once_unless_lost(async || ours.take().await?.ack().await).await;
            if env.can_determine_outcome() {
                assert_eq!(requeued, Some(()));
                assert!(is_acked);
            }
            assert_eq!(env.retry_once(async || ours.len().await).await, 0);
        });
    }
}

#[test]
fn competing_workers_claim_different_items() {
    with_each_refusal_or_write_fault(async |env| {
        let new = |client| WorkQueue::new(client, "/a").unwrap();
        assert_eq!(new(&env.other_client).put_all(&[b"1", b"2", b"3"]).await, Ok(()));
        // With the parent of the claims in place, both workers go straight to claiming. They list
        // the claims before either has created one, so they collide on the first item.
        env.other_client.create("/a/taken", b"").await.unwrap();
        let first = new(&env.client);
        let second = new(&env.client);
        let take = async |queue: &WorkQueue| env.retry_once(async || queue.take().await).await;

        let (one, two) = zip(take(&first), take(&second)).await;
        env.wait_for_retries().await;

        assert_ne!(one.item().data(), two.item().data());
        assert_eq!(env.children("/a/taken").len(), 2);
        // Check that the workers did collide.
        if env.faults().is_empty() {
            assert_eq!(env.sent_count(OpCode::Multi), 3);
        }
    });
}

/// If a worker has cached the list of items, and last saw few claims, it tries to claim the first
/// item without listing the claims. The later takes below expose that fast path to faults.
#[test]
fn a_worker_that_skips_listing_the_claims_gets_the_first_item() {
    with_each_refusal_or_write_fault(async |env| {
        let new = |client| WorkQueue::new(client, "/a").unwrap().keep_list_above(0);
        assert_eq!(new(&env.other_client).put_all(&[b"1", b"2"]).await, Ok(()));
        let ours = new(&env.client);
        for _ in 0..3 {
            // Dropping the delivery returns the item, so each round gets the same one.
            if let Some(delivery) = env.ok_unless_injected(ours.take().await) {
                assert_eq!(delivery.item().data(), "1");
            }
            env.wait_for_retries().await;
        }
    });
}

#[test]
fn competing_consumers_take_different_items_in_order() {
    with_each_refusal_or_write_fault(async |env| {
        for item in 0..10 {
            assert_eq!(Queue::new(&env.other_client, "/a").unwrap().put(&[item]).await, Ok(()));
        }
        let consume = async || {
            let queue = Queue::new(&env.client, "/a").unwrap().keep_list_above(0);
            let mut items = Vec::new();
            for _ in 0..3 {
                let taken = env.retry_once(async || queue.take().await).await;
                if taken.is_certain() {
                    items.push(taken.into_item().data()[0]);
                } else {
                    assert!(env.has_lost_connection());
                }
            }
            items
        };

        let (first, second) = zip(consume(), consume()).await;

        assert!(first.is_sorted() && second.is_sorted(), "{first:?}, {second:?}");
        assert!(first.iter().all(|item| !second.contains(item)), "{first:?}, {second:?}");
        assert!(env.children("/a").len() == 4 || env.has_lost_connection());
        let mut all_paths = env.acls_by_path().into_keys();
        assert!(all_paths.all(|path| !path.starts_with("/a-")), "the queue created a helper node");
    });
}

#[test]
fn waiting_workers_each_get_one_of_the_later_items() {
    with_each_refusal_or_write_fault(async |env| {
        let new = |client| WorkQueue::new(client, "/a").unwrap();
        let take = async || env.retry_once(async || new(&env.client).take().await).await;
        let put_later = async {
            for item in [b"1", b"2"] {
                env.wait_for_retries().await;
                assert_eq!(new(&env.other_client).put(item).await, Ok(()));
            }
        };

        let ((one, two), ()) = zip(zip(take(), take()), put_later).await;

        assert_ne!(one.item().data(), two.item().data());
    });
}

#[test]
fn an_item_at_its_delivery_limit_becomes_one_dead_letter() {
    with_each_refusal_or_write_fault(async |env| {
        let theirs = WorkQueue::new(&env.other_client, "/a").unwrap().divert_after(1);
        assert_eq!(theirs.put(b"item").await, Ok(()));
        theirs.take().await.unwrap().nack().await.unwrap();

        let ours = WorkQueue::new(&env.client, "/a").unwrap().divert_after(1);
        // The item has had its one allowed delivery, so this take moves it to the dead letters, and
        // finds nothing else. The timeout leaves time for back-off after a fault.
        assert!(env.retry_once(async || ours.take_timeout(Duration::from_secs(12)).await).await.is_none());
        assert_eq!((theirs.len().await, theirs.dead_letters().len().await), (Ok(0), Ok(1)));
    });
}

#[test]
fn an_item_is_removed_by_its_id() {
    with_each_refusal_or_write_fault(async |env| {
        let ours = IdQueue::new(&env.client, "/a").unwrap();
        env.put_exactly_one("/a", async || ours.put("id", b"item").await).await;
        if env.ok_unless_injected(ours.remove("id").await).is_none() {
            // An error must leave the item in the queue, so the retry still finds one to remove.
            env.wait_for_retries().await;
            assert_eq!(ours.remove("id").await, Ok(1));
        }
        assert_eq!(env.children("/a"), [""; 0]);
    });
}

#[test]
fn a_take_continues_in_the_next_session_with_or_without_a_cached_list() {
    for keep_list_above in [0, 100] {
        run(async |env| {
            let queue = Queue::new(&env.client, "/a").unwrap().keep_list_above(keep_list_above);
            for data in [b"1", b"2"] {
                assert_eq!(queue.put(data).await, Ok(()));
            }
            // The first take finds out whether the queue is long enough for a cached list.
            env.expect_item(queue.take().await.unwrap(), "1");
            env.disconnect_at_next(OpCode::GetData, Lost::RequestAndSession);

            let taken = queue.take().await.unwrap();

            assert!(taken.is_certain() && env.has_lost_session());
            env.expect_item(taken, "2");
        });
    }
}
