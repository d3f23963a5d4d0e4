//! The fast hand-over of a lock: how many round trips it takes, and that only the first waiter gets
//! the lock.
//!
//! Suppose that A holds a lock, and B is next. Normally, B lists the queue after A's node is
//! deleted. With `fast_handover`, B prepares while it waits: it lists the queue, and reads and
//! watches its own node. The event of A's deletion then suffices to give B the lock.
//!
//! B's own node may be deleted meanwhile, and an ACL can hide that event. So B trusts the read of
//! its node only for 20 round trips, and only on the same connection. Otherwise, B reads the node
//! again before it takes the lock.
//!
//! Here, each reply and event takes one `ROUND_TRIP`. A hand-over thus takes one round trip for the
//! event, and a second if B must read again.

use std::{assert_matches, collections::BTreeMap, time::Duration};

use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};
use zk_proto::{
    Client, Error, ErrorKind,
    acl::Perms,
    client::Builder,
    code::OpCode,
    recipes::{Lock, LockGuard, LockStatus, Loss, revoke},
    record::Acl,
};
use zk_testing::tokio::Cluster;

use crate::support::cluster::{ROUND_TRIP, cluster_with_latency, request_count};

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
        // Enough time to create the node, list the queue and set the watches.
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

async fn held_lock() -> (Cluster, Client, LockGuard) {
    let cluster = cluster_with_latency();
    let client = cluster.connect().await.unwrap();
    // The release of a new path would first try to delete that too.
    client.create("/lock", b"").await.unwrap();
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    (cluster, client, guard)
}

