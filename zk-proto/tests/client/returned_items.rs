//! Work queue items that a worker returns unfinished.
//!
//! A worker that has returned the same item twice *offers* it: it waits briefly, so that another
//! worker can claim it. A single worker must still make progress.
//!
//! Each test runs in a [`Scene`]: clients and an in-memory server, in virtual time.

use std::cell::Cell;

use crate::prelude::*;

/// How long an offer lasts if no other worker claims the item.
const LONGEST_OFFER: Duration = Duration::from_millis(750);

#[derive(Clone, Copy, Debug)]
enum GiveBack {
    Nack,
    Drop,
    Requeue,
}

impl GiveBack {
    const ALL: [Self; 3] = [Self::Nack, Self::Drop, Self::Requeue];

    async fn apply(self, delivery: Delivery) {
        match self {
            Self::Nack => delivery.nack().await.unwrap(),
            Self::Drop => drop(delivery),
            Self::Requeue => assert_eq!(delivery.requeue_at_tail().await, Ok(Settled::Done)),
        }
    }
}

#[derive(Default)]
struct Tally {
    done: Cell<usize>,
    failures: Cell<usize>,
    /// The worker that fails every item.
    broken: Cell<Option<usize>>,
}

/// Runs three workers, of which one breaks. They first finish five items, after which the worker
/// that won the last item tends to win the next too. The worker that gets the sixth item returns
/// every item from then on, by `give_back`.
///
/// Returns `(done, failures)`: how many of the `items` after the warm-up were finished, and how
/// often the broken worker returned one.
async fn with_a_broken_worker(
    scene: &Scene,
    queue: impl Fn(&Client) -> WorkQueue,
    give_back: GiveBack,
    items: usize,
) -> (usize, usize) {
    const WARM_UP: usize = 5;
    let tally = Rc::new(Tally::default());
    let work = async |worker, queue: WorkQueue, scene: Scene, tally: Rc<Tally>, give_back: GiveBack| {
        loop {
            let delivery = queue.take().await.unwrap();
            if tally.done.get() == WARM_UP && tally.broken.get().is_none() {
                tally.broken.set(Some(worker));
            }
            scene.sleep_ms(20).await;
            if tally.broken.get() == Some(worker) {
                tally.failures.set(tally.failures.get() + 1);
                give_back.apply(delivery).await;
            } else {
                assert_eq!(delivery.ack().await, Ok(Settled::Done));
                tally.done.set(tally.done.get() + 1);
            }
        }
    };
    let _workers = [0, 1, 2]
        .map(|worker| scene.spawn(work(worker, queue(&scene.new_client()), scene.clone(), tally.clone(), give_back)));

    let producer = queue(&scene.other);
    for _ in 0..WARM_UP + items {
        scene.sleep_ms(800).await;
        assert_eq!(producer.put(b"job").await, Ok(Put::Done));
    }
    scene.sleep_ms(2_000).await;
    (tally.done.get() - WARM_UP, tally.failures.get())
}

fn queue_of(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/q").unwrap()
}

/// Returns a queue of `items` whose only worker has had the first item twice.
async fn after_two_failures(scene: &Scene, items: usize) -> WorkQueue {
    let queue = queue_of(&scene.client);
    assert_eq!(queue.put_all(&vec![&b"job"[..]; items]).await, Ok(Put::Done));
    for _ in 0..2 {
        assert_eq!(time_to_fail(scene, &queue).await, Duration::ZERO);
    }
    queue
}

/// Takes an item and gives it back. Returns how long that has taken.
async fn time_to_fail(scene: &Scene, queue: &WorkQueue) -> Duration {
    timed(scene, async { queue.take().await.unwrap().nack().await.unwrap() }).await
}

#[test]
fn a_broken_worker_gets_an_item_at_most_twice() {
    for give_back in GiveBack::ALL {
        run(async |scene| {
            let (done, failures) = with_a_broken_worker(&scene, queue_of, give_back, 1).await;

            assert_eq!(done, 1, "{give_back:?}");
            assert!((1..=2).contains(&failures), "{give_back:?}: {failures} failures");
        });
    }
}

/// With `divert_after(3)`, an item that was claimed three times moves to the dead-letter queue.
#[test]
fn a_broken_worker_makes_no_dead_letters_if_three_claims_are_allowed() {
    run(async |scene| {
        let queue = |client: &Client| queue_of(client).divert_after(3);

        let (done, _) = with_a_broken_worker(&scene, queue, GiveBack::Nack, 20).await;

        assert_eq!(done, 20);
        assert_eq!(queue(&scene.other).dead_letters().len().await, Ok(0));
    });
}

#[test]
fn a_single_worker_offers_at_most_once_in_6_s() {
    // The client caches the child list of the longer queue.
    for items in [1, 150] {
        run(async |scene| {
            let queue = after_two_failures(&scene, items).await;

            assert_eq!(time_to_fail(&scene, &queue).await, LONGEST_OFFER);
            for _ in 0..6 {
                assert_eq!(time_to_fail(&scene, &queue).await, Duration::ZERO);
                scene.sleep_ms(1_000).await;
            }
            assert_eq!(time_to_fail(&scene, &queue).await, LONGEST_OFFER);
        });
    }
}

