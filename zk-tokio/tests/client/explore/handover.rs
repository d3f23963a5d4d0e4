//! How a lock, a leadership and a lease pass to the next waiter: in how many round trips, for how
//! many requests, and never to a waiter that is not the first. Waiters ask for the fast hand-over
//! unless a test says otherwise.
//!
//! Normally, a waiter lists the queue after its predecessor's node is deleted. With the *fast
//! hand-over*, it lists the queue and reads its own node beforehand, so the deletion event alone
//! gives it the lock. It trusts that read for 20 round trips, and only on the same connection.
//!
//! A `Cluster` is an in-memory ensemble. In `distant_cluster()`, each reply and event takes one
//! `ROUND_TRIP` of virtual time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep},
};
use zk_testing::tokio::Cluster;
use zk_tokio::{
    Client, Error,
    acl::Perms,
    recipes::{AtomicNumber, LeaderLatch, Lock, LockGuard, LockStatus, Loss, Semaphore, revoke},
    record::Acl,
};

use crate::explore::{ROUND_TRIP, distant_cluster, request_count};

/// The numbers of competing workers that each throughput test measures.
const WORKERS: [usize; 4] = [1, 5, 20, 100];

/// What workers get done in 60 round trips.
#[derive(Clone, Copy, Debug)]
struct Throughput {
    operations: u64,
    requests: u64,
}

/// Counts the operations of workers.
#[derive(Clone, Default)]
struct Tally(Arc<AtomicU64>);

impl Tally {
    fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Sessions {
    PerWorker,
    Shared,
}

/// Measures each number of [`WORKERS`], with a session for each or one for all.
async fn throughputs<F>(sessions: Sessions, work: impl Fn(Client, Tally) -> F) -> Vec<Throughput>
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut measured = Vec::new();
    for workers in WORKERS {
        let cluster = Cluster::new();
        let tally = Tally::default();
        let mut clients = vec![cluster.connect().await.unwrap()];
        while clients.len() < workers {
            clients.push(if sessions == Sessions::Shared {
                clients[0].clone()
            } else {
                cluster.connect().await.unwrap()
            });
        }
        cluster.delay_replies(ROUND_TRIP);
        let _running: JoinSet<()> = clients.into_iter().map(|client| work(client, tally.clone())).collect();
        // Warm up. The extra half round trip keeps the counts away from the instants of replies.
        sleep(ROUND_TRIP * 40 + ROUND_TRIP / 2).await;
        tally.0.store(0, Ordering::Relaxed);
        let before = request_count(&cluster);
        sleep(ROUND_TRIP * 60).await;
        let operations = tally.0.load(Ordering::Relaxed);
        measured.push(Throughput { operations, requests: request_count(&cluster) - before });
    }
    measured
}

/// Asserts the `operations` completed in 60 round trips for each entry of [`WORKERS`]: 60 means one
/// round trip per operation, and 30 means two. An operation may average `max_requests` requests.
#[track_caller]
fn assert_throughputs(measured: &[Throughput], operations: [u64; 4], max_requests: u64) {
    assert_eq!(measured.iter().map(|run| run.operations).collect::<Vec<_>>(), operations, "{measured:?}");
    assert!(operations.is_sorted(), "more workers must not get less done");
    assert!(measured.iter().all(|run| run.requests <= run.operations * max_requests), "{measured:?}");
}

