//! Conformance scenarios for recipes whose sequence numbers run out.
//!
//! A server numbers sequential nodes with a signed 32-bit counter in their parent. "Without
//! numbers" means that this counter has reached `i32::MAX`.

use zk_proto::{
    client::{Client, ErrorKind},
    code::ErrorCode,
    recipes::{Lock, LockGuard, LockLayout, Queue, QueueLayout, RwLock, ensure_path},
};

use crate::{
    TestServer,
    conformance::{Spawned, TestContext, assert_not_applied, wait_for_count, with_timeout},
};

async fn create_with_numbers_left(server: &TestServer, client: &Client, path: &str, left: i32) {
    ensure_path(client, path, None).await.unwrap();
    assert!(server.set_sequence(path, i32::MAX - left));
}

pub async fn a_holder_learns_how_many_numbers_are_left(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    // Creates a persistent parent. The lock would create a container, which the server could
    // delete, with its counter, after any release.
    ensure_path(&client, "/lock", None).await.unwrap();
    let lock = Lock::new(&client, "/lock").unwrap();
    let guard = with_timeout(lock.acquire()).await.unwrap();
    assert_eq!(guard.remaining_sequence(), i32::MAX.unsigned_abs());
    with_timeout(guard.release()).await.unwrap();

    assert!(server.set_sequence("/lock", i32::MAX - 1));
    // The counter stops at its maximum, and the lock can still be acquired.
    for left in [1, 0, 0] {
        let guard = with_timeout(lock.acquire()).await.unwrap();
        assert_eq!(guard.remaining_sequence(), left);
        with_timeout(guard.release()).await.unwrap();
    }

    // A server eventually deletes an empty container, which the `delete` below imitates. The
    // numbers then restart at zero, but the tokens still grow.
    let last = with_timeout(lock.acquire()).await.unwrap();
    let token = last.fencing_token();
    with_timeout(last.release()).await.unwrap();
    client.delete("/lock").await.unwrap();
    let guard = with_timeout(lock.acquire()).await.unwrap();
    assert_eq!(guard.remaining_sequence(), i32::MAX.unsigned_abs());
    assert!(guard.fencing_token() > token);
    with_timeout(guard.release()).await.unwrap();
}

/// Waiters whose sequence numbers are equal or have wrapped around acquire the lock in the order of
/// creation. Sorting by number or by name would let a later waiter overtake an earlier one.
pub async fn a_lock_without_numbers_goes_by_the_order_of_creation(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    // The holder takes `i32::MAX - 1`. Each spawned waiter then gets `i32::MAX`.
    create_with_numbers_left(&server, &client, "/lock", 1).await;
    let lock = Lock::new(&client, "/lock").unwrap();
    let mut guard = with_timeout(lock.acquire()).await.unwrap();

    // A server that handles several creates at once can wrap around to `i32::MIN`. The test creates
    // such a node as the third waiter, which must stay third in spite of its low number. The two
    // layouts give the other waiters the node names of Curator and of Kazoo.
    let overflowed = "/lock/_c_3be498f4-e420-4aaa-bb40-031367eba665-lock--2147483648";
    let first = queue_waiter(&context, &lock, LockLayout::Curator, 1).await;
    let second = queue_waiter(&context, &lock, LockLayout::Kazoo, 2).await;
    client.create(overflowed, b"").ephemeral().await.unwrap();
    let fourth = queue_waiter(&context, &lock, LockLayout::Curator, 4).await;
    let fifth = queue_waiter(&context, &lock, LockLayout::Kazoo, 5).await;
    let sixth = queue_waiter(&context, &lock, LockLayout::Curator, 6).await;

    // Runs only when `hand_over` awaits it, after `second` has released the lock.
    let fourth_after_overflowed = async {
        // A round trip gives the waiter time to acquire the lock, if it wrongly could.
        with_timeout(client.sync("/")).await.unwrap();
        assert!(!fourth.is_finished(), "the fourth waiter overtook the third");
        client.delete(overflowed).await.unwrap();
        fourth.await
    };
    guard = hand_over(guard, first).await;
    guard = hand_over(guard, second).await;
    guard = hand_over(guard, fourth_after_overflowed).await;
    guard = hand_over(guard, fifth).await;
    guard = hand_over(guard, sixth).await;
    with_timeout(guard.release()).await.unwrap();
}

