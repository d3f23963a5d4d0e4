//! Workers that wait for items: how soon an item begins, and what waiting costs.

use std::{
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use zk_testing::{TestServer, server::Version, tokio::Cluster};
use zk_tokio::{
    Client,
    code::OpCode,
    recipes::{Put, Settled, WorkLayout, WorkQueue},
    record::Acl,
};

use crate::explore::{ROUND_TRIP, count, pass, requests};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// From the start of a put to the delivery: the event, the lists, the claim, and the read.
const AT_ONCE: Duration = ROUND_TRIP.saturating_mul(4);

const LONGEST_PAUSE: Duration = Duration::from_millis(500);

type Setting = fn(WorkQueue) -> WorkQueue;

/// A producer and workers, which are a round trip away from the server.
struct Fleet {
    cluster: Cluster,
    setting: Setting,
    admin: Client,
    origin: Instant,
    /// For each delivered item, the time since its put began.
    waits: Arc<Mutex<Vec<Duration>>>,
    workers: JoinSet<()>,
}

impl Fleet {
    async fn new(cluster: Cluster, setting: Setting) -> Self {
        let admin = cluster.connect().await.unwrap();
        cluster.delay_replies(ROUND_TRIP);
        Self { cluster, setting, admin, origin: Instant::now(), waits: Arc::default(), workers: JoinSet::new() }
    }

    async fn of(workers: usize, job: Duration) -> Self {
        let mut fleet = Self::new(Cluster::new(), |queue| queue).await;
        fleet.add(workers, job, HOUR).await;
        fleet
    }

    fn queue(&self, client: &Client) -> WorkQueue {
        (self.setting)(WorkQueue::new(client, "/q").unwrap())
    }

    /// Starts workers with sessions of their own, and lets a second pass.
    async fn add(&mut self, workers: usize, job: Duration, limit: Duration) -> Vec<Client> {
        let mut clients = Vec::new();
        for _ in 0..workers {
            let client = self.cluster.connect().await.unwrap();
            self.start(self.queue(&client), job, limit);
            clients.push(client);
        }
        pass(1).await;
        clients
    }

    /// Starts a loop of `take_timeout(limit)`.
    fn start(&mut self, queue: WorkQueue, job: Duration, limit: Duration) {
        let waits = self.waits.clone();
        let origin = self.origin;
        self.workers.spawn(async move {
            while let Ok(taken) = queue.take_timeout(limit).await {
                let Some(delivery) = taken else { continue };
                let put = std::str::from_utf8(&delivery.item().data()).unwrap().parse().unwrap();
                waits.lock().unwrap().push(origin.elapsed() - Duration::from_millis(put));
                sleep(job).await;
                assert_eq!(delivery.ack().await, Ok(Settled::Done));
            }
        });
    }

    /// Puts so many items together, so many times. Returns the longest wait of an item.
    async fn put(&self, together: usize, times: usize, interval: Duration) -> Duration {
        let mut puts = JoinSet::new();
        for _ in 0..times {
            for queue in vec![self.queue(&self.admin); together] {
                let now = self.origin.elapsed().as_millis().to_string();
                puts.spawn(async move { queue.put(now.as_bytes()).await });
            }
            sleep(interval).await;
        }
        assert!(puts.join_all().await.iter().all(|put| *put == Ok(Put::Done)));
        sleep((SECOND / 5).saturating_sub(interval)).await;
        let waits = std::mem::take(&mut *self.waits.lock().unwrap());
        assert_eq!(waits.len(), together * times, "items that have begun");
        waits.into_iter().max().unwrap()
    }

    /// Puts single items, and returns the transactions for each: its claims and its ack.
    async fn transactions(&self, times: usize, interval: Duration) -> u64 {
        let before = self.cluster.requests()[&OpCode::Multi];
        self.put(1, times, interval).await;
        (self.cluster.requests()[&OpCode::Multi] - before) / times as u64
    }
}

#[tokio::test(start_paused = true)]
async fn the_events_for_idle_workers_do_not_grow_with_a_batch() {
    // After a backlog, the workers have had kept lists.
    for backlog in [1, 150] {
        let mut fleet = Fleet::of(0, HOUR).await;
        let queue = fleet.queue(&fleet.admin);
        assert_eq!(queue.put_all(&vec![&b"0"[..]; backlog]).await, Ok(Put::Done));
        let clients = fleet.add(5, Duration::ZERO, HOUR).await;
        pass(3).await;
        let events = || clients.iter().map(|client| client.metrics().watch_events).sum::<u64>();
        let before = events();

        assert_eq!(queue.put_all(&[&b"0"[..]; 500]).await, Ok(Put::Done));
        sleep(ROUND_TRIP / 2).await;

        assert_eq!(events() - before, 5);
    }
}

#[tokio::test(start_paused = true)]
async fn the_acks_of_a_single_worker_do_not_delay_its_next_item() {
    let mut fleet = Fleet::of(0, HOUR).await;
    let queue = fleet.queue(&fleet.cluster.connect().await.unwrap());
    assert_eq!(queue.put_all(&[&b""[..]; 10]).await, Ok(Put::Done));
    let mut deliveries = Vec::new();
    while let Some(delivery) = queue.try_take().await.unwrap() {
        deliveries.push(delivery);
    }
    fleet.start(queue, HOUR, HOUR);

    for delivery in deliveries.drain(1..) {
        assert_eq!(delivery.ack().await, Ok(Settled::Done));
        pass(1).await;
    }

    assert_eq!(fleet.put(1, 1, SECOND).await, AT_ONCE);
}

#[tokio::test(start_paused = true)]
async fn no_item_waits_for_workers_that_end_without_close() {
    let mut fleet = Fleet::of(0, Duration::ZERO).await;
    let mut longest = Duration::ZERO;

    for old in fleet.add(10, Duration::ZERO, HOUR).await {
        longest = longest.max(fleet.put(1, 24, SECOND * 5 / 24).await);
        assert!(old.detach().is_some());
        fleet.start(fleet.queue(&fleet.cluster.connect().await.unwrap()), Duration::ZERO, HOUR);
    }

    println!("the longest wait in a deploy: {longest:?}");
    assert!(longest <= SECOND / 10, "{longest:?}");
}

#[tokio::test(start_paused = true)]
async fn idle_workers_that_poll_write_nothing() {
    let mut fleet = Fleet::of(0, Duration::ZERO).await;
    fleet.add(10, Duration::ZERO, SECOND).await;
    let before = (fleet.cluster.zxid(), requests(&fleet.cluster));

    pass(60).await;

    assert_eq!(fleet.cluster.zxid(), before.0);
    assert_eq!((requests(&fleet.cluster) - before.1) / 600, 6, "requests for a wait");
}

#[tokio::test(start_paused = true)]
async fn few_of_many_idle_workers_claim_an_item() {
    let settings: [Setting; 5] = [
        |queue| queue,
        |queue| queue.layout(WorkLayout::Kazoo),
        |queue| queue.layout(WorkLayout::Curator),
        |queue| queue.divert_after(3),
        |queue| queue.among(8).claims_below("/claims").unwrap(),
    ];
    for setting in settings {
        let mut fleet = Fleet::new(Cluster::new(), setting).await;
        fleet.add(50, Duration::ZERO, HOUR).await;
        fleet.put(1, 1, SECOND).await;

        // In the longest interval, the server deletes the empty containers.
        for interval in [SECOND / 10, SECOND * 5] {
            let transactions = fleet.transactions(5, interval).await;
            assert!(transactions <= 12, "{transactions}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_of_one_queue_with_long_jobs_take_turns() {
    let mut fleet = Fleet::of(0, HOUR).await;
    let queue = fleet.queue(&fleet.cluster.connect().await.unwrap());
    (0..30).for_each(|_| fleet.start(queue.clone(), HOUR, HOUR));
    pass(1).await;

    fleet.put(1, 1, SECOND).await;

    assert!(fleet.transactions(28, SECOND).await <= 4);
    assert!(fleet.put(1, 1, SECOND).await <= LONGEST_PAUSE + AT_ONCE);
}

#[tokio::test(start_paused = true)]
async fn workers_that_poll_keep_their_pauses() {
    let mut fleet = Fleet::of(0, Duration::ZERO).await;
    fleet.add(50, Duration::ZERO, SECOND).await;
    fleet.put(1, 2, SECOND * 2).await;

    let transactions = fleet.transactions(5, SECOND * 2).await;

    assert!(transactions <= 12, "{transactions}");
}

#[tokio::test(start_paused = true)]
async fn the_last_winner_claims_at_once_and_the_others_after_a_pause() {
    for workers in 1..=5 {
        let fleet = Fleet::of(workers, SECOND * 5 / 2).await;

        assert_eq!(fleet.put(1, 10, SECOND * 10).await, AT_ONCE, "{workers} workers");
        assert!(fleet.put(1, workers, SECOND * 3 / 5).await <= LONGEST_PAUSE + AT_ONCE, "{workers} workers");
    }
}

#[tokio::test(start_paused = true)]
async fn no_item_waits_for_a_worker_that_is_not_polled() {
    let mut fleet = Fleet::of(0, HOUR).await;
    let queue = fleet.queue(&fleet.admin);
    let mut hanging = pin!(queue.take());
    assert!(timeout(SECOND, hanging.as_mut()).await.is_err());
    fleet.add(1, HOUR, HOUR).await;

    // The first claim goes out alone, because the session has yet to learn what its server
    // supports.
    assert_eq!(fleet.put(1, 1, SECOND).await, AT_ONCE + ROUND_TRIP);

    assert_eq!(queue.put(b"last").await, Ok(Put::Done));
    assert_eq!(timeout(SECOND, hanging).await.unwrap().unwrap().item().data(), "last");
}

#[tokio::test(start_paused = true)]
async fn the_waiting_nodes_of_an_earlier_release_are_left_alone() {
    let lines: [(Setting, &str); 3] = [
        (|queue| queue, "/q/waiting"),
        (|queue| queue.layout(WorkLayout::Kazoo), "/q/waiting-kazoo"),
        (|queue| queue.layout(WorkLayout::Curator), "/q-claims/waiting-plain%2Fq"),
    ];
    for (setting, line) in lines {
        let mut fleet = Fleet::new(Cluster::new(), setting).await;
        fleet.add(2, Duration::ZERO, HOUR).await;

        for waiting in 1..=3 {
            fleet.admin.create(&format!("{line}/lock-"), b"").ephemeral().sequential().parents().await.unwrap();
            assert_eq!((fleet.put(1, 1, SECOND * 10).await, count(&fleet.cluster, line)), (AT_ONCE, waiting));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_workers_take_no_room_below_a_quota() {
    let server = TestServer::builder().options(|options| options.enforce_quota = true);
    let mut fleet = Fleet::new(Cluster::from_builder(server).unwrap(), |queue| queue).await;
    fleet.add(20, Duration::ZERO, HOUR).await;
    let limits = "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=5";
    fleet.admin.create("/zookeeper/quota/q/zookeeper_limits", limits).parents().await.unwrap();
    fleet.admin.create("/zookeeper/quota/q/zookeeper_stats", b"").await.unwrap();

    assert_eq!(fleet.put(1, 3, SECOND * 10).await, AT_ONCE);
    assert!(fleet.workers.try_join_next().is_none(), "a worker has failed");
}

#[tokio::test(start_paused = true)]
async fn workers_wait_on_servers_without_recursive_watches() {
    let cluster = Cluster::from_builder(TestServer::builder().version(Version::V3_5)).unwrap();
    let mut fleet = Fleet::new(cluster, |queue| queue).await;
    fleet.add(3, Duration::ZERO, HOUR).await;
    pass(5).await;

    assert_eq!(fleet.put(1, 5, SECOND * 10).await, AT_ONCE);
}

#[tokio::test(start_paused = true)]
async fn only_the_winner_transfers_the_data_of_an_item() {
    let settings: [(Setting, _, _); 2] = [(|queue| queue, None, 1), (|queue| queue.divert_after(3), Some(1), 2)];
    for (setting, count, copies) in settings {
        let fleet = Fleet::new(Cluster::new(), setting).await;
        let client = fleet.cluster.connect().await.unwrap();
        let mut takes = JoinSet::new();
        for queue in vec![fleet.queue(&client); 20] {
            takes.spawn(async move { queue.take().await.unwrap() });
        }
        pass(1).await;

        assert_eq!(fleet.queue(&fleet.admin).put(&[0; 100_000]).await, Ok(Put::Done));
        let delivery = takes.join_next().await.unwrap().unwrap();
        pass(1).await;

        let metrics = client.metrics();
        assert_eq!((metrics.bytes_received + metrics.bytes_sent) / 100_000, copies);
        assert_eq!((delivery.count(), delivery.ack().await), (count, Ok(Settled::Done)));
    }
}

#[tokio::test(start_paused = true)]
async fn checks_make_no_waiting_worker_list_the_queue() {
    let fleet = Fleet::of(10, HOUR).await;
    // The cluster holds the checks back until an ACL denies a read.
    let unreadable = Acl::parse_list("world:anyone:a").unwrap();
    fleet.admin.create("/secret", b"").acl(&unreadable).await.unwrap();
    fleet.put(1, 3, SECOND * 2).await;
    let before = fleet.cluster.requests()[&OpCode::GetChildren2];

    pass(30).await;

    let requests = fleet.cluster.requests();
    assert!(requests[&OpCode::Exists] > 100 && requests[&OpCode::GetChildren2] == before, "{requests:?}");
}
