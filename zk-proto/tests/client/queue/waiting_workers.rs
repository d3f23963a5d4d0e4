//! `WorkQueue` workers that wait for items: the delivery latency, and the cost of waiting.
//!
//! Suppose that 50 workers are idle when an item arrives. Only one claim can succeed. To avoid 49
//! failed transactions, only the *winner* of the previous item claims at once. The others first
//! back off for a random time.
//!
//! An idle worker has one-shot watches on two child lists, the items and the claims. When one
//! fires, it lists both again. If it then finds nothing to claim, or loses the claim, its back-off
//! grows. Getting an item resets the back-off, so a winner starts its next wait without one.
//!
//! A worker that has lost a claim has competitors, so it sleeps for its back-off *after* each watch
//! event, which spreads out their claims. A worker that has lost none may be alone. So it sleeps
//! *before* it waits for the event, and can react at once to an item that arrives later.
//!
//! Time is virtual, and a round trip takes 10 ms.

use std::{
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use zk_proto::{
    Client,
    code::OpCode,
    recipes::{WorkLayout, WorkQueue, ensure_path},
    record::Acl,
};
use zk_testing::{TestServer, server::Version, tokio::Cluster};

use crate::support::cluster::{ROUND_TRIP, child_count, request_count, sleep_secs};

const SECOND: Duration = Duration::from_secs(1);
/// Longer than any test.
const HOUR: Duration = Duration::from_hours(1);

/// The shortest time from a put to its delivery. Requests arrive at once, and everything that the
/// server sends takes a whole `ROUND_TRIP`. The worker waits for four such messages: the watch
/// event, and the replies to listing the queue, claiming the item and reading it.
const MIN_LATENCY: Duration = ROUND_TRIP.saturating_mul(4);

/// The longest that a worker waits before it claims an item.
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// A loose bound for 50 idle workers, whose back-offs are random. The ideal is 2, one claim and one
/// ack. Without a back-off, an item would cost 50 claims.
const MAX_TRANSACTIONS_PER_ITEM: u64 = 12;

/// The timing of a worker's loop: take an item, work on it, and acknowledge it.
#[derive(Clone, Copy)]
struct Worker {
    job_time: Duration,
    take_timeout: Duration,
}

impl Worker {
    const INSTANT_JOBS: Self = Self { job_time: Duration::ZERO, take_timeout: HOUR };
    const ENDLESS_JOBS: Self = Self { job_time: HOUR, take_timeout: HOUR };
    const POLLING: Self = Self { job_time: Duration::ZERO, take_timeout: SECOND };
}

type Configure = fn(WorkQueue) -> WorkQueue;

/// A producer and workers, which are a round trip away from the server.
struct Fleet {
    cluster: Cluster,
    configure: Configure,
    producer: Client,
    /// An item's data is the time of its put, in milliseconds since this instant.
    origin: Instant,
    /// For each delivered item, the time since its put began.
    latencies: Arc<Mutex<Vec<Duration>>>,
    workers: JoinSet<()>,
}

impl Fleet {
    async fn new(cluster: Cluster, configure: Configure) -> Self {
        let fleet = Self::without_parents(cluster, configure).await;
        fleet.create_parents().await;
        fleet
    }

    /// Creates the native layout's parents as persistent nodes. Recreating deleted containers would
    /// affect the timing.
    async fn create_parents(&self) {
        for parent in ["/q/entries", "/q/taken"] {
            ensure_path(&self.producer, parent, None).await.unwrap();
        }
    }

    async fn without_parents(cluster: Cluster, configure: Configure) -> Self {
        let producer = cluster.connect().await.unwrap();
        ensure_path(&producer, "/q-receipts", None).await.unwrap();
        cluster.delay_replies(ROUND_TRIP);
        Self {
            cluster,
            configure,
            producer,
            origin: Instant::now(),
            latencies: Arc::default(),
            workers: JoinSet::new(),
        }
    }

    async fn without_workers() -> Self {
        Self::with_workers(0, Worker::INSTANT_JOBS).await
    }

    async fn with_workers(count: usize, worker: Worker) -> Self {
        let mut fleet = Self::new(Cluster::new(), |queue| queue).await;
        fleet.add_workers(count, worker).await;
        fleet
    }

    fn queue(&self, client: &Client) -> WorkQueue {
        (self.configure)(WorkQueue::new(client, "/q").unwrap())
    }

    /// Starts workers with sessions of their own, and lets a second pass.
    async fn add_workers(&mut self, count: usize, worker: Worker) -> Vec<Client> {
        let mut clients = Vec::new();
        for _ in 0..count {
            let client = self.cluster.connect().await.unwrap();
            self.start_worker(self.queue(&client), worker);
            clients.push(client);
        }
        sleep_secs(1).await;
        clients
    }

    fn start_worker(&mut self, queue: WorkQueue, worker: Worker) {
        let latencies = self.latencies.clone();
        let origin = self.origin;
        self.workers.spawn(async move {
            while let Ok(taken) = queue.take_timeout(worker.take_timeout).await {
                let Some(delivery) = taken else { continue };
                let put_millis = std::str::from_utf8(&delivery.item().data()).unwrap().parse().unwrap();
                latencies.lock().unwrap().push(origin.elapsed() - Duration::from_millis(put_millis));
                sleep(worker.job_time).await;
                assert_eq!(delivery.ack().await, Ok(()));
            }
        });
    }

    /// Puts `items` items, one per `interval`. Returns the longest time from a put to its delivery.
    async fn put_and_measure_latency(&self, items: usize, interval: Duration) -> Duration {
        let mut puts = JoinSet::new();
        for _ in 0..items {
            let queue = self.queue(&self.producer);
            let now = self.origin.elapsed().as_millis().to_string();
            puts.spawn(async move { queue.put(now.as_bytes()).await });
            sleep(interval).await;
        }
        assert!(puts.join_all().await.iter().all(|put| *put == Ok(())));
        // Give the last item at least 200 ms to be delivered.
        sleep((SECOND / 5).saturating_sub(interval)).await;
        let latencies = std::mem::take(&mut *self.latencies.lock().unwrap());
        assert_eq!(latencies.len(), items, "delivered items");
        latencies.into_iter().max().unwrap()
    }

    /// Puts a first item, for which all workers compete. Afterwards, the losers back off.
    async fn establish_winner(&self) {
        self.put_and_measure_latency(1, SECOND).await;
    }

    /// Puts items one by one. Returns the average number of claims and acks for an item.
    async fn transactions_per_item(&self, items: usize, interval: Duration) -> u64 {
        let before = self.cluster.requests()[&OpCode::Multi];
        self.put_and_measure_latency(items, interval).await;
        (self.cluster.requests()[&OpCode::Multi] - before) / items as u64
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_of_items_sends_each_idle_worker_one_event() {
    // Above 100 items, a worker caches the child list with a recursive watch, which reports every
    // item. The backlog of 150 checks that a worker drops that watch when it becomes idle.
    for backlog in [1, 150] {
        let mut fleet = Fleet::without_workers().await;
        let queue = fleet.queue(&fleet.producer);
        // Workers parse the data as the time of the put, so it must be a number.
        assert_eq!(queue.put_all(&vec![&b"0"[..]; backlog]).await, Ok(()));
        let clients = fleet.add_workers(5, Worker::INSTANT_JOBS).await;
        sleep_secs(3).await;
        let events = || clients.iter().map(|client| client.metrics().watch_events).sum::<u64>();
        let before = events();

        assert_eq!(queue.put_all(&[&b"0"[..]; 500]).await, Ok(()));
        // The events arrive together with the reply to the put. Let the workers receive them, but
        // stop before any of them has listed the queue and claimed an item.
        sleep(ROUND_TRIP / 2).await;

        assert_eq!(events() - before, 5);
    }
}

/// Each ack deletes an item, which wakes the waiting worker in vain and increases its back-off. But
/// the worker has lost no claim, so it backs off before it waits for the next event. The back-off
/// is therefore over when the next item arrives.
#[tokio::test(start_paused = true)]
async fn the_acks_of_a_single_worker_do_not_delay_its_next_item() {
    let mut fleet = Fleet::without_workers().await;
    let queue = fleet.queue(&fleet.cluster.connect().await.unwrap());
    assert_eq!(queue.put_all(&[&b""[..]; 10]).await, Ok(()));
    let mut deliveries = Vec::new();
    while let Some(delivery) = queue.try_take().await.unwrap() {
        deliveries.push(delivery);
    }
    fleet.start_worker(queue, Worker::ENDLESS_JOBS);

    // Acknowledge items while the worker waits for a new one.
    for delivery in deliveries {
        assert_eq!(delivery.ack().await, Ok(()));
        sleep_secs(1).await;
    }

    assert_eq!(fleet.put_and_measure_latency(1, SECOND).await, MIN_LATENCY);
}

#[tokio::test(start_paused = true)]
async fn crashed_workers_do_not_delay_items_until_their_sessions_expire() {
    let mut fleet = Fleet::without_workers().await;
    let mut longest = Duration::ZERO;

    // A rolling deploy: every 5 s, one worker disappears without closing its session, and a new one
    // starts. In each 5 s, the producer puts 24 items to sample the latency.
    for old in fleet.add_workers(10, Worker::INSTANT_JOBS).await {
        longest = longest.max(fleet.put_and_measure_latency(24, SECOND * 5 / 24).await);
        assert!(old.detach().is_some());
        fleet.start_worker(fleet.queue(&fleet.cluster.connect().await.unwrap()), Worker::INSTANT_JOBS);
    }

    println!("the longest wait in a deploy: {longest:?}");
    // Even if the winner has disappeared, an item does not wait for a session to expire. It takes
    // `MIN_LATENCY` (40 ms) plus the shortest of the other workers' random back-offs. With ten
    // workers, that is about a tenth of `MAX_BACKOFF`.
    assert!(longest <= SECOND / 10, "{longest:?}");
}

#[tokio::test(start_paused = true)]
async fn idle_workers_that_poll_write_nothing() {
    // A call sends three requests for each of the two child lists. It first lists without a watch,
    // in case an item is ready. Then it lists with a watch in order to wait, and removes the watch
    // when it times out. Without the parents, it also looks at `/q`, and sets only one watch.
    let with_parents = Fleet::without_workers().await;
    let without_parents = Fleet::without_parents(Cluster::new(), |queue| queue).await;
    for (mut fleet, requests_per_call) in [(with_parents, 6), (without_parents, 8)] {
        fleet.add_workers(10, Worker::POLLING).await;
        let zxid_before = fleet.cluster.zxid();
        let requests_before = request_count(&fleet.cluster);

        sleep_secs(60).await;

        assert_eq!(fleet.cluster.zxid(), zxid_before);
        // Each of the ten workers has called `take_timeout` once a second.
        let calls = 10 * 60;
        assert_eq!((request_count(&fleet.cluster) - requests_before) / calls, requests_per_call);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_worker_restores_the_parent_of_the_claims() {
    let mut fleet = Fleet::without_parents(Cluster::new(), |queue| queue).await;
    fleet.add_workers(1, Worker::INSTANT_JOBS).await;
    fleet.establish_winner().await;

    // The server deletes both empty containers.
    sleep_secs(10).await;

    assert_eq!(fleet.cluster.children("/q").unwrap(), ["taken"]);
}

/// The put creates `/q` and `/q/entries`, and the worker `/q/taken`. Each follows a failed write.
#[tokio::test(start_paused = true)]
async fn the_first_item_waits_for_the_parents_to_be_created() {
    let mut fleet = Fleet::without_parents(Cluster::new(), |queue| queue).await;
    fleet.add_workers(1, Worker::INSTANT_JOBS).await;

    assert_eq!(fleet.put_and_measure_latency(1, SECOND).await, MIN_LATENCY + 6 * ROUND_TRIP);
}

#[tokio::test(start_paused = true)]
async fn few_of_many_idle_workers_claim_an_item() {
    let configurations: [Configure; 5] = [
        |queue| queue,
        |queue| queue.layout(WorkLayout::Kazoo),
        |queue| queue.layout(WorkLayout::Curator),
        |queue| queue.divert_after(3),
        |queue| queue.among(8).claims_below("/claims").unwrap(),
    ];
    for configure in configurations {
        let mut fleet = Fleet::without_parents(Cluster::new(), configure).await;
        fleet.add_workers(50, Worker::INSTANT_JOBS).await;
        fleet.establish_winner().await;

        // The queue's parent nodes are containers. With 5 s between items, the server deletes them
        // while they are empty. The back-off must also work when they have to be recreated.
        for interval in [SECOND / 10, SECOND * 5] {
            let transactions = fleet.transactions_per_item(5, interval).await;
            // Only workers whose back-off ends before the winner's claim is applied send their own.
            assert!(transactions <= MAX_TRANSACTIONS_PER_ITEM, "{transactions}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_that_share_a_queue_rarely_claim_the_same_item() {
    let mut fleet = Fleet::without_workers().await;
    let queue = fleet.queue(&fleet.cluster.connect().await.unwrap());
    (0..30).for_each(|_| fleet.start_worker(queue.clone(), Worker::ENDLESS_JOBS));
    sleep_secs(1).await;

    fleet.establish_winner().await;

    // Each item occupies one of the 30 tasks for good, so no winner claims again and nothing is
    // acknowledged. The random back-offs alone must limit the claims. The ideal is 1 per item, and
    // without back-offs the average would be about 15. A bound of 4 allows for some collisions.
    assert!(fleet.transactions_per_item(28, SECOND).await <= 4);
    // After 1 + 28 items, one task is left. The last item has to wait for its back-off.
    assert!(fleet.put_and_measure_latency(1, SECOND).await <= MAX_BACKOFF + MIN_LATENCY);
}

/// Each `take_timeout` ends after 1 s, and items are 2 s apart. If a new call forgot the back-off
/// of the previous one, all workers would claim every item.
#[tokio::test(start_paused = true)]
async fn polling_workers_keep_their_backoff() {
    let mut fleet = Fleet::without_workers().await;
    fleet.add_workers(50, Worker::POLLING).await;
    // Like `establish_winner`, but at this test's interval: the losers build up their back-off.
    fleet.put_and_measure_latency(2, SECOND * 2).await;

    let transactions = fleet.transactions_per_item(5, SECOND * 2).await;

    assert!(transactions <= MAX_TRANSACTIONS_PER_ITEM, "{transactions}");
}

#[tokio::test(start_paused = true)]
async fn the_last_winner_claims_at_once_and_the_others_after_a_pause() {
    for workers in 1..=5 {
        let fleet = Fleet::with_workers(workers, Worker { job_time: SECOND * 5 / 2, take_timeout: HOUR }).await;

        // A job takes 2.5 s. With 10 s between items, the winner is always idle again.
        assert_eq!(fleet.put_and_measure_latency(10, SECOND * 10).await, MIN_LATENCY, "{workers} workers");
        // With 0.6 s between items, all earlier winners are still busy. So each further item goes
        // to a worker that backs off first.
        assert!(
            fleet.put_and_measure_latency(workers, SECOND * 3 / 5).await <= MAX_BACKOFF + MIN_LATENCY,
            "{workers} workers"
        );
    }
}

/// A waiting `take` reserves nothing. If workers were served in the order of their arrival, one
/// whose future is no longer polled would block the others.
#[tokio::test(start_paused = true)]
async fn no_item_waits_for_a_worker_that_is_not_polled() {
    let mut fleet = Fleet::without_workers().await;
    let queue = fleet.queue(&fleet.producer);
    // Poll a take until it waits for an item, and then stop polling it. It is pinned outside the
    // `timeout`, so it stays alive.
    let mut unpolled_take = pin!(queue.take());
    assert!(timeout(SECOND, unpolled_take.as_mut()).await.is_err());
    // This worker stays busy with the first item, which leaves the second for `unpolled_take`.
    fleet.add_workers(1, Worker::ENDLESS_JOBS).await;

    assert_eq!(fleet.put_and_measure_latency(1, SECOND).await, MIN_LATENCY);

    assert_eq!(queue.put(b"last").await, Ok(()));
    assert_eq!(timeout(SECOND, unpolled_take).await.unwrap().unwrap().item().data(), "last");
}

/// In an earlier release of this crate, idle workers queued up in nodes below these paths. Such
/// nodes must neither delay an item nor be deleted.
#[tokio::test(start_paused = true)]
async fn the_waiting_nodes_of_an_earlier_release_are_left_alone() {
    let cases: [(Configure, &str); 3] = [
        (|queue| queue, "/q/waiting"),
        (|queue| queue.layout(WorkLayout::Kazoo), "/q/waiting-kazoo"),
        (|queue| queue.layout(WorkLayout::Curator), "/q-claims/waiting-plain%2Fq"),
    ];
    for (configure, waiting_path) in cases {
        let mut fleet = Fleet::without_parents(Cluster::new(), configure).await;
        // In the other layouts, the waiting workers create persistent parents.
        if waiting_path == "/q/waiting" {
            fleet.create_parents().await;
        }
        fleet.add_workers(2, Worker::INSTANT_JOBS).await;

        for waiting in 1..=3 {
            fleet
                .producer
                .create(&format!("{waiting_path}/lock-"), b"")
                .ephemeral()
                .sequential()
                .parents()
                .await
                .unwrap();
            assert_eq!(fleet.put_and_measure_latency(1, SECOND * 10).await, MIN_LATENCY);
            assert_eq!(child_count(&fleet.cluster, waiting_path), waiting);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_workers_do_not_use_up_a_node_quota() {
    let server = TestServer::builder().options(|options| options.enforce_quota = true);
    let mut fleet = Fleet::new(Cluster::from_builder(server).unwrap(), |queue| queue).await;
    fleet.add_workers(20, Worker::INSTANT_JOBS).await;
    // Five nodes suffice for the queue's parent nodes, one item and its claim, but not for a node
    // per worker.
    // This is ZooKeeper's quota format, including the odd `=;`. A limit of -1 means none.
    let limits = "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=5";
    fleet.producer.create("/zookeeper/quota/q/zookeeper_limits", limits).parents().await.unwrap();
    fleet.producer.create("/zookeeper/quota/q/zookeeper_stats", b"").await.unwrap();

    assert_eq!(fleet.put_and_measure_latency(3, SECOND * 10).await, MIN_LATENCY);
    assert!(fleet.workers.try_join_next().is_none(), "a worker has failed");
}

/// Only the cached child list of a long queue uses a recursive watch (ZooKeeper 3.6). Waiting must
/// not depend on one.
#[tokio::test(start_paused = true)]
async fn workers_wait_on_servers_without_recursive_watches() {
    let cluster = Cluster::from_builder(TestServer::builder().version(Version::V3_5)).unwrap();
    let mut fleet = Fleet::new(cluster, |queue| queue).await;
    fleet.add_workers(3, Worker::INSTANT_JOBS).await;
    sleep_secs(5).await;

    assert_eq!(fleet.put_and_measure_latency(5, SECOND * 10).await, MIN_LATENCY);
}

/// Twenty takes on one client compete for a 100 kB item. If each read the item before winning the
/// claim, the client would receive it twenty times.
#[tokio::test(start_paused = true)]
async fn only_the_winner_transfers_the_data_of_an_item() {
    struct Case {
        configure: Configure,
        delivery_count: Option<u32>,
        /// How often the item's 100 kB cross the workers' connection, in either direction.
        data_transfers: u64,
    }
    let cases = [
        Case { configure: |queue| queue, delivery_count: None, data_transfers: 1 },
        // `divert_after` counts each delivery by writing the item back.
        Case { configure: |queue| queue.divert_after(3), delivery_count: Some(1), data_transfers: 2 },
    ];
    for Case { configure, delivery_count, data_transfers } in cases {
        let fleet = Fleet::new(Cluster::new(), configure).await;
        let client = fleet.cluster.connect().await.unwrap();
        let mut takes = JoinSet::new();
        for queue in vec![fleet.queue(&client); 20] {
            takes.spawn(async move { queue.take().await.unwrap() });
        }
        sleep_secs(1).await;

        assert_eq!(fleet.queue(&fleet.producer).put(&[0; 100_000]).await, Ok(()));
        let delivery = takes.join_next().await.unwrap().unwrap();
        sleep_secs(1).await;

        let metrics = client.metrics();
        assert_eq!((metrics.bytes_received + metrics.bytes_sent) / 100_000, data_transfers, "{delivery_count:?}");
        assert_eq!(delivery.count(), delivery_count);
        assert_eq!(delivery.ack().await, Ok(()));
    }
}

/// A periodic check that finds no change must not wake a worker. Otherwise idle workers would keep
/// listing an unchanged queue.
#[tokio::test(start_paused = true)]
async fn periodic_checks_do_not_make_waiting_workers_list_the_queue() {
    let fleet = Fleet::with_workers(10, Worker::ENDLESS_JOBS).await;
    // Recipes periodically call `exists` to find changes whose events an ACL has hidden. A
    // `Cluster` suppresses these checks until some ACL restricts reading. `/secret` only serves to
    // turn them on.
    let unreadable = Acl::parse_list("world:anyone:a").unwrap();
    fleet.producer.create("/secret", b"").acl(&unreadable).await.unwrap();
    // Three workers become busy. The other seven wait on child lists that are not empty.
    fleet.put_and_measure_latency(3, SECOND * 2).await;
    let before = fleet.cluster.requests()[&OpCode::GetChildren2];

    sleep_secs(30).await;

    let requests = fleet.cluster.requests();
    // The many `exists` requests show that checks did run. Their exact number does not matter.
    assert!(requests[&OpCode::Exists] > 100 && requests[&OpCode::GetChildren2] == before, "{requests:?}");
}
