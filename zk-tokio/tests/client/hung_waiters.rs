//! What the standby withdraws while the runtime hangs, and what it keeps.
//!
//! A test hangs its runtime by blocking its only thread. The standby needs real time.

use std::{
    pin::{Pin, pin},
    thread,
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use tokio::{spawn, time::sleep};
use zk_blocking::Wait;
use zk_testing::TestServer;
use zk_tokio::{
    Client,
    recipes::{IdQueue, LeaderLatch, Leadership, Lock, LockStatus, MultiLock, Queue, RwLock, Semaphore, WorkQueue},
};

const LIMIT: Duration = Duration::from_secs(60);

/// Returns a server, a client that runs on the test's runtime, and one with a thread of its own.
async fn start() -> (TestServer, Client, Client) {
    let server = TestServer::start().unwrap();
    let builder = zk_tokio::builder(&server.connect_string()).unwrap();
    let client = builder.clone().session_timeout(Duration::from_secs(4)).connect().await.unwrap();
    let rival = builder.dedicated_thread().connect().await.unwrap();
    (server, client, rival)
}

fn count(server: &TestServer, path: &str) -> usize {
    server.children(path).map_or(0, |names| names.len())
}

#[track_caller]
fn hang_until(condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < LIMIT, "timed out");
        thread::sleep(Duration::from_millis(5));
    }
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, future).await.unwrap()
}