/// Spawns a waiter, and returns once it is at `position` in the queue. The holder is at 0.
async fn queue_waiter(context: &TestContext, lock: &Lock, layout: LockLayout, position: usize) -> Spawned<LockGuard> {
    // Its own data gives it its own contender.
    let newcomer = lock.clone().layout(layout).data(position.to_string());
    let waiter = context.spawn(async move { newcomer.acquire().await.unwrap() });
    wait_for_count(position + 1, || lock.contenders()).await;
    waiter
}

/// Releases `guard`, and asserts that `next` acquires the lock with a higher fencing token.
async fn hand_over(guard: LockGuard, next: impl Future<Output = LockGuard>) -> LockGuard {
    let token = guard.fencing_token();
    with_timeout(guard.release()).await.unwrap();
    let next_guard = with_timeout(next).await;
    assert_eq!(next_guard.remaining_sequence(), 0);
    assert!(next_guard.fencing_token() > token, "{} acquired the lock out of order", next_guard.path());
    next_guard
}

/// A downgrade replaces the writer's node with a reader's node, normally of the same number. Here
/// all nodes have `i32::MAX`, so the new node would sort last. It must take a lower number, or the
/// waiting writer could acquire the lock while the downgraded guard still holds it.
pub async fn a_writer_without_a_number_downgrades_before_the_waiters(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    create_with_numbers_left(&server, &client, "/lock", 0).await;
    let lock = RwLock::new(&client, "/lock").unwrap();
    let writer = with_timeout(lock.write()).await.unwrap();
    let readers_lock = lock.clone();
    let writers_lock = lock.clone();
    let reading = context.spawn(async move { readers_lock.read().await.unwrap() });
    wait_for_count(2, || lock.contenders()).await;
    let writing = context.spawn(async move { writers_lock.write().await.unwrap() });
    wait_for_count(3, || lock.contenders()).await;

    // The queue is: `writer`, a waiting reader, a waiting writer. The downgrade admits the reader,
    // and must still block the waiting writer.
    let downgraded = with_timeout(writer.downgrade()).await.unwrap();
    let reader = with_timeout(reading).await;
    with_timeout(reader.release()).await.unwrap();
    // A round trip gives the writer time to acquire the lock, if it wrongly could.
    with_timeout(client.sync("/")).await.unwrap();
    assert!(!writing.is_finished(), "the writer acquired the lock while `downgraded` held it");

    with_timeout(downgraded.release()).await.unwrap();
    with_timeout(with_timeout(writing).await.release()).await.unwrap();
}

/// Once the counter is exhausted, all items get the same number. The default layout still works,
/// because it gives each item a distinct name of its own. With `QueueLayout::Simple`, the second
/// item's name collides with the first.
pub async fn only_a_queue_with_its_own_names_works_without_numbers(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    create_with_numbers_left(&server, &client, "/ceiling", 0).await;
    let queue = Queue::new(&client, "/ceiling").unwrap();
    let simple = queue.clone().layout(QueueLayout::Simple);

    simple.put(b"first").await.unwrap();
    assert_not_applied(simple.put(b"second").await, ErrorKind::Server(ErrorCode::NodeExists));
    for _ in 0..2 {
        queue.put(b"ours").await.unwrap();
    }

    assert_eq!(simple.take().await.unwrap().into_item().data(), "first");
    for _ in 0..2 {
        assert_eq!(queue.take().await.unwrap().into_item().data(), "ours");
    }
}