#[test]
fn an_offer_ends_when_another_worker_claims_the_item() {
    run(async |scene| {
        let queue = after_two_failures(&scene, 2).await;
        let began = scene.now();
        let other_worker = async {
            scene.sleep_ms(100).await;
            queue_of(&scene.other).take().await.unwrap()
        };

        let (ours, theirs) = zip(queue.take(), other_worker).await;

        // The other worker got the offered first item. Ours took the second at that moment.
        assert!(theirs.item().path() < ours.unwrap().item().path());
        assert_eq!(scene.now().saturating_since(began), SECOND / 10);
    });
}

#[test]
fn try_take_never_waits_and_take_timeout_for_half_its_limit() {
    run(async |scene| {
        let queue = after_two_failures(&scene, 1).await;

        let took = timed(&scene, async { drop(queue.try_take().await.unwrap().unwrap()) }).await;

        assert_eq!(took, Duration::ZERO);
    });
    run(async |scene| {
        let queue = after_two_failures(&scene, 1).await;

        let took = timed(&scene, async { drop(queue.take_timeout(SECOND / 5).await.unwrap().unwrap()) }).await;

        assert_eq!(took, SECOND / 10);
    });
}

#[test]
fn cancelling_a_take_does_not_restart_the_offer() {
    run(async |scene| {
        let queue = after_two_failures(&scene, 1).await;

        let takes = async { while scene.client.timeout(SECOND / 5, queue.take()).await.is_err() {} };

        assert_eq!(timed(&scene, takes).await, LONGEST_OFFER);
    });
}

#[test]
fn a_worker_that_postpones_several_items_in_turn_does_not_wait() {
    run(async |scene| {
        let queue = queue_of(&scene.client);
        assert_eq!(queue.put_all(&[&b"job"[..]; 3]).await, Ok(Put::Done));

        let postpone = async {
            for _ in 0..30 {
                GiveBack::Requeue.apply(queue.take().await.unwrap()).await;
            }
        };

        assert_eq!(timed(&scene, postpone).await, Duration::ZERO);
    });
}

#[test]
fn without_offers_a_worker_never_waits() {
    // The client caches the child list of the longer queue.
    for items in [1, 150] {
        run(async |scene| {
            let queue = after_two_failures(&scene, items).await.without_offers();

            for _ in 0..5 {
                assert_eq!(time_to_fail(&scene, &queue).await, Duration::ZERO);
            }
        });
    }
}

/// Returns how long two workers need for 100 items, of which every tenth is bad. A good item takes
/// one of them 20 ms, and the other 500 ms.
fn time_for_unequal_workers(configure: fn(WorkQueue) -> WorkQueue) -> Duration {
    run(async |scene| {
        let producer = queue_of(&scene.other);
        for number in 0..100 {
            let item = if number % 10 == 0 { "bad" } else { "good" };
            assert_eq!(producer.put(item.as_bytes()).await, Ok(Put::Done));
        }
        let work = |scene: Scene, millis| async move {
            let queue = configure(queue_of(&scene.new_client()).divert_after(3));
            while let Ok(delivery) = queue.take().await {
                if delivery.item().data() == "bad" {
                    delivery.nack().await.unwrap();
                } else {
                    scene.sleep_ms(millis).await;
                    assert_eq!(delivery.ack().await, Ok(Settled::Done));
                }
            }
        };
        let _workers = [20, 500].map(|millis| scene.spawn(work(scene.clone(), millis)));

        let took = timed(&scene, drained(&scene)).await;

        assert_eq!(producer.dead_letters().len().await, Ok(10));
        took
    })
}

async fn drained(scene: &Scene) {
    while !scene.children("/q/entries").is_empty() {
        scene.sleep_ms(10).await;
    }
}

#[test]
fn without_offers_bad_items_do_not_idle_a_fast_worker() {
    // An upper bound if the fast worker never waits: it does all 90 good items at 20 ms each. Add
    // 500 ms, in case the slow worker starts an item at the very end.
    let without_idling = Duration::from_millis(90 * 20 + 500);

    assert!(time_for_unequal_workers(WorkQueue::without_offers) <= without_idling);
    assert!(time_for_unequal_workers(|queue| queue) > without_idling);
}

/// Returns how many of 20 good items become dead letters, if two workers need 2 s for an item, and
/// a third fails each item and then pauses.
fn dead_letters_beside_slow_workers(pause_millis: u64) -> usize {
    run(async |scene| {
        let producer = queue_of(&scene.other);
        assert_eq!(producer.put_all(&[&b"job"[..]; 20]).await, Ok(Put::Done));
        let work = |scene: Scene, is_broken| async move {
            let queue = queue_of(&scene.new_client()).divert_after(3);
            while let Ok(delivery) = queue.take().await {
                if is_broken {
                    delivery.nack().await.unwrap();
                    scene.sleep_ms(pause_millis).await;
                } else {
                    scene.sleep_ms(2_000).await;
                    assert_eq!(delivery.ack().await, Ok(Settled::Done));
                }
            }
        };
        let _workers = [true, false, false].map(|is_broken| scene.spawn(work(scene.clone(), is_broken)));

        drained(&scene).await;
        producer.dead_letters().len().await.unwrap()
    })
}

#[test]
fn a_pause_after_a_failure_keeps_a_broken_worker_from_making_dead_letters() {
    assert!(dead_letters_beside_slow_workers(0) > 10);
    assert_eq!(dead_letters_beside_slow_workers(1_000), 0);
}
