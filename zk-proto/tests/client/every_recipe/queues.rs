//! Fault injection for queues: no item is lost or delivered twice.
//!
//! [`with_each_fault`] and [`with_each_refusal`] rerun a script with a fault at each request of
//! `scene.client`. [`Scene::retry_once`] retries the call that the fault made fail.
//! `ok_or_injected` returns `None` for such a call instead. `scene.other` is a client without
//! faults, and `settle` waits until all retries are over.
//!
//! `is_in_doubt` is true once a fault has broken a connection. `can_determine_outcome` is true
//! without faults, or after a single lost reply.
//!
//! With `exact`, a queue writes *receipt* nodes, which show the outcome of a call whose reply was
//! lost. `keep_list_above(0)` caches the child list between takes. `divert_after(n)` moves an item
//! to the dead letters after `n` deliveries.

use zk_proto::code::OpCode::{self, Check, Create2};

use super::each_request::{with_each_fault, with_each_refusal};
use crate::prelude::*;

impl Scene {
    /// Calls `put`, again if the item was not stored, and checks that `path` gains exactly one
    /// child.
    async fn put(&self, path: &str, put: impl AsyncFn() -> Result<Put, Error>) {
        let before = self.children(path).len();
        let result = self.retry_once(&put).await;
        assert!(result == Put::Done || (result == Put::Unknown && self.is_in_doubt()), "{result:?}");
        if result == Put::Unknown && self.children(path).len() == before {
            assert_eq!(self.retry_once(&put).await, Put::Done);
        }
        assert_eq!(self.children(path).len(), before + 1);
    }

    /// Returns whether the first client has sent a transaction of these operations.
    fn has_sent(&self, ops: &[OpCode]) -> bool {
        self.requests().iter().any(|request| request.entries == ops)
    }

    /// Checks the item's data. `Taken::Unknown` is allowed only after a lost connection.
    fn expect_item(&self, taken: Taken, data: &str) {
        assert!(matches!(taken, Taken::Item(_)) || self.is_in_doubt(), "{taken:?}");
        let (Taken::Item(item) | Taken::Unknown(item)) = taken;
        assert_eq!(item.data(), data);
    }
}

/// Puts two items, and takes them in order.
async fn queue(scene: Scene, configure: fn(Queue) -> Queue) {
    let ours = configure(Queue::new(&scene.client, "/a").unwrap());
    let theirs = Queue::new(&scene.other, "/a").unwrap();
    scene.put("/a", async || ours.put(b"first").await).await;
    assert_eq!(theirs.put(b"second").await, Ok(Put::Done));
    assert_eq!(scene.retry_once(async || ours.len().await).await, 2);
    assert_eq!(scene.retry_once(async || ours.peek().await).await.unwrap().data(), "first");
    for data in ["first", "second"] {
        let taken = match scene.ok_or_injected(ours.take().await) {
            Some(taken) => taken,
            None => {
                // An item that was taken despite the error is put back during this wait.
                scene.settle().await;
                ours.take().await.unwrap()
            }
        };
        scene.expect_item(taken, data);
    }
    assert!(scene.retry_once(async || ours.try_take().await).await.is_none());
}

#[test]
fn a_queue() {
    with_each_refusal(|scene| queue(scene, |queue| queue.limit(5, WhenFull::Wait)));
}

#[test]
fn a_queue_with_receipts() {
    with_each_refusal(|scene| queue(scene, Queue::exact));
}

#[test]
fn a_queue_whose_consumers_take_in_turn() {
    with_each_refusal(|scene| queue(scene, Queue::in_turn));
}

#[test]
fn a_queue_whose_list_is_kept() {
    with_each_refusal(|scene| queue(scene, |queue| queue.keep_list_above(0)));
}

#[test]
fn an_item_in_doubt_is_found_by_its_name_or_put_again_on_request() {
    // A native entry has a unique name, so the client finds it after the lost reply. A simple entry
    // has none, so `put_again` stores a duplicate.
    for (layout, items) in [(QueueLayout::Native, 1), (QueueLayout::Simple, 2)] {
        run(async |scene| {
            scene.other.create("/a", b"").await.unwrap();
            scene.set_fault_filter(|position, _| (position == 0).then_some(Fault::Lose(Lost::Reply)));

            let put = Queue::new(&scene.client, "/a").unwrap().layout(layout).put_again().put(b"item").await;

            assert_eq!(put, Ok(Put::Done));
            assert_eq!(scene.children("/a").len(), items);
        });
    }
}