#[tokio::test(start_paused = true)]
async fn lock_handover_takes_two_round_trips_and_fast_handover_one() {
    struct Case {
        is_fast: bool,
        operations: [u64; 4],
        max_requests: u64,
    }
    for Case { is_fast, operations, max_requests } in [
        Case { is_fast: false, operations: [30, 30, 30, 30], max_requests: 6 },
        Case { is_fast: true, operations: [30, 60, 60, 60], max_requests: 7 },
    ] {
        let measured = throughputs(Sessions::PerWorker, |client, tally| async move {
            let lock = Lock::new(&client, "/lock").unwrap();
            let lock = if is_fast { lock.fast_handover() } else { lock };
            loop {
                let guard = lock.acquire().await.unwrap();
                tally.increment();
                guard.release().await.unwrap();
            }
        });

        println!("fast hand-over: {is_fast}");
        assert_throughputs(&measured.await, operations, max_requests);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leadership_is_passed_on_in_one_round_trip_for_seven_requests() {
    let measured = throughputs(Sessions::PerWorker, async |client, tally| {
        let candidate = LeaderLatch::new(&client, "/election").unwrap().fast_handover().campaign();
        loop {
            let term = candidate.gained().await.unwrap();
            tally.increment();
            candidate.relinquish(&term);
        }
    });

    assert_throughputs(&measured.await, [20, 60, 60, 60], 7);
}

#[tokio::test(start_paused = true)]
async fn a_semaphore_grants_a_lease_in_two_round_trips() {
    let measured = throughputs(Sessions::PerWorker, async |client, tally| {
        let semaphore = Semaphore::new(&client, "/semaphore", 5).unwrap().fast_handover();
        loop {
            let lease = semaphore.acquire().await.unwrap();
            tally.increment();
            lease.release().await.unwrap();
        }
    });

    assert_throughputs(&measured.await, [15, 30, 30, 30], 11);
}

#[tokio::test(start_paused = true)]
async fn all_tasks_of_a_client_add_to_a_number_in_two_round_trips() {
    let measured = throughputs(Sessions::Shared, async |client, tally| {
        let number = AtomicNumber::new(&client, "/number").unwrap();
        loop {
            assert!(number.add(1).await.unwrap().applied().is_some());
            tally.increment();
        }
    })
    .await;

    assert_throughputs(&measured, [30, 150, 600, 3_000], 2);
    // The tasks share each read and each write, so there is one request per round trip.
    assert!(measured.iter().all(|run| run.requests == 60), "{measured:?}");
}

/// A waiter with a session of its own.
struct Waiter {
    client: Client,
    node: String,
    acquiring: JoinHandle<Result<LockGuard, Error>>,
}

impl Waiter {
    /// Joins the queue of `/lock`, and returns when the waiter has set its watches.
    async fn join(cluster: &Cluster) -> Self {
        Self::join_with(cluster, cluster.connect().await.unwrap()).await
    }

    async fn join_with(cluster: &Cluster, client: Client) -> Self {
        let lock = Lock::new(&client, "/lock").unwrap().fast_handover();
        let acquiring = tokio::spawn(async move { lock.acquire().await });
        sleep(ROUND_TRIP * 3).await;
        let names = cluster.children("/lock").unwrap();
        // A name ends with its 10-digit sequence number.
        let last = names.iter().max_by_key(|name| &name[name.len() - 10..]).unwrap();
        Self { client, node: format!("/lock/{last}"), acquiring }
    }

    /// Returns the guard, and how many round trips it took from now.
    async fn acquired(self) -> (LockGuard, u128) {
        let began = Instant::now();
        let guard = self.acquiring.await.unwrap().unwrap();
        (guard, began.elapsed().as_millis() / ROUND_TRIP.as_millis())
    }
}

/// Returns a cluster, a client, and its guard of `/lock`.
async fn held_lock() -> (Cluster, Client, LockGuard) {
    let cluster = distant_cluster();
    let client = cluster.connect().await.unwrap();
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    (cluster, client, guard)
}

/// Takes the permission to read a node from all clients.
async fn deny_reads(client: &Client, path: &str) {
    client.set_acl(path, &[Acl::new(Perms::ADMIN, "world", "anyone")]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_next_holder_reads_its_node_again_only_after_a_long_wait() {
    struct Case {
        wait: Duration,
        round_trips: u128,
        requests: u64,
    }
    for case in [
        Case { wait: Duration::ZERO, round_trips: 1, requests: 1 },
        Case { wait: ROUND_TRIP * 15, round_trips: 1, requests: 1 },
        Case { wait: ROUND_TRIP * 20, round_trips: 2, requests: 2 },
    ] {
        let (cluster, _client, guard) = held_lock().await;
        let waiter = Waiter::join(&cluster).await;
        sleep(case.wait).await;
        let before = request_count(&cluster);

        let (released, (_guard, round_trips)) = tokio::join!(guard.release(), waiter.acquired());

        released.unwrap();
        sleep(ROUND_TRIP * 5).await;
        assert_eq!(round_trips, case.round_trips, "after {:?}", case.wait);
        assert_eq!(request_count(&cluster) - before, case.requests, "after {:?}", case.wait);
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_holder_reads_its_node_again_after_a_reconnect() {
    let (cluster, _, guard) = held_lock().await;
    let waiter = Waiter::join(&cluster).await;
    let began = Instant::now();
    let mut states = waiter.client.states();
    cluster.cut_session(waiter.client.session().unwrap());
    // The state before the cut, and the one that it causes.
    _ = (states.next().await, states.next().await);
    waiter.client.sync("/").resend().await.unwrap();
    assert!(began.elapsed() < ROUND_TRIP * 15, "the read must still be recent");

    drop(guard);

    let (_, round_trips) = waiter.acquired().await;
    assert_eq!(round_trips, 2);
}

#[tokio::test(start_paused = true)]
async fn a_leader_after_a_long_term_leads_in_two_round_trips() {
    let cluster = distant_cluster();
    let campaign =
        async || LeaderLatch::new(&cluster.connect().await.unwrap(), "/election").unwrap().fast_handover().campaign();
    let leader = campaign().await;
    leader.gained().await.unwrap();
    let next = campaign().await;
    sleep(Duration::from_secs(60)).await;

    let began = Instant::now();
    drop(leader);
    next.gained().await.unwrap();

    assert_eq!(began.elapsed(), ROUND_TRIP * 2);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_node_was_deleted_goes_to_the_end_of_the_queue() {
    // With `is_hidden`, an ACL makes the server withhold the deletion event. The waiter must then
    // notice by reading its node again, once its earlier read is too old to trust.
    for is_hidden in [false, true] {
        let (cluster, client, guard) = held_lock().await;
        let evicted = Waiter::join(&cluster).await;
        let behind = Waiter::join(&cluster).await;
        if is_hidden {
            deny_reads(&client, &evicted.node).await;
            sleep(ROUND_TRIP * 20).await;
        }

        let (deleted, released) = tokio::join!(client.delete(&evicted.node).into_future(), guard.release());
        assert_eq!(deleted, Ok(()));
        assert_eq!(released, Ok(()));
        let (guard, _) = behind.acquired().await;

        sleep(Duration::from_secs(1)).await;
        assert!(!evicted.acquiring.is_finished(), "two hold the lock");
        let token = guard.fencing_token();
        drop(guard);
        assert!(evicted.acquired().await.0.fencing_token() > token);
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_that_withdraw_pass_no_lock_on() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let (cluster, _, guard) = held_lock().await;
        let ahead = [Waiter::join(&cluster).await, Waiter::join(&cluster).await, Waiter::join(&cluster).await];
        let last = Waiter::join(&cluster).await;

        for index in order {
            ahead[index].acquiring.abort();
            sleep(ROUND_TRIP * 5).await;
            assert!(!last.acquiring.is_finished(), "two hold the lock: {order:?}");
        }

        drop(guard);
        let (guard, round_trips) = last.acquired().await;
        assert!(round_trips <= 2, "{round_trips}: {order:?}");
        guard.release().await.unwrap();
        assert_eq!(cluster.watches().len(), 0, "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_may_not_read_the_second_node_ahead_watches_the_first() {
    let (cluster, client, guard) = held_lock().await;
    let predecessor = Waiter::join(&cluster).await;
    deny_reads(&client, guard.path()).await;
    let last = Waiter::join(&cluster).await;
    client.set_acl(guard.path(), &Acl::open()).await.unwrap();

    drop(guard);
    drop(predecessor.acquired().await);

    assert_eq!(last.acquired().await.0.status(), LockStatus::Held);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gets_no_lock_from_the_end_of_its_own_session() {
    let (cluster, client, _guard) = held_lock().await;
    let waiter = Waiter::join_with(&cluster, client.clone()).await;

    client.close().await;

    assert!(matches!(waiter.acquiring.await.unwrap(), Err(Error::Ended { .. } | Error::SessionChanged)));
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_has_waited_learns_what_happens_to_its_node() {
    let (cluster, client, guard) = held_lock().await;
    let first = Waiter::join(&cluster).await;
    let second = Waiter::join(&cluster).await;
    // Ask `second` to give up the lock while it still waits. It must see that once it holds the
    // lock.
    revoke(&client, &second.node).await.unwrap();
    let session = first.client.session().unwrap();
    drop(guard);
    let (guard, _) = first.acquired().await;

    // A disconnect puts the lock of `first` in doubt until the client has reconnected.
    cluster.cut_session(session);
    let doubt = guard.changed(LockStatus::Held).await;
    assert!(matches!(doubt, LockStatus::InDoubt { .. }), "{doubt:?}");
    assert_eq!(guard.changed(doubt).await, LockStatus::Held);
    drop(guard);

    let (guard, _) = second.acquired().await;
    guard.revoked().await;
    client.delete(guard.path()).await.unwrap();
    assert_eq!(guard.lost().await, Loss::Removed);
}
