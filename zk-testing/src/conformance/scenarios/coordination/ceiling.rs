//! Conformance scenarios for recipes whose sequence numbers run out.
//!
//! A server numbers sequential nodes with a signed 32-bit counter in their parent. "Without
//! numbers" means that this counter has reached `i32::MAX`.
//!
//! `in_time` awaits a future, and panics if that takes too long.

use zk_proto::{
    client::Client,
    code::ErrorCode,
    recipes::{Lock, LockLayout, Put, Queue, QueueLayout, RwLock, ensure_path},
};

use crate::{
    TestServer,
    conformance::{TestContext, error_code, in_time},
};

/// Creates a path below which this many sequence numbers are left.
async fn create_near_last_number(server: &TestServer, client: &Client, path: &str, left: i32) {
    ensure_path(client, path, None).await.unwrap();
    assert!(server.set_sequence(path, i32::MAX - left));
}

pub async fn a_holder_learns_how_many_numbers_are_left(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    let lock = Lock::new(&client, "/lock").unwrap();
    let guard = in_time(lock.acquire()).await.unwrap();
    assert_eq!(guard.remaining_sequence(), i32::MAX.unsigned_abs());
    in_time(guard.release()).await.unwrap();

    assert!(server.set_sequence("/lock", i32::MAX - 1));
    // The counter stops at its maximum, and the lock can still be acquired.
    for left in [1, 0, 0] {
        let guard = in_time(lock.acquire()).await.unwrap();
        assert_eq!(guard.remaining_sequence(), left);
        in_time(guard.release()).await.unwrap();
    }

    // Servers delete empty containers by themselves. Then the numbers begin again at zero, and the
    // tokens still grow.
    let last = in_time(lock.acquire()).await.unwrap();
    let token = last.fencing_token();
    in_time(last.release()).await.unwrap();
    client.delete("/lock").await.unwrap();
    let guard = in_time(lock.acquire()).await.unwrap();
    assert_eq!(guard.remaining_sequence(), i32::MAX.unsigned_abs());
    assert!(guard.fencing_token() > token);
    in_time(guard.release()).await.unwrap();
}

pub async fn a_lock_without_numbers_goes_by_the_order_of_creation(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    create_near_last_number(&server, &client, "/lock", 1).await;
    let lock = Lock::new(&client, "/lock").unwrap();
    let mut guard = in_time(lock.acquire()).await.unwrap();
    // A server that handles several creates at once can wrap around to `i32::MIN`. Such a node
    // joins the queue before waiter 2, and must keep that place in spite of its low number.
    let overflowed = "/lock/_c_3be498f4-e420-4aaa-bb40-031367eba665-lock--2147483648";
    let mut waiting = Vec::new();
    for number in 0..5 {
        if number == 2 {
            client.create(overflowed, b"").ephemeral().await.unwrap();
        }
        let newcomer = lock.clone().layout([LockLayout::Curator, LockLayout::Kazoo][number % 2]);
        waiting.push(context.spawn(async move { newcomer.acquire().await.unwrap() }));
        // The holder, waiters `0..=number`, and `overflowed` once it exists.
        let contender_count = number + 2 + usize::from(number >= 2);
        while in_time(lock.contenders()).await.unwrap().len() < contender_count {}
    }

    for (number, next) in waiting.into_iter().enumerate() {
        let token = guard.fencing_token();
        in_time(guard.release()).await.unwrap();
        if number == 2 {
            in_time(client.sync("/")).await.unwrap();
            assert!(!next.is_finished(), "another waiter is ahead of it");
            client.delete(overflowed).await.unwrap();
        }
        guard = in_time(next).await;
        assert_eq!(guard.remaining_sequence(), 0);
        assert!(guard.fencing_token() > token, "number {number} in order");
    }
    in_time(guard.release()).await.unwrap();
}

pub async fn a_writer_without_a_number_downgrades_before_the_waiters(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    create_near_last_number(&server, &client, "/lock", 0).await;
    let lock = RwLock::new(&client, "/lock").unwrap();
    let writer = in_time(lock.write()).await.unwrap();
    let reading = lock.clone();
    let writing = lock.clone();
    let reading = context.spawn(async move { reading.read().await.unwrap() });
    while in_time(lock.contenders()).await.unwrap().len() < 2 {}
    let writing = context.spawn(async move { writing.write().await.unwrap() });
    while in_time(lock.contenders()).await.unwrap().len() < 3 {}

    // The queue is: `writer`, a waiting reader, a waiting writer. The downgrade admits the reader,
    // and must still block the waiting writer.
    let first = in_time(writer.downgrade()).await.unwrap();
    let second = in_time(reading).await;
    in_time(second.release()).await.unwrap();
    in_time(client.sync("/")).await.unwrap();
    assert!(!writing.is_finished(), "a reader is ahead of it");

    in_time(first.release()).await.unwrap();
    in_time(in_time(writing).await.release()).await.unwrap();
}

/// Once the counter is exhausted, all items get the same number. The default layout still gives
/// them distinct names. With `QueueLayout::Simple`, the second item's name collides with the first.
pub async fn only_a_queue_with_its_own_names_works_without_numbers(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    create_near_last_number(&server, &client, "/ceiling", 0).await;
    let queue = Queue::new(&client, "/ceiling").unwrap();
    let simple = queue.clone().layout(QueueLayout::Simple);

    assert_eq!(simple.put(b"first").await.unwrap(), Put::Done);
    assert_eq!(error_code(simple.put(b"second").await), ErrorCode::NodeExists);
    for _ in 0..2 {
        assert_eq!(queue.put(b"ours").await.unwrap(), Put::Done);
    }

    assert_eq!(simple.take().await.unwrap().into_item().data(), "first");
    for _ in 0..2 {
        assert_eq!(queue.take().await.unwrap().into_item().data(), "ours");
    }
}