#[test]
fn a_take_says_whether_it_has_the_item() {
    for is_exact in [false, true] {
        with_each_fault(async |scene| {
            assert_eq!(Queue::new(&scene.other, "/a").unwrap().put(b"item").await, Ok(Put::Done));
            let queue = Queue::new(&scene.client, "/a").unwrap();
            let queue = if is_exact { queue.exact() } else { queue };

            let taken = scene.ok_or_injected(queue.try_take().await).map(|taken| taken.expect("there is an item"));

            scene.settle().await;
            match taken {
                Some(Taken::Unknown(_)) if is_exact => assert!(scene.has_expired() || scene.faults().len() > 1),
                Some(Taken::Unknown(_)) => assert!(scene.is_in_doubt()),
                taken => assert_eq!(scene.children("/a").is_empty(), taken.is_some()),
            }
        });
    }
}

#[test]
fn an_item_whose_take_is_dropped() {
    with_each_refusal(async |scene| {
        scene.other.create("/a-receipts", b"").await.unwrap();
        assert_eq!(Queue::new(&scene.other, "/a").unwrap().put(b"item").await, Ok(Put::Done));
        let ours = Queue::new(&scene.client, "/a").unwrap().exact();
        let mut take = Box::pin(ours.take());
        // Poll until the server has removed the item, but drop the take before it returns the item.
        while !scene.children("/a").is_empty() {
            if let Some(result) = poll_once(&mut take).await {
                assert!(scene.ok_or_injected(result).is_none(), "the item was still there");
                break;
            }
            scene.sleep_ms(1).await;
        }
        drop(take);
        scene.settle().await;
        assert_eq!(scene.children("/a").len(), 1, "the item is back");
    });
}

#[test]
fn queues_by_priority_and_by_time() {
    with_each_refusal(async |scene| {
        let by_priority = PriorityQueue::new(&scene.client, "/a").unwrap();
        scene.put("/a", async || by_priority.put(2, b"later").await).await;
        scene.put("/a", async || by_priority.put(1, b"urgent").await).await;
        scene.expect_item(scene.retry_once(async || by_priority.take().await).await, "urgent");
        assert_eq!(scene.children("/a").len(), 1);

        let by_time = DelayQueue::new(&scene.client, "/b", || SystemTime::UNIX_EPOCH).unwrap();
        scene.put("/b", async || by_time.put(SystemTime::UNIX_EPOCH, b"due").await).await;
        scene.expect_item(scene.retry_once(async || by_time.take().await).await, "due");
        assert!(scene.retry_once(async || by_time.take_timeout(Duration::from_secs(1)).await).await.is_none());
    });
}

async fn work_queue(scene: Scene, configure: fn(WorkQueue) -> WorkQueue) {
    let new = |client| configure(WorkQueue::new(client, "/a").unwrap());
    let ours = new(&scene.client);
    let theirs = new(&scene.other);
    scene.put("/a/entries", async || ours.put(b"item").await).await;

    let delivery = scene.retry_once(async || ours.take().await).await;
    scene.ok_or_injected(delivery.requeue_at_tail().await);
    assert_eq!(theirs.len().await, Ok(1));
    let settled = scene.retry_once(async || ours.take().await?.ack().await).await;
    assert!(settled == Settled::Done || scene.is_in_doubt(), "{settled:?}");
    assert_eq!(theirs.len().await, Ok(0));
}

#[test]
fn a_work_queue() {
    with_each_refusal(|scene| work_queue(scene, |queue| queue));
}

#[test]
fn a_work_queue_in_the_layout_of_kazoo() {
    with_each_refusal(|scene| work_queue(scene, |queue| queue.layout(WorkLayout::Kazoo).keep_list_above(0)));
}

#[test]
fn a_work_queue_with_receipts() {
    for layout in [WorkLayout::Kazoo, WorkLayout::Curator] {
        with_each_refusal(async |scene| {
            let ours = WorkQueue::new(&scene.client, "/a").unwrap().layout(layout).exact().divert_after(5);
            let put = scene.retry_once(async || ours.put(b"item").await).await;
            if put != Put::Done {
                assert!(!scene.can_determine_outcome(), "{put:?}");
                return;
            }
            let delivery = scene.retry_once(async || ours.take().await).await;
            let requeued = scene.ok_or_injected(delivery.requeue_at_tail().await);
            let acked = scene.retry_once(async || ours.take().await?.ack().await).await;
            if scene.can_determine_outcome() {
                assert_eq!(requeued, Some(Settled::Done));
                assert_eq!(acked, Settled::Done);
            }
            assert_eq!(scene.retry_once(async || ours.len().await).await, 0);
        });
    }
}

