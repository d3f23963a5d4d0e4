//! Work queue items that a worker returns unfinished.
//!
//! A broken worker could take and return the same item forever, while healthy workers stay idle. So
//! any worker that has returned an item twice *offers* it: it waits up to 750 ms for another worker
//! to claim the item.
//!
//! If no other worker claims the item, there may be none. So the worker takes the item itself. It
//! then makes no offer during a *cooldown*, which lasts eight times as long as it has waited.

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
            Self::Requeue => assert_eq!(delivery.requeue_at_tail().await, Ok(())),
        }
    }
}

#[derive(Default)]
struct Tally {
    done: Cell<usize>,
    failures: Cell<usize>,
    /// The index of the worker that fails every item. `None` during the warm-up.
    broken: Cell<Option<usize>>,
}

struct Counts {
    /// The items that were finished after the warm-up.
    done: usize,
    /// How often the broken worker returned an item.
    failures: usize,
}

/// Runs three workers, of which one breaks: it then returns every item by `give_back`.
///
/// Workers that lose a race for an item back off, so the last winner tends to win again. The worst
/// case is that this worker breaks. So a warm-up of five items establishes a winner, and the worker
/// that gets the sixth item breaks.
async fn with_a_broken_worker(
    env: &TestEnv,
    queue: impl Fn(&Client) -> WorkQueue,
    give_back: GiveBack,
    items: usize,
) -> Counts {
    const WARM_UP: usize = 5;
    let tally = Rc::new(Tally::default());
    let work = async |worker, queue: WorkQueue, env: TestEnv, tally: Rc<Tally>, give_back: GiveBack| {
        loop {
            let delivery = queue.take().await.unwrap();
            if tally.done.get() == WARM_UP && tally.broken.get().is_none() {
                tally.broken.set(Some(worker));
            }
            env.sleep_ms(20).await;
            if tally.broken.get() == Some(worker) {
                tally.failures.set(tally.failures.get() + 1);
                give_back.apply(delivery).await;
            } else {
                assert_eq!(delivery.ack().await, Ok(()));
                tally.done.set(tally.done.get() + 1);
            }
        }
    };
    let _workers = [0, 1, 2]
        .map(|worker| env.spawn(work(worker, queue(&env.new_client()), env.clone(), tally.clone(), give_back)));

    let producer = queue(&env.other_client);
    for _ in 0..WARM_UP + items {
        // Longer than an offer, so that the workers compete for one item at a time.
        env.sleep_ms(800).await;
        assert_eq!(producer.put(b"job").await, Ok(()));
    }
    // Ample time to finish the last item, even after an offer.
    env.sleep_ms(2_000).await;
    Counts { done: tally.done.get() - WARM_UP, failures: tally.failures.get() }
}

fn queue_of(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/q").unwrap()
}

/// Returns a worker's handle to a queue of `items`. The worker has taken and returned the first
/// item twice, so its next `take` begins with an offer.
async fn queue_after_two_nacks(env: &TestEnv, items: usize) -> WorkQueue {
    let queue = queue_of(&env.client);
    assert_eq!(queue.put_all(&vec![&b"job"[..]; items]).await, Ok(()));
    for _ in 0..2 {
        assert_eq!(time_take_and_nack(env, &queue).await, Duration::ZERO);
    }
    queue
}

async fn time_take_and_nack(env: &TestEnv, queue: &WorkQueue) -> Duration {
    timed(env, async { queue.take().await.unwrap().nack().await.unwrap() }).await
}

#[test]
fn a_broken_worker_gets_an_item_at_most_twice() {
    for give_back in GiveBack::ALL {
        run(async |env| {
            let Counts { done, failures } = with_a_broken_worker(&env, queue_of, give_back, 1).await;

            assert_eq!(done, 1, "{give_back:?}");
            // A healthy worker may win the item after the first failure. After the second, the
            // offer ensures it.
            assert!((1..=2).contains(&failures), "{give_back:?}: {failures} failures");
        });
    }
}

#[test]
fn a_broken_worker_makes_no_dead_letters_if_three_claims_are_allowed() {
    run(async |env| {
        let queue = |client: &Client| queue_of(client).divert_after(3);

        let Counts { done, .. } = with_a_broken_worker(&env, queue, GiveBack::Nack, 20).await;

        assert_eq!(done, 20);
        assert_eq!(queue(&env.other_client).dead_letters().len().await, Ok(0));
    });
}

#[test]
fn a_single_worker_offers_at_most_once_in_6_s() {
    // Covers both ways to find an item: a worker lists a short queue, but caches a long one.
    for items in [1, 150] {
        run(async |env| {
            let queue = queue_after_two_nacks(&env, items).await;

            assert_eq!(time_take_and_nack(&env, &queue).await, LONGEST_OFFER);
            // The cooldown lasts 8 × 750 ms = 6 s.
            for _ in 0..6 {
                assert_eq!(time_take_and_nack(&env, &queue).await, Duration::ZERO);
                env.sleep_ms(1_000).await;
            }
            assert_eq!(time_take_and_nack(&env, &queue).await, LONGEST_OFFER);
        });
    }
}

#[test]
fn an_offer_ends_when_another_worker_claims_the_item() {
    run(async |env| {
        let queue = queue_after_two_nacks(&env, 2).await;
        let began = env.now();
        let other_worker = async {
            env.sleep_ms(100).await;
            queue_of(&env.other_client).take().await.unwrap()
        };

        let (ours, theirs) = zip(queue.take(), other_worker).await;

        // The other worker got the offered first item. Ours took the second at that moment.
        assert!(theirs.item().path() < ours.unwrap().item().path());
        assert_eq!(env.now().saturating_since(began), SECOND / 10);
    });
}

