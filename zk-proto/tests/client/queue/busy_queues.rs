//! Queues with many consumers: round trips, requests and order.
//!
//! If 20 consumers all try to take the oldest item, 19 of them waste their requests. These tests
//! measure that cost. They compare it with `among(n)`, where each consumer picks one of the first
//! `n` items at random. All consumers cache the child list (`keep_list_above(0)`).
//!
//! Unless a comment derives it, a numeric bound comes from a measurement in virtual time, and only
//! guards against regressions.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use tokio::{task::JoinSet, time::sleep};
use zk_proto::{
    Client,
    recipes::{Item, Queue, Taken, WorkQueue},
};
use zk_testing::{TestServer, server::Version, tokio::Cluster};

use crate::support::cluster::{ROUND_TRIP, child_count};

const WARM_UP_ROUND_TRIPS: u32 = 20;
const MEASURED_ROUND_TRIPS: u32 = 40;

#[derive(Clone)]
enum Consumer {
    Plain(Queue),
    Work(WorkQueue),
}

fn plain_in_order(client: &Client) -> Consumer {
    Consumer::Plain(Queue::new(client, "/q").unwrap().keep_list_above(0))
}

fn plain_among_8(client: &Client) -> Consumer {
    Consumer::Plain(Queue::new(client, "/q").unwrap().keep_list_above(0).among(8))
}

fn work_queue(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/q").unwrap().keep_list_above(0)
}

fn worker_in_order(client: &Client) -> Consumer {
    Consumer::Work(work_queue(client).among(1))
}

fn default_worker(client: &Client) -> Consumer {
    Consumer::Work(work_queue(client))
}

impl Consumer {
    /// Puts items whose data are the numbers `0..items`.
    async fn fill(&self, items: usize) {
        let numbers: Vec<_> = (0..items).map(|number| number.to_string()).collect();
        let parts: Vec<_> = numbers.iter().map(String::as_bytes).collect();
        match self {
            Self::Work(queue) => assert_eq!(queue.put_all(&parts).await, Ok(())),
            Self::Plain(queue) => {
                for part in parts {
                    assert_eq!(queue.put(part).await, Ok(()));
                }
            }
        }
    }

    async fn consume(&self) -> usize {
        match self {
            Self::Plain(queue) => match queue.take().await.unwrap() {
                Taken::Item(item) => item_number(&item),
                Taken::Unknown(item) => panic!("unknown: {item:?}"),
            },
            Self::Work(queue) => {
                let delivery = queue.take().await.unwrap();
                let number = item_number(delivery.item());
                assert_eq!(delivery.ack().await, Ok(()));
                number
            }
        }
    }
}

fn item_number(item: &Item) -> usize {
    std::str::from_utf8(&item.data()).unwrap().parse().unwrap()
}

fn cluster_v3_8() -> Cluster {
    Cluster::from_builder(TestServer::builder().version(Version::V3_8)).unwrap()
}

#[derive(Debug)]
struct Throughput {
    items_per_round_trip: f64,
    requests_per_item: f64,
    /// Whether each consumer got its items in the order in which they were put.
    is_ordered: bool,
}

struct Load {
    sessions: usize,
    tasks_per_session: usize,
    /// The initial length of the queue.
    items: usize,
}

