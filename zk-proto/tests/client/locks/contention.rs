//! The throughput of locks and semaphores as more workers compete for them.

use zk_proto::recipes::{Lock, Semaphore, ensure_path};

use crate::support::contention::{Expected, OperationCounter, Sessions, assert_throughputs, measure_throughputs};

/// In the first round trip, the holder deletes its node and the next waiter gets the event. In the
/// second, that waiter lists the queue. A single worker needs two as well: one for the pipelined
/// create and list, and one for the delete.
///
/// The six requests: create, list, watch the predecessor, list again, watch the worker's own node,
/// delete.
#[tokio::test(start_paused = true)]
async fn a_lock_handover_takes_two_round_trips() {
    let measured = measure_throughputs(Sessions::PerWorker, async |client, counter| {
        lock_repeatedly(Lock::new(&client, "/lock").unwrap(), counter).await;
    });

    assert_throughputs(&measured.await, Expected { operations: [30, 30, 30, 30], max_requests_per_operation: 6 });
}

/// A single worker never waits, so it gains nothing. A waiter sends one request more than with a
/// plain lock: it also watches the node two places ahead. When that node is deleted, the waiter
/// lists the queue.
#[tokio::test(start_paused = true)]
async fn a_fast_lock_handover_takes_one_round_trip() {
    let measured = measure_throughputs(Sessions::PerWorker, async |client, counter| {
        lock_repeatedly(Lock::new(&client, "/lock").unwrap().fast_handover(), counter).await;
    });

    assert_throughputs(&measured.await, Expected { operations: [30, 60, 60, 60], max_requests_per_operation: 7 });
}

async fn lock_repeatedly(lock: Lock, counter: OperationCounter) {
    loop {
        let guard = lock.acquire().await.unwrap();
        counter.increment();
        guard.release().await.unwrap();
    }
}

/// Although there are five leases, workers get them one at a time, under an internal lock. Each
/// lease takes two round trips: one to hand over that lock, and one to create the lease node and
/// count the leases.
///
/// Queueing for the lock and releasing the lease take time too, but overlap with the turns of other
/// workers. A single worker has no such overlap, and needs four round trips.
///
/// Of the 12 requests, seven are for the lock. Four create, count, watch and delete lease nodes, and
/// one looks for the contenders of other recipes.
#[tokio::test(start_paused = true)]
async fn a_semaphore_grants_a_lease_in_two_round_trips() {
    let measured = measure_throughputs(Sessions::PerWorker, async |client, counter| {
        // The first uses of a new path would outlast the warm-up.
        for parent in ["/semaphore/locks", "/semaphore/leases"] {
            ensure_path(&client, parent, None).await.unwrap();
        }
        let semaphore = Semaphore::new(&client, "/semaphore", 5).unwrap().fast_handover();
        loop {
            let lease = semaphore.acquire().await.unwrap();
            counter.increment();
            lease.release().await.unwrap();
        }
    });

    assert_throughputs(&measured.await, Expected { operations: [15, 30, 30, 30], max_requests_per_operation: 12 });
}
