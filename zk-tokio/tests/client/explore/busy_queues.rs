//! Queues with many consumers: round trips, requests and order; and the line in which workers wait,
//! with quotas and with a first worker that hangs.

use std::{
    pin::pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use zk_testing::{TestServer, server::Version, tokio::Cluster};
use zk_tokio::{
    Client,
    code::OpCode,
    recipes::{IdQueue, Item, Put, Queue, Settled, Taken, WorkLayout, WorkQueue},
    record::Acl,
};

use crate::explore::{ROUND_TRIP, connected, count, pass, requests};

/// The round trips before a measurement, and those of it.
const WARM_UP: u32 = 20;
const MEASURED: u32 = 40;

#[derive(Clone)]
enum Consumer {
    Plain(Queue),
    Work(WorkQueue),
}

fn plain(client: &Client) -> Consumer {
    Consumer::Plain(Queue::new(client, "/q").unwrap().keep_list_above(0))
}

fn among_8(client: &Client) -> Consumer {
    Consumer::Plain(Queue::new(client, "/q").unwrap().keep_list_above(0).among(8))
}

fn work_queue(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/q").unwrap().keep_list_above(0)
}

fn in_order(client: &Client) -> Consumer {
    Consumer::Work(work_queue(client))
}

fn among_64(client: &Client) -> Consumer {
    Consumer::Work(work_queue(client).among(64))
}

impl Consumer {
    /// Puts the numbers from 0.
    async fn fill(&self, items: usize) {
        let numbers: Vec<_> = (0..items).map(|number| number.to_string()).collect();
        let parts: Vec<_> = numbers.iter().map(String::as_bytes).collect();
        match self {
            Self::Work(queue) => assert_eq!(queue.put_all(&parts).await, Ok(Put::Done)),
            Self::Plain(queue) => {
                for part in parts {
                    assert_eq!(queue.put(part).await, Ok(Put::Done));
                }
            }
        }
    }

    async fn consume(&self) -> usize {
        match self {
            Self::Plain(queue) => match queue.take().await.unwrap() {
                Taken::Item(item) => number(&item),
                Taken::Unknown(item) => panic!("unknown: {item:?}"),
            },
            Self::Work(queue) => {
                let delivery = queue.take().await.unwrap();
                let number = number(delivery.item());
                assert_eq!(delivery.ack().await, Ok(Settled::Done));
                number
            }
        }
    }
}

fn number(item: &Item) -> usize {
    std::str::from_utf8(&item.data()).unwrap().parse().unwrap()
}

/// Starts a server that answers a create in a transaction without a `Stat`.
fn cluster() -> Cluster {
    Cluster::from_builder(TestServer::builder().version(Version::V3_8)).unwrap()
}

#[derive(Debug)]
struct Figures {
    /// The items in a round trip.
    rate: f64,
    /// The requests for an item.
    requests: f64,
    /// Whether each consumer got its items in their order.
    is_ordered: bool,
}

/// Measures consumers that do no work: so many sessions, each with so many tasks.
async fn measure(new: fn(&Client) -> Consumer, sessions: usize, tasks: usize, items: usize) -> Figures {
    let cluster = cluster();
    new(&cluster.connect().await.unwrap()).fill(items).await;
    let mut consumers = Vec::new();
    for _ in 0..sessions {
        consumers.extend(vec![new(&cluster.connect().await.unwrap()); tasks]);
    }
    cluster.delay_replies(ROUND_TRIP);
    let (log, mut running) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
    for (id, consumer) in consumers.into_iter().enumerate() {
        let log = log.clone();
        running.spawn(async move {
            loop {
                let number = consumer.consume().await;
                log.lock().unwrap().push((id, number));
            }
        });
    }
    let counts = || {
        let items = u32::try_from(log.lock().unwrap().len()).unwrap();
        (f64::from(items), f64::from(u32::try_from(cluster.requests().values().sum::<u64>()).unwrap()))
    };

    sleep(ROUND_TRIP * WARM_UP + ROUND_TRIP / 2).await;
    let before = counts();
    sleep(ROUND_TRIP * MEASURED).await;
    let after = counts();

    assert!(running.try_join_next().is_none(), "a consumer has failed");
    assert_eq!(cluster.children("/").unwrap(), ["q", "zookeeper"], "a node is beside the queue");
    let mut log = log.lock().unwrap().clone();
    log.sort_by_key(|(id, _)| *id);
    let is_ordered = log.is_sorted();
    log.sort_by_key(|(_, number)| *number);
    assert!(log.windows(2).all(|pair| pair[0].1 < pair[1].1), "an item was consumed twice");
    assert!(log.len() + sessions * tasks < items, "the queue ran empty");
    let consumed = after.0 - before.0;
    let figures =
        Figures { rate: consumed / f64::from(MEASURED), requests: (after.1 - before.1) / consumed, is_ordered };
    println!("{sessions} sessions of {tasks} tasks: {figures:?}");
    figures
}

#[tokio::test(start_paused = true)]
async fn a_single_worker_needs_one_round_trip_to_take_and_one_to_acknowledge() {
    let one = measure(in_order, 1, 1, 50).await;

    assert!(one.rate >= 0.5 && one.requests <= 5.0 && one.is_ordered, "{one:?}");
}

#[tokio::test(start_paused = true)]
async fn more_workers_do_more_work_in_order() {
    let (five, twenty) = (measure(in_order, 5, 1, 150).await, measure(in_order, 20, 1, 350).await);

    assert!(five.rate >= 1.0 && five.is_ordered, "{five:?}");
    assert!(twenty.rate >= 3.6 && twenty.requests <= 18.0 && twenty.is_ordered, "{twenty:?}");
}

#[tokio::test(start_paused = true)]
async fn workers_that_choose_at_random_rarely_need_a_third_round_trip() {
    let (five, twenty) = (measure(among_64, 5, 1, 250).await, measure(among_64, 20, 1, 650).await);

    assert!(five.rate >= 2.1, "{five:?}");
    assert!(twenty.rate >= 7.5 && twenty.requests <= 7.0, "{twenty:?}");
}

#[tokio::test(start_paused = true)]
async fn more_consumers_take_more_if_they_choose_at_random() {
    let (one, in_order) = (measure(plain, 1, 1, 50).await, measure(plain, 20, 1, 100).await);
    let at_random = measure(among_8, 20, 1, 350).await;

    assert!(one.rate >= 0.5 && one.requests <= 2.0, "{one:?}");
    assert!(in_order.rate >= one.rate && in_order.requests <= 40.0 && in_order.is_ordered, "{in_order:?}");
    assert!(at_random.rate >= 3.0 && at_random.requests <= 7.0, "{at_random:?}");
}

#[tokio::test(start_paused = true)]
async fn more_tasks_of_one_client_get_more_done() {
    let (consumers, workers) = (measure(plain, 1, 20, 700).await, measure(in_order, 1, 20, 400).await);

    assert!(consumers.rate >= 10.0 && consumers.requests <= 2.0, "{consumers:?}");
    assert!(workers.rate >= 2.0 && workers.is_ordered, "{workers:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "for the nightly run"]
async fn a_hundred_sessions_are_no_slower_than_twenty() {
    for (new, items) in [(in_order as fn(&Client) -> Consumer, 600), (among_8, 600), (among_64, 2_000)] {
        let (twenty, hundred) = (measure(new, 20, 1, items).await, measure(new, 100, 1, items).await);

        assert!(hundred.rate >= twenty.rate && hundred.requests <= 50.0, "{twenty:?}, {hundred:?}");
    }
}

/// Returns a worker of a filled queue that has done so many items, and another client's queue.
async fn worker(cluster: &Cluster, done: usize) -> (WorkQueue, WorkQueue) {
    let [ours, theirs] = [cluster.connect().await, cluster.connect().await].map(|client| work_queue(&client.unwrap()));
    let consumer = Consumer::Work(ours.clone());
    consumer.fill(20).await;
    for _ in 0..done {
        consumer.consume().await;
    }
    (ours, theirs)
}

#[tokio::test(start_paused = true)]
async fn a_worker_takes_an_urgent_item_of_which_it_has_not_heard_yet() {
    let cluster = cluster();
    let (ours, theirs) = worker(&cluster, 3).await;
    cluster.delay_replies(ROUND_TRIP);
    let put = tokio::spawn(async move { theirs.put_with_priority(-1, b"999").await });
    sleep(ROUND_TRIP / 2).await;
    assert_eq!(count(&cluster, "/q/entries"), 18);

    let delivery = ours.take().await.unwrap();

    assert_eq!((number(delivery.item()), put.await.unwrap()), (999, Ok(Put::Done)));
    assert_eq!(count(&cluster, "/q/taken"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_throttled_claim_lets_no_later_item_overtake() {
    let cluster = cluster();
    let (first, second) = worker(&cluster, 0).await;
    cluster.delay_replies(ROUND_TRIP);
    // One of them loses, and tries several items at once from then on.
    let _held = tokio::try_join!(first.take(), second.take()).unwrap();

    for (queue, next) in [(first, 2), (second, 3)] {
        cluster.throttle_request(OpCode::Multi);
        assert_eq!(Consumer::Work(queue).consume().await, next);
    }

    pass(1).await;
    assert_eq!(count(&cluster, "/q/taken"), 2, "neither a marker nor another claim is left");
}

#[tokio::test(start_paused = true)]
async fn an_item_costs_the_same_however_many_workers_wait() {
    for layout in [WorkLayout::Native, WorkLayout::Kazoo, WorkLayout::Curator] {
        let (few, many) = (cost_while_idle(layout, 3).await, cost_while_idle(layout, 100).await);

        // Where names can repeat, an ack first checks the item.
        let requests = if layout == WorkLayout::Native { 19 } else { 21 };
        assert_eq!((few, many), ((requests, 5), (requests, 5)), "{layout:?}");
    }
}

/// Puts an item while workers wait, and returns the requests and transactions until all wait again.
async fn cost_while_idle(layout: WorkLayout, workers: usize) -> (u64, i64) {
    let cluster = cluster();
    let connect = async || WorkQueue::new(&cluster.connect().await.unwrap(), "/q").unwrap().layout(layout);
    let mut running = JoinSet::new();
    for _ in 0..workers {
        let worker = Consumer::Work(connect().await);
        running.spawn(async move {
            loop {
                worker.consume().await;
            }
        });
    }
    let producer = connect().await;
    cluster.delay_replies(ROUND_TRIP);
    pass(1).await;
    let before = (requests(&cluster), cluster.zxid());

    assert_eq!(producer.put(b"0").await, Ok(Put::Done));
    sleep(ROUND_TRIP * 20).await;

    let cost = (requests(&cluster) - before.0, cluster.zxid().0 - before.1.0);
    assert_eq!(producer.len().await, Ok(0));
    cost
}

const SECOND: Duration = Duration::from_secs(1);

/// Five turns of the checks.
const LONGEST_WAIT: Duration = Duration::from_millis(8_340);

fn queue(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/q").unwrap()
}

/// Starts workers that need so many seconds for an item, and end only by a failure.
async fn start(queues: impl IntoIterator<Item = WorkQueue>, job: u64) -> JoinSet<()> {
    let mut workers = JoinSet::new();
    for queue in queues {
        workers.spawn(async move {
            loop {
                let delivery = queue.take().await.unwrap();
                pass(job).await;
                assert_eq!(delivery.ack().await, Ok(Settled::Done));
            }
        });
        sleep(SECOND / 100).await;
    }
    workers
}

fn enforcing_quotas() -> Cluster {
    Cluster::from_builder(TestServer::builder().options(|options| options.enforce_quota = true)).unwrap()
}

async fn set_quota(client: &Client, path: &str, hard_limit: i32) {
    let limits = format!("count=5,bytes=-1=;byteHardLimit=-1;countHardLimit={hard_limit}");
    client.create(&format!("/zookeeper/quota{path}/zookeeper_limits"), &limits).parents().await.unwrap();
    client.create(&format!("/zookeeper/quota{path}/zookeeper_stats"), b"").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn workers_do_not_stand_in_line_below_a_hard_quota() {
    for (path, hard_limit, in_line) in [("/app", 20, 0), ("/app/q", 20, 0), ("/app/q", -1, 20)] {
        let cluster = enforcing_quotas();
        let admin = cluster.connect().await.unwrap();
        admin.create("/app/q", b"").parents().await.unwrap();
        set_quota(&admin, path, hard_limit).await;
        let queue = queue(&admin.chroot("/app").unwrap());
        let mut workers = start(vec![queue.clone(); 20], 0).await;

        assert_eq!(count(&cluster, "/app/q/waiting"), in_line);
        assert!(in_line > 0 || cluster.requests()[&OpCode::GetData] == 3, "clones share the reads of the limits");
        assert_eq!(queue.put(b"item").await, Ok(Put::Done));
        pass(1).await;

        assert_eq!(queue.len().await, Ok(0));
        assert!(workers.try_join_next().is_none(), "a worker has failed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_leaves_the_line_when_a_later_quota_refuses_its_node_or_claim() {
    for refuses_claim in [false, true] {
        let cluster = enforcing_quotas();
        let client = cluster.connect().await.unwrap();
        let mut workers = start([queue(&client)], 2).await;
        let put = async || assert_eq!(queue(&client).put(b"item").await, Ok(Put::Done));
        if refuses_claim {
            // The queue, three parents, the worker's node, and one item.
            set_quota(&client, "/q", 6).await;
            put().await;
        } else {
            put().await;
            pass(1).await;
            set_quota(&client, "/q", 4).await;
        }
        pass(3).await;
        assert_eq!((count(&cluster, "/q/entries"), count(&cluster, "/q/waiting")), (0, 0));

        // The worker stays out of the line, even with room.
        client.delete("/zookeeper/quota/q/zookeeper_limits").await.unwrap();
        put().await;
        pass(3).await;

        assert_eq!((count(&cluster, "/q/entries"), count(&cluster, "/q/waiting")), (0, 0));
        assert!(workers.try_join_next().is_none(), "the worker has failed");
    }
}

#[tokio::test(start_paused = true)]
async fn no_take_fails_when_the_line_leaves_room_for_an_item_but_not_for_its_claim() {
    let cluster = enforcing_quotas();
    let client = cluster.connect().await.unwrap();
    let mut workers = start((0..15).map(|_| queue(&client)), 0).await;
    set_quota(&client, "/q", 20).await;
    cluster.delay_replies(SECOND / 100);

    for _ in 0..3 {
        assert_eq!(queue(&client).put(b"item").await, Ok(Put::Done));
        pass(1).await;
        assert_eq!(count(&cluster, "/q/entries"), 0);
    }

    assert!(workers.try_join_next().is_none(), "a worker has failed");
}

#[tokio::test(start_paused = true)]
async fn waiting_workers_only_check_while_a_job_runs() {
    for layout in [WorkLayout::Native, WorkLayout::Kazoo, WorkLayout::Curator] {
        let cluster = Cluster::new();
        let mut queues = Vec::new();
        for _ in 0..100 {
            queues.push(queue(&cluster.connect().await.unwrap()).layout(layout));
        }
        let _workers = start(queues.clone(), 30).await;
        let requests = || {
            let mut requests = cluster.requests();
            requests.remove(&OpCode::Ping);
            (requests.remove(&OpCode::Exists).unwrap_or(0), requests.values().sum::<u64>())
        };
        let before = requests();

        assert_eq!(queues[0].put(b"item").await, Ok(Put::Done));
        pass(40).await;

        let (checks, others) = (requests().0 - before.0, requests().1 - before.1);
        println!("{layout:?}: {checks} checks, {others} other requests");
        // 40 s are 24 turns.
        assert!(checks <= 100 * 24 && others <= 30, "{layout:?}: {checks} checks, {others} other requests");
        assert_eq!(queues[0].len().await, Ok(0));
    }
}

#[tokio::test(start_paused = true)]
async fn the_line_moves_on_without_a_first_worker_that_hangs() {
    // The cluster holds the checks of watched nodes back until an ACL denies a read.
    for (tasks, has_all_checks) in [(50, false), (1, true)] {
        let cluster = Cluster::new();
        let (theirs, client) = (queue(&cluster.connect().await.unwrap()), cluster.connect().await.unwrap());
        if has_all_checks {
            client.create("/secret", b"").acl(&Acl::parse_list("world:anyone:a").unwrap()).await.unwrap();
            assert!(client.get_data("/secret").await.is_err());
        }
        let mut hanging = pin!(theirs.take());
        assert!(timeout(SECOND, hanging.as_mut()).await.is_err());
        let _workers = start((0..tasks).map(|_| queue(&client)), 3_600).await;

        assert_eq!(theirs.put_all(&vec![&b"item"[..]; tasks]).await, Ok(Put::Done));
        sleep(LONGEST_WAIT).await;

        assert_eq!((count(&cluster, "/q/taken"), count(&cluster, "/q/waiting")), (tasks, 0));
        assert_eq!(theirs.put(b"last").await, Ok(Put::Done));
        assert_eq!(timeout(SECOND, hanging).await.unwrap().unwrap().item().data(), "last");
    }
}

#[tokio::test(start_paused = true)]
async fn neither_new_items_nor_other_nodes_among_the_claims_hide_a_hanging_worker() {
    let layouts: [fn(WorkQueue) -> WorkQueue; 3] =
        [|queue| queue, |queue| queue.layout(WorkLayout::Curator), |queue| queue.claims_below("/q/shared").unwrap()];
    for (configure, more_items) in layouts.into_iter().flat_map(|layout| [(layout, false), (layout, true)]) {
        let (_cluster, client) = connected().await;
        client.create("/q/taken/foreign", b"").parents().await.unwrap();
        let queue = configure(queue(&client));
        let mut hanging = pin!(queue.take());
        assert!(timeout(SECOND, hanging.as_mut()).await.is_err());
        let mut second = pin!(queue.take());
        assert!(timeout(SECOND * 10, second.as_mut()).await.is_err());

        assert_eq!(queue.put(b"first").await, Ok(Put::Done));
        let others = async {
            loop {
                client.create("/q/shared/claim-", b"").sequential().parents().await.unwrap();
                if more_items {
                    assert_eq!(queue.put(b"later").await, Ok(Put::Done));
                }
                sleep(SECOND / 2).await;
            }
        };

        tokio::select! {
            taken = timeout(LONGEST_WAIT, second) => assert_eq!(taken.unwrap().unwrap().item().data(), "first"),
            () = others => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_does_not_wait_behind_those_of_another_queue() {
    use WorkLayout::{Curator, CuratorPriority, Kazoo, Native};
    let (_cluster, client) = connected().await;
    let ids = IdQueue::new(&client, "/a/b").unwrap().claims_below("/claims").unwrap();
    let _first = tokio::spawn(async move { ids.take().await });
    let same_path = [("/q", Native), ("/q", Kazoo)];
    let same_claims = [("/a/b", CuratorPriority), ("/a/b", Curator), ("/a_b", Curator), ("/a%2Fb", Curator)];
    let mut workers = Vec::new();

    for (path, layout) in same_path.into_iter().chain(same_claims) {
        let queue = WorkQueue::new(&client, path).unwrap().layout(layout).claims_below("/claims").unwrap();
        pass(1).await;
        workers.push(start([queue.clone()], 0).await);
        assert_eq!(queue.put(b"item").await, Ok(Put::Done));
        pass(1).await;

        assert_eq!(queue.len().await, Ok(0), "{path} {layout:?}");
    }
}