async fn deny_reads(client: &Client, path: &str) {
    client.set_acl(path, &[Acl::new(Perms::ADMIN, "world", "anyone")]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_next_holder_reads_its_node_again_only_after_a_long_wait() {
    struct Case {
        wait: Duration,
        round_trips: u128,
        /// The holder's delete, and the waiter's read if it needs one.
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
        // Let any follow-up request arrive, so that it is counted.
        sleep(ROUND_TRIP * 5).await;
        assert_eq!(round_trips, case.round_trips, "after {:?}", case.wait);
        assert_eq!(request_count(&cluster) - before, case.requests, "after {:?}", case.wait);
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_wakes_two_waiters_and_costs_the_same_however_many_wait() {
    let cluster = cluster_with_latency();
    let mut clients = Vec::new();
    for _ in 0..100 {
        // Periodic checks would change the request counts.
        let builder = Builder::new("cluster").unwrap().recheck_interval(None);
        clients.push(cluster.connect_with(builder).await.unwrap());
    }
    clients[0].create("/lock", b"").await.unwrap();
    let mut waiters = Vec::new();
    for client in &clients {
        waiters.push(Waiter::join_with(&cluster, client.clone()).await);
    }
    let nodes = Vec::from_iter(waiters.iter().map(|waiter| waiter.node.clone()));
    let mut guard = waiters.remove(0).acquired().await.0;

    for (index, next) in waiters.into_iter().enumerate() {
        let queue = &nodes[index..];
        assert_watches(&cluster, queue);
        let before = cluster.requests();

        guard.release().await.unwrap();
        guard = next.acquired().await.0;
        sleep(ROUND_TRIP * 5).await;

        // A waiter behind the new holder lists the queue, and sets two watches. The new holder may
        // read its node again.
        let (expected_reads, expected_others) = if queue.len() > 2 {
            (2..=3, BTreeMap::from([(OpCode::Delete, 1), (OpCode::GetChildren2, 1)]))
        } else {
            (0..=1, BTreeMap::from([(OpCode::Delete, 1)]))
        };
        let mut requests = requests_since(&cluster, &before);
        let reads = requests.remove(&OpCode::GetData).unwrap_or(0);
        assert!(expected_reads.contains(&reads), "hand-over {index}: {reads} reads");
        assert_eq!(requests, expected_others, "hand-over {index}");
    }
}

/// Asserts that the holder watches its own node, the first waiter that node and its own, and every
/// other waiter the node two places ahead. `queue` has the paths of the holder and the waiters.
#[track_caller]
fn assert_watches(cluster: &Cluster, queue: &[String]) {
    let mut expected = [&queue[..1], &queue[..2], &queue[..queue.len() - 2]].concat();
    expected.sort_unstable();
    let mut watched = Vec::from_iter(cluster.watches().into_iter().map(|watch| watch.path));
    watched.sort_unstable();
    assert_eq!(watched, expected);
}

/// Returns the number of new requests by operation, without heartbeats and syncs.
fn requests_since(cluster: &Cluster, before: &BTreeMap<OpCode, u64>) -> BTreeMap<OpCode, u64> {
    let mut requests = cluster.requests();
    requests.retain(|op, count| {
        *count -= before.get(op).copied().unwrap_or(0);
        *count > 0 && !matches!(op, OpCode::Ping | OpCode::Sync)
    });
    requests
}

#[tokio::test(start_paused = true)]
async fn the_next_holder_reads_its_node_again_after_a_reconnect() {
    let (cluster, _, guard) = held_lock().await;
    let waiter = Waiter::join(&cluster).await;
    let began = Instant::now();
    let mut states = waiter.client.states();
    cluster.cut_session(waiter.client.session().unwrap());
    // Wait until the client notices the cut. The stream first yields the state before the cut.
    _ = (states.next().await, states.next().await);
    // Returns once the client has reconnected.
    waiter.client.sync("/").await.unwrap();
    // Rule out the age of the earlier read, so that only the reconnect can cause another one.
    assert!(began.elapsed() < ROUND_TRIP * 15, "the read must still be recent");

    drop(guard);

    let (_, round_trips) = waiter.acquired().await;
    assert_eq!(round_trips, 2);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_node_was_deleted_goes_to_the_end_of_the_queue() {
    // The queue is: the holder, `evicted`, `behind`. `evicted` has prepared for the hand-over, but
    // loses its node just before the release. If it still took the lock, both waiters would hold
    // it. If an ACL hides the deletion event, `evicted` must notice by reading its node again.
    for acl_hides_deletion in [false, true] {
        let (cluster, client, guard) = held_lock().await;
        let evicted = Waiter::join(&cluster).await;
        let behind = Waiter::join(&cluster).await;
        if acl_hides_deletion {
            deny_reads(&client, &evicted.node).await;
            // Make the earlier read of `evicted` too old to trust.
            sleep(ROUND_TRIP * 20).await;
        }

        // Send both deletes at once, so that `evicted` cannot react between them.
        let (deleted, released) = tokio::join!(client.delete(&evicted.node).into_future(), guard.release());
        assert_eq!(deleted, Ok(()));
        assert_eq!(released, Ok(()));
        let (guard, _) = behind.acquired().await;

        sleep(Duration::from_secs(1)).await;
        assert!(!evicted.acquiring.is_finished(), "two clients hold the lock");
        let token = guard.fencing_token();
        drop(guard);
        assert!(evicted.acquired().await.0.fencing_token() > token);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_waiter_does_not_hand_the_lock_to_the_next_one() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let (cluster, _, guard) = held_lock().await;
        let ahead = [Waiter::join(&cluster).await, Waiter::join(&cluster).await, Waiter::join(&cluster).await];
        let last = Waiter::join(&cluster).await;

        for index in order {
            // Cancelling `acquire` deletes the waiter's node. `last` must not mistake that for a
            // hand-over: `guard` still holds the lock.
            ahead[index].acquiring.abort();
            sleep(ROUND_TRIP * 5).await;
            assert!(!last.acquiring.is_finished(), "two clients hold the lock: {order:?}");
        }

        drop(guard);
        let (guard, round_trips) = last.acquired().await;
        // One for the event, and a second if `last` has to read again.
        assert!(round_trips <= 2, "{round_trips}: {order:?}");
        guard.release().await.unwrap();
        assert_eq!(cluster.watches().len(), 0, "{order:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_may_not_read_the_second_node_ahead_watches_its_predecessor() {
    let (cluster, client, guard) = held_lock().await;
    let predecessor = Waiter::join(&cluster).await;
    // A waiter further back watches the second node ahead, to learn when it is next and should
    // prepare. For `last`, that is the holder's node. Make it unreadable while `last` joins.
    deny_reads(&client, guard.path()).await;
    let last = Waiter::join(&cluster).await;
    client.set_acl(guard.path(), &Acl::open()).await.unwrap();

    drop(guard);
    drop(predecessor.acquired().await);

    // `last` could not watch the holder, so only a watch on its predecessor can have woken it.
    assert_eq!(last.acquired().await.0.status(), LockStatus::Held);
}

/// The holder and the waiter share a session. Closing it deletes the holder's node, which looks
/// like a hand-over, but deletes the waiter's node too.
#[tokio::test(start_paused = true)]
async fn closing_a_session_shared_with_the_holder_fails_the_waiter() {
    let (cluster, client, _guard) = held_lock().await;
    let waiter = Waiter::join_with(&cluster, client.clone()).await;

    client.close().await.unwrap();

    let error = waiter.acquiring.await.unwrap().unwrap_err();
    assert_matches!(error.kind(), ErrorKind::Ended { .. } | ErrorKind::SessionChanged, "{error}");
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

    cluster.cut_session(session);
    let doubt = guard.changed(LockStatus::Held).await;
    assert_matches!(doubt, LockStatus::InDoubt { .. });
    assert_eq!(guard.changed(doubt).await, LockStatus::Held);
    drop(guard);

    let (guard, _) = second.acquired().await;
    guard.revoked().await;
    client.delete(guard.path()).await.unwrap();
    assert_eq!(guard.lost().await, Loss::Removed);
}