/// Measures consumers that do no work between their takes.
async fn measure(
    new_consumer: fn(&Client) -> Consumer,
    Load { sessions, tasks_per_session, items }: Load,
) -> Throughput {
    let cluster = cluster_v3_8();
    new_consumer(&cluster.connect().await.unwrap()).fill(items).await;
    let roots = cluster.children("/").unwrap();
    let mut consumers = Vec::new();
    for _ in 0..sessions {
        consumers.extend(vec![new_consumer(&cluster.connect().await.unwrap()); tasks_per_session]);
    }
    cluster.delay_replies(ROUND_TRIP);
    let log = Arc::new(Mutex::new(Vec::new()));
    let mut running = JoinSet::new();
    for (id, consumer) in consumers.into_iter().enumerate() {
        let log = log.clone();
        running.spawn(async move {
            loop {
                let number = consumer.consume().await;
                log.lock().unwrap().push((id, number));
            }
        });
    }
    // Returns the items consumed and the requests sent so far.
    let counts = || {
        let items = u32::try_from(log.lock().unwrap().len()).unwrap();
        (f64::from(items), f64::from(u32::try_from(cluster.requests().values().sum::<u64>()).unwrap()))
    };

    // The extra half round trip keeps the counts away from the instants at which replies arrive.
    sleep(ROUND_TRIP * WARM_UP_ROUND_TRIPS + ROUND_TRIP / 2).await;
    let (items_before, requests_before) = counts();
    sleep(ROUND_TRIP * MEASURED_ROUND_TRIPS).await;
    let (items_after, requests_after) = counts();

    assert!(running.try_join_next().is_none(), "a consumer has failed");
    assert_eq!(cluster.children("/").unwrap(), roots, "a consumer created a node outside /q");
    let log = log.lock().unwrap().clone();
    let is_ordered = is_ordered_per_consumer(&log);
    let distinct_items: BTreeSet<usize> = log.iter().map(|(_, number)| *number).collect();
    assert_eq!(distinct_items.len(), log.len(), "an item was consumed twice");
    // Each task may be taking one more item, which is not in the log yet.
    assert!(log.len() + sessions * tasks_per_session < items, "the queue ran empty");
    let consumed = items_after - items_before;
    let throughput = Throughput {
        items_per_round_trip: consumed / f64::from(MEASURED_ROUND_TRIPS),
        requests_per_item: (requests_after - requests_before) / consumed,
        is_ordered,
    };
    println!("{sessions} sessions of {tasks_per_session} tasks: {throughput:?}");
    throughput
}

/// Returns whether each consumer's items ascend, in a log of `(consumer id, item number)`.
fn is_ordered_per_consumer(log: &[(usize, usize)]) -> bool {
    let mut log = log.to_vec();
    // The sort is stable, so each consumer's items stay in the order in which it got them.
    log.sort_by_key(|(id, _)| *id);
    log.is_sorted()
}

#[tokio::test(start_paused = true)]
async fn a_single_worker_needs_one_round_trip_to_take_and_one_to_acknowledge() {
    let one = measure(worker_in_order, Load { sessions: 1, tasks_per_session: 1, items: 50 }).await;

    assert!(one.items_per_round_trip >= 0.5 && one.requests_per_item <= 5.0 && one.is_ordered, "{one:?}");
}

#[tokio::test(start_paused = true)]
async fn workers_that_keep_the_order_share_almost_one_item_in_each_round_trip() {
    let five = measure(worker_in_order, Load { sessions: 5, tasks_per_session: 1, items: 150 }).await;
    let twenty = measure(worker_in_order, Load { sessions: 20, tasks_per_session: 1, items: 350 }).await;

    // All of them compete for the first free item.
    assert!(five.items_per_round_trip >= 0.8 && five.requests_per_item <= 11.1 && five.is_ordered, "{five:?}");
    assert!(twenty.items_per_round_trip >= 0.85 && twenty.requests_per_item <= 26.1 && twenty.is_ordered, "{twenty:?}");
}

#[tokio::test(start_paused = true)]
async fn workers_that_choose_at_random_rarely_need_a_third_round_trip() {
    let five = measure(default_worker, Load { sessions: 5, tasks_per_session: 1, items: 250 }).await;
    let twenty = measure(default_worker, Load { sessions: 20, tasks_per_session: 1, items: 650 }).await;

    // An item takes two round trips, or more if another worker claims the chosen one first. So 5
    // workers can reach at most 5 / 2 = 2.5 items per round trip, and 20 workers 10. If every item
    // took three round trips, they would reach only 1.7 and 6.7.
    assert!(five.items_per_round_trip >= 2.05 && five.requests_per_item <= 4.7, "{five:?}");
    assert!(twenty.items_per_round_trip >= 8.4 && twenty.requests_per_item <= 4.7, "{twenty:?}");
}

#[tokio::test(start_paused = true)]
async fn more_consumers_take_more_if_they_choose_at_random() {
    let one = measure(plain_in_order, Load { sessions: 1, tasks_per_session: 1, items: 50 }).await;
    let ordered = measure(plain_in_order, Load { sessions: 20, tasks_per_session: 1, items: 100 }).await;
    let at_random = measure(plain_among_8, Load { sessions: 20, tasks_per_session: 1, items: 350 }).await;

    // A take is two reads and a delete. Without `among`, all 20 sessions compete for the same item,
    // so each item costs up to 20 * 3 requests.
    assert!(one.items_per_round_trip >= 0.5 && one.requests_per_item <= 3.0, "{one:?}");
    assert!(
        ordered.items_per_round_trip >= one.items_per_round_trip
            && ordered.requests_per_item <= 60.0
            && ordered.is_ordered,
        "{ordered:?}"
    );
    assert!(at_random.items_per_round_trip >= 3.0 && at_random.requests_per_item <= 10.5, "{at_random:?}");
}