async fn run_until(condition: impl Fn() -> bool) {
    in_time(async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

/// Stops polling `call` as soon as its request has created a node, so that it misses the reply.
async fn step_until(client: &Client, mut call: Pin<&mut impl Future>, has_node: impl Fn() -> bool) {
    in_time(async {
        while !has_node() {
            assert!(call.as_mut().now_or_never().is_none());
            client.sync("/").await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn waiters_leave_during_a_hang_and_queue_again_afterwards() {
    let (server, client, rival) = start().await;
    let session = client.session();
    let held = (
        Lock::new(&rival, "/lock").unwrap().acquire().await.unwrap(),
        RwLock::new(&rival, "/rw").unwrap().write().await.unwrap(),
        Lock::new(&rival, "/multi-b").unwrap().acquire().await.unwrap(),
        Semaphore::new(&rival, "/semaphore", 1).unwrap().acquire().await.unwrap(),
        LeaderLatch::new(&rival, "/election").unwrap().campaign(),
    );
    drop(held.4.gained().await.unwrap());
    let lock = Lock::new(&client, "/lock").unwrap().stay_in_session();
    let timed = lock.clone();
    let reader = RwLock::new(&client, "/rw").unwrap();
    let writer = reader.clone();
    let multi = MultiLock::new(&client, ["/multi-a", "/multi-b"]).unwrap();
    let semaphore = Semaphore::new(&client, "/semaphore", 1).unwrap();
    let waiters = [
        spawn(async move { lock.acquire().await.map(drop) }),
        spawn(async move { timed.acquire_within(10 * LIMIT).await.map(drop) }),
        spawn(async move { reader.read().await.map(drop) }),
        spawn(async move { writer.write().await.map(drop) }),
        spawn(async move { multi.acquire().await.map(drop) }),
        spawn(async move { semaphore.acquire().await.map(drop) }),
    ];
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    let paths = ["/lock", "/rw", "/multi-a", "/multi-b", "/semaphore/locks", "/semaphore/leases", "/election"];
    let counts = || paths.map(|path| count(&server, path));
    // Both calls for `/lock` share a contender.
    let with_waiters = [2, 3, 1, 2, 1, 2, 2];
    run_until(|| counts() == with_waiters).await;

    hang_until(|| counts() == [1, 1, 0, 1, 0, 1, 1]);

    run_until(|| counts() == with_waiters).await;
    drop(held);
    for waiter in waiters {
        in_time(waiter).await.unwrap().unwrap();
    }
    drop(in_time(candidate.gained()).await.unwrap());
    assert_eq!(client.session(), session);
}

#[tokio::test]
async fn what_is_won_but_not_returned_goes_to_a_rival() {
    let (server, client, rival) = start().await;
    let jobs = WorkQueue::new(&client, "/jobs").unwrap();
    for item in [b"a", b"b", b"c"] {
        jobs.put(item).await.unwrap();
    }
    let mut take = pin!(jobs.take());
    step_until(&client, take.as_mut(), || count(&server, "/jobs/taken") == 1).await;
    let mut timed_take = pin!(jobs.take_timeout(10 * LIMIT));
    step_until(&client, timed_take.as_mut(), || count(&server, "/jobs/taken") == 2).await;
    let mut try_take = pin!(jobs.try_take());
    step_until(&client, try_take.as_mut(), || count(&server, "/jobs/taken") == 3).await;
    let lock = Lock::new(&client, "/lock").unwrap();
    let mut acquire = pin!(lock.acquire_now());
    step_until(&client, acquire.as_mut(), || count(&server, "/lock") == 1).await;
    let consumer = Queue::new(&client, "/queue").unwrap().in_turn();
    let consumer = spawn(async move { consumer.take().await });
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    run_until(|| count(&server, "/queue-turn") == 1 && count(&server, "/election") == 1).await;
    // Lets the consumer and the candidate see that they are first.
    for _ in 0..3 {
        client.sync("/").await.unwrap();
    }

    let paths = ["/jobs/taken", "/lock", "/queue-turn", "/election"];
    hang_until(|| paths.iter().all(|path| count(&server, path) == 0));

    let successor = LeaderLatch::new(&rival, "/election").unwrap().campaign();
    drop(successor.gained().wait_timeout(LIMIT).unwrap());
    assert_eq!(candidate.leadership(), Leadership::Standing);
    let _deliveries = (
        in_time(take).await.unwrap(),
        in_time(timed_take).await.unwrap().unwrap(),
        in_time(try_take).await.unwrap().unwrap(),
    );
    assert_eq!(count(&server, "/jobs/taken"), 3);
    assert_eq!(in_time(acquire).await.unwrap().status(), LockStatus::Held);
    assert_eq!(count(&server, "/queue-turn"), 0, "the consumer waits without its turn");
    Queue::new(&rival, "/queue").unwrap().put(b"item").await.unwrap();
    drop(in_time(consumer).await.unwrap().unwrap());
}

#[tokio::test]
async fn holders_and_the_waiters_of_other_threads_keep_their_nodes() {
    let (server, client, rival) = start().await;
    let guard = Lock::new(&client, "/held").unwrap().acquire().await.unwrap();
    let leader = LeaderLatch::new(&client, "/led").unwrap().campaign();
    drop(leader.gained().await.unwrap());
    let jobs = WorkQueue::new(&client, "/jobs").unwrap();
    jobs.put(b"item").await.unwrap();
    let delivery = jobs.take().await.unwrap();
    let rivals_guard = Lock::new(&rival, "/lock").unwrap().acquire().await.unwrap();
    let rivals_candidate = LeaderLatch::new(&rival, "/election").unwrap().campaign();
    drop(rivals_candidate.gained().await.unwrap());
    let lock = Lock::new(&client, "/lock").unwrap();
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    let waiters = [
        thread::spawn(move || drop(lock.acquire().wait_timeout(2 * LIMIT).unwrap())),
        thread::spawn(move || drop(candidate.gained().wait_timeout(2 * LIMIT).unwrap())),
    ];
    // Its withdrawal shows that the hang has lasted long enough.
    let _unread = LeaderLatch::new(&client, "/unread").unwrap().campaign();
    run_until(|| count(&server, "/lock") == 2 && count(&server, "/election") == 2 && count(&server, "/unread") == 1)
        .await;
    let nodes = || ["/held", "/led", "/jobs/taken", "/lock", "/election"].map(|path| server.children(path).unwrap());
    let before = nodes();

    hang_until(|| count(&server, "/unread") == 0);

    client.sync("/").wait_timeout(LIMIT).unwrap();
    assert_eq!(nodes(), before);
    drop((rivals_guard, rivals_candidate));
    waiters.into_iter().for_each(|waiter| waiter.join().unwrap());
    assert_eq!(guard.status(), LockStatus::Held);
    assert!(leader.is_leading());
    delivery.ack().await.unwrap();
}

#[tokio::test]
async fn a_program_that_has_returned_from_a_long_step_keeps_its_place_in_the_next() {
    let (server, client, _rival) = start().await;
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    run_until(|| count(&server, "/election") == 1).await;
    let start = Instant::now();
    hang_until(|| count(&server, "/election") == 0);
    let step = start.elapsed();
    assert!(!candidate.is_leading());
    run_until(|| count(&server, "/election") == 1).await;
    let nodes = server.children("/election");

    // Without the first step, the node would be withdrawn after 4 to 5 s. Now that takes 8 s.
    thread::sleep(step.min(Duration::from_secs(5)) + Duration::from_secs(1));

    assert_eq!(server.children("/election"), nodes);
    drop(in_time(candidate.gained()).await.unwrap());
}

#[tokio::test]
async fn a_returned_claim_does_not_make_its_take_divert_the_item() {
    let (server, client, _rival) = start().await;
    let jobs = WorkQueue::new(&client, "/jobs").unwrap().divert_after(1);
    jobs.put(b"item").await.unwrap();
    let mut take = pin!(jobs.take());
    step_until(&client, take.as_mut(), || count(&server, "/jobs/taken") == 1).await;

    hang_until(|| count(&server, "/jobs/taken") == 0);

    assert_eq!(in_time(take).await.unwrap().count(), Some(2));
}

#[tokio::test]
async fn a_removal_that_is_answered_during_a_hang_counts() {
    let (server, client, _rival) = start().await;
    let jobs = IdQueue::new(&client, "/jobs").unwrap();
    jobs.put("order", b"item").await.unwrap();
    // Its withdrawal shows that the hang has lasted long enough.
    let _unread = LeaderLatch::new(&client, "/unread").unwrap().campaign();
    run_until(|| count(&server, "/unread") == 1).await;
    let has_item = || server.dump("/jobs").iter().any(|node| node.path.contains("order"));
    assert!(has_item());
    let mut remove = pin!(jobs.remove("order"));
    step_until(&client, remove.as_mut(), || !has_item()).await;

    hang_until(|| count(&server, "/unread") == 0);
    thread::sleep(Duration::from_secs(1));

    assert_eq!(in_time(remove).await.unwrap(), 1);
}