#[test]
fn try_take_makes_no_offer_and_take_timeout_offers_for_half_its_limit() {
    run(async |env| {
        let queue = queue_after_two_nacks(&env, 1).await;

        let took = timed(&env, async { drop(queue.try_take().await.unwrap().unwrap()) }).await;

        assert_eq!(took, Duration::ZERO);
    });
    run(async |env| {
        let queue = queue_after_two_nacks(&env, 1).await;

        let took = timed(&env, async { drop(queue.take_timeout(SECOND / 5).await.unwrap().unwrap()) }).await;

        // The other half of the limit is reserved for claiming the item.
        assert_eq!(took, SECOND / 10);
    });
}

/// Each take is cancelled after 200 ms. If the next take restarted the 750 ms offer, the worker
/// would never get the item.
#[test]
fn cancelling_a_take_does_not_restart_the_offer() {
    run(async |env| {
        let queue = queue_after_two_nacks(&env, 1).await;

        let takes = async { while env.timeout_ms(200, queue.take()).await.is_none() {} };

        assert_eq!(timed(&env, takes).await, LONGEST_OFFER);
    });
}

/// A requeue moves the item to a new node. An earlier delivery then still counts towards an offer
/// only if the worker got that item twice in a row. With three items in rotation, it never does.
#[test]
fn a_worker_that_requeues_several_items_in_turn_makes_no_offer() {
    run(async |env| {
        let queue = queue_of(&env.client);
        assert_eq!(queue.put_all(&[&b"job"[..]; 3]).await, Ok(()));

        let requeues = async {
            for _ in 0..30 {
                GiveBack::Requeue.apply(queue.take().await.unwrap()).await;
            }
        };

        assert_eq!(timed(&env, requeues).await, Duration::ZERO);
    });
}

#[test]
fn without_offers_a_worker_never_waits() {
    for items in [1, 150] {
        run(async |env| {
            let queue = queue_after_two_nacks(&env, items).await.without_offers();

            for _ in 0..5 {
                assert_eq!(time_take_and_nack(&env, &queue).await, Duration::ZERO);
            }
        });
    }
}

/// Returns how long two workers need for 100 items. Every tenth item is bad: workers return it at
/// once, and after three claims it becomes a dead letter. A good item takes the fast worker 20 ms,
/// and the slow worker 500 ms.
fn time_for_unequal_workers(configure: fn(WorkQueue) -> WorkQueue) -> Duration {
    run(async |env| {
        let producer = queue_of(&env.other_client);
        for number in 0..100 {
            let item = if number % 10 == 0 { "bad" } else { "good" };
            assert_eq!(producer.put(item.as_bytes()).await, Ok(()));
        }
        let work = |env: TestEnv, millis| async move {
            let queue = configure(queue_of(&env.new_client()).divert_after(3));
            while let Ok(delivery) = queue.take().await {
                if delivery.item().data() == "bad" {
                    delivery.nack().await.unwrap();
                } else {
                    env.sleep_ms(millis).await;
                    assert_eq!(delivery.ack().await, Ok(()));
                }
            }
        };
        let _workers = [20, 500].map(|millis| env.spawn(work(env.clone(), millis)));

        let took = timed(&env, wait_until_empty(&env)).await;

        assert_eq!(producer.dead_letters().len().await, Ok(10));
        took
    })
}

async fn wait_until_empty(env: &TestEnv) {
    while !env.children("/q/entries").is_empty() {
        env.sleep_ms(10).await;
    }
}

#[test]
fn without_offers_bad_items_do_not_idle_a_fast_worker() {
    // An upper bound if the fast worker never waits: it does all 90 good items at 20 ms each. Add
    // 500 ms, in case the slow worker starts an item at the very end.
    let without_idling = Duration::from_millis(90 * 20 + 500);

    assert!(time_for_unequal_workers(WorkQueue::without_offers) <= without_idling);
    // By default, the fast worker offers bad items, and idles while the slow worker is busy.
    assert!(time_for_unequal_workers(|queue| queue) > without_idling);
}

/// Returns how many of 20 good items become dead letters, if two workers need 2 s for an item, and
/// a third fails each item and then pauses.
fn dead_letters_beside_slow_workers(pause_millis: u64) -> usize {
    run(async |env| {
        let producer = queue_of(&env.other_client);
        assert_eq!(producer.put_all(&[&b"job"[..]; 20]).await, Ok(()));
        let work = |env: TestEnv, is_broken| async move {
            let queue = queue_of(&env.new_client()).divert_after(3);
            while let Ok(delivery) = queue.take().await {
                if is_broken {
                    delivery.nack().await.unwrap();
                    env.sleep_ms(pause_millis).await;
                } else {
                    env.sleep_ms(2_000).await;
                    assert_eq!(delivery.ack().await, Ok(()));
                }
            }
        };
        let _workers = [true, false, false].map(|is_broken| env.spawn(work(env.clone(), is_broken)));

        wait_until_empty(&env).await;
        producer.dead_letters().len().await.unwrap()
    })
}

#[test]
fn a_pause_after_a_failure_keeps_a_broken_worker_from_making_dead_letters() {
    // The offer expires, because the healthy workers are still busy. During the cooldown that
    // follows, the broken worker uses up the three claims of most items.
    assert!(dead_letters_beside_slow_workers(0) > 10);
    // With a pause of 1 s, the broken worker's third claim would come 1 s + 1 s + 750 ms (the
    // offer) after its first. A healthy worker is free within 2 s, and takes the item first.
    assert_eq!(dead_letters_beside_slow_workers(1_000), 0);
}