#[tokio::test(start_paused = true)]
async fn more_tasks_of_one_client_get_more_done() {
    let consumers = measure(plain_in_order, Load { sessions: 1, tasks_per_session: 20, items: 700 }).await;
    let workers = measure(worker_in_order, Load { sessions: 1, tasks_per_session: 20, items: 700 }).await;

    // One task takes 0.5 items per round trip. So 20 plain consumers reach 10 only if they never
    // compete for an item.
    assert!(consumers.items_per_round_trip >= 10.0 && consumers.requests_per_item <= 3.0, "{consumers:?}");
    assert!(workers.items_per_round_trip >= 6.0 && workers.is_ordered, "{workers:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "for the nightly run"]
async fn a_hundred_sessions_are_no_slower_than_twenty() {
    for (new_consumer, items) in [(plain_among_8 as fn(&Client) -> Consumer, 600), (default_worker, 4_000)] {
        let twenty = measure(new_consumer, Load { sessions: 20, tasks_per_session: 1, items }).await;
        let hundred = measure(new_consumer, Load { sessions: 100, tasks_per_session: 1, items }).await;

        assert!(
            hundred.items_per_round_trip >= twenty.items_per_round_trip && hundred.requests_per_item <= 50.0,
            "{twenty:?}, {hundred:?}"
        );
    }
}

/// Fills a queue with the items 0 to 19, and returns two workers, each with its own session. The
/// first worker has already taken and acknowledged `consumed_by_first` items.
async fn two_workers(cluster: &Cluster, consumed_by_first: usize) -> (WorkQueue, WorkQueue) {
    let [ours, theirs] = [cluster.connect().await, cluster.connect().await].map(|client| work_queue(&client.unwrap()));
    let consumer = Consumer::Work(ours.clone());
    consumer.fill(20).await;
    for _ in 0..consumed_by_first {
        consumer.consume().await;
    }
    (ours, theirs)
}

#[tokio::test(start_paused = true)]
async fn a_worker_takes_an_urgent_item_before_its_watch_event_arrives() {
    let cluster = cluster_v3_8();
    // These first takes make our worker cache the child list.
    let (ours, theirs) = two_workers(&cluster, 3).await;
    cluster.delay_replies(ROUND_TRIP);
    // A lower number is more urgent.
    // Only replies and events are delayed, so the server applies the put at once.
    let put = tokio::spawn(async move { theirs.put_with_priority(-1, b"999").await });
    sleep(ROUND_TRIP / 2).await;
    // 20 items, minus 3 consumed, plus the urgent one. Its watch event is still in flight.
    assert_eq!(child_count(&cluster, "/q/entries"), 18);

    // The cached list lacks the urgent item. But the server sends the event before any reply to
    // this take, so the worker can still correct its choice.
    let delivery = ours.take().await.unwrap();

    assert_eq!(item_number(delivery.item()), 999);
    assert_eq!(put.await.unwrap(), Ok(()));
    assert_eq!(child_count(&cluster, "/q/taken"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_is_alone_again_returns_to_the_exact_order() {
    let cluster = cluster_v3_8();
    let mut workers = Vec::new();
    for _ in 0..10 {
        workers.push(default_worker(&cluster.connect().await.unwrap()));
    }
    workers[0].fill(600).await;
    cluster.delay_replies(ROUND_TRIP);
    let consume = async |worker: &Consumer, items| {
        let mut numbers = Vec::new();
        for _ in 0..items {
            numbers.push(worker.consume().await);
        }
        numbers
    };

    let competing = futures_util::future::join_all(workers.iter().map(|worker| consume(worker, 20))).await;
    let loser = competing.iter().position(|numbers| !numbers.is_sorted()).expect("a worker has given up the order");
    let alone = consume(&workers[loser], 400).await;

    assert!(alone[150..].is_sorted());
}