#[test]
fn workers_that_compete() {
    with_each_refusal(async |scene| {
        let new = |client| WorkQueue::new(client, "/a").unwrap();
        assert_eq!(new(&scene.other).put_all(&[b"1", b"2", b"3"]).await, Ok(Put::Done));
        scene.other.create("/a/taken", b"").await.unwrap();
        // Both workers list the claim nodes in `/a/taken` before either creates one, so they
        // collide.
        let first = new(&scene.client);
        let second = new(&scene.client);
        let take = async |queue: &WorkQueue| scene.retry_once(async || queue.take().await).await;

        let (one, two) = zip(take(&first), take(&second)).await;
        scene.settle().await;

        assert_ne!(one.item().data(), two.item().data());
        assert_eq!(scene.children("/a/taken").len(), 2);
        // Without faults, the loser must have tried several entries at once. Each of those
        // transactions checks an entry, and creates a claim node and a marker node.
        if scene.faults().is_empty() {
            assert!(scene.has_sent(&[Check, Create2, Create2]));
        }
    });
}

#[test]
fn a_worker_that_does_not_list_the_claims() {
    with_each_refusal(async |scene| {
        let new = |client| WorkQueue::new(client, "/a").unwrap().keep_list_above(0);
        assert_eq!(new(&scene.other).put_all(&[b"1", b"2"]).await, Ok(Put::Done));
        let ours = new(&scene.client);
        for _ in 0..3 {
            // Dropping the delivery returns the item, so each round gets the same one.
            if let Some(delivery) = scene.ok_or_injected(ours.take().await) {
                assert_eq!(delivery.item().data(), "1");
            }
            scene.settle().await;
        }
    });
}

#[test]
fn consumers_that_compete() {
    with_each_refusal(async |scene| {
        for item in 0..10 {
            assert_eq!(Queue::new(&scene.other, "/a").unwrap().put(&[item]).await, Ok(Put::Done));
        }
        let consume = async || {
            let queue = Queue::new(&scene.client, "/a").unwrap().keep_list_above(0);
            let mut items = Vec::new();
            for _ in 0..3 {
                let taken = scene.retry_once(async || queue.take().await).await;
                if taken.is_certain() {
                    items.push(taken.into_item().data()[0]);
                } else {
                    assert!(scene.is_in_doubt());
                }
            }
            items
        };

        let (first, second) = zip(consume(), consume()).await;

        assert!(first.is_sorted() && second.is_sorted(), "{first:?}, {second:?}");
        assert!(first.iter().all(|item| !second.contains(item)), "{first:?}, {second:?}");
        // Six of the ten items were taken.
        assert!(scene.children("/a").len() == 4 || scene.is_in_doubt());
        assert!(scene.acls().keys().all(|path| !path.starts_with("/a-")), "a node is beside the queue");
    });
}

#[test]
fn workers_that_wait() {
    with_each_refusal(async |scene| {
        let new = |client| WorkQueue::new(client, "/a").unwrap();
        let take = async || scene.retry_once(async || new(&scene.client).take().await).await;
        let put_later = async {
            for item in [b"1", b"2"] {
                scene.settle().await;
                assert_eq!(new(&scene.other).put(item).await, Ok(Put::Done));
            }
        };

        let ((one, two), ()) = zip(zip(take(), take()), put_later).await;

        assert_ne!(one.item().data(), two.item().data());
    });
}

#[test]
fn dead_letters() {
    with_each_refusal(async |scene| {
        let theirs = WorkQueue::new(&scene.other, "/a").unwrap().divert_after(1);
        assert_eq!(theirs.put(b"item").await, Ok(Put::Done));
        theirs.take().await.unwrap().nack().await.unwrap();

        let ours = WorkQueue::new(&scene.client, "/a").unwrap().divert_after(1);
        assert!(scene.retry_once(async || ours.take_timeout(Duration::from_secs(12)).await).await.is_none());
        assert_eq!((theirs.len().await, theirs.dead_letters().len().await), (Ok(0), Ok(1)));
    });
}

#[test]
fn a_queue_with_ids() {
    with_each_refusal(async |scene| {
        let ours = IdQueue::new(&scene.client, "/a").unwrap();
        scene.put("/a", async || ours.put("id", b"item").await).await;
        if scene.ok_or_injected(ours.remove("id").await).is_none() {
            scene.settle().await;
            assert_eq!(ours.remove("id").await, Ok(1));
        }
        assert_eq!(scene.children("/a"), [""; 0]);
    });
}
