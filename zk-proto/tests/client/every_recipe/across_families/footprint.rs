//! The sizes of the recipes' futures, and what a boxed one does before its first poll.

use crate::{prelude::*, support::footprint::assert_size};

/// A caller's future contains those that it awaits, so each of its tasks pays for them.
#[test]
fn the_futures_of_common_recipes_are_small() {
    const MAX_BYTES: usize = 512;
    run(async |env| {
        let client = &env.client;
        let lock = Lock::new(client, "/lock").unwrap();
        assert_size(lock.acquire(), MAX_BYTES);
        assert_size(lock.acquire_now(), MAX_BYTES);
        assert_size(lock.acquire_within(SECOND), MAX_BYTES);
        assert_size(lock.acquire().await.unwrap().release(), MAX_BYTES);

        let rw_lock = RwLock::new(client, "/rw").unwrap();
        assert_size(rw_lock.read_within(SECOND), MAX_BYTES);
        assert_size(rw_lock.write_within(SECOND), MAX_BYTES);
        assert_size(MultiLock::new(client, ["/a", "/b"]).unwrap().acquire_within(SECOND), MAX_BYTES);
        let semaphore = Semaphore::new(client, "/semaphore", 2).unwrap();
        assert_size(semaphore.acquire(), MAX_BYTES);
        assert_size(semaphore.acquire_within(SECOND), MAX_BYTES);
        assert_size(DoubleBarrier::new(client, "/barrier", 2).unwrap().enter_within(SECOND), MAX_BYTES);

        let queue = Queue::new(client, "/queue").unwrap();
        assert_size(queue.put(b""), MAX_BYTES);
        assert_size(queue.take(), MAX_BYTES);
        assert_size(queue.try_take(), MAX_BYTES);
        let work = WorkQueue::new(client, "/work").unwrap();
        assert_size(work.take(), MAX_BYTES);
        assert_size(work.take_timeout(SECOND), MAX_BYTES);
        assert_size(work.try_take(), MAX_BYTES);

        assert_size(SharedValue::new(client, "/value", Utf8).unwrap().set(&String::new()), MAX_BYTES);
        assert_size(AtomicNumber::new(client, "/number").unwrap().add(1), MAX_BYTES);
    });
}

/// Recipes keep their futures small by boxing the work. They must still be lazy like any future.
#[test]
fn a_boxed_call_does_nothing_before_its_first_poll() {
    run(async |env| {
        let guard = Lock::new(&env.client, "/held").unwrap().acquire().await.unwrap();
        let lock = Lock::new(&env.client, "/lock").unwrap();
        let queue = Queue::new(&env.client, "/queue").unwrap();
        let number = AtomicNumber::new(&env.client, "/number").unwrap();
        // Both waits just give the client ample time to send whatever it has queued.
        env.wait_for_retries().await;
        // Ignore the periodic `sync` that the client sends while it holds `guard`.
        let requests = || env.requests().iter().filter(|request| request.op != OpCode::Sync).count();
        let requests_before = requests();

        let _calls = (guard.release(), lock.acquire(), queue.put(b""), queue.take_timeout(SECOND), number.add(1));
        env.wait_for_retries().await;

        assert_eq!(requests(), requests_before);
    });
}

/// Starts ten calls that have to wait, and asserts that none keeps the list of [`SIBLINGS`] names.
async fn assert_waiters_are_small<F: Future>(env: &TestEnv, name: &str, call: impl Fn() -> F) {
    const WAITERS: i64 = 10;
    let mut waiters = Vec::from_iter((0..WAITERS).map(|_| Box::pin(call())));
    for waiter in &mut waiters {
        assert!(env.timeout_ms(1_000, waiter).await.is_none(), "{name} does not wait");
    }

    let bytes_per_waiter = -allocation_counter::measure(|| drop(waiters)).bytes_current / WAITERS;

    // A name has at least 20 bytes.
    assert!(bytes_per_waiter < 10 * SIBLINGS, "{name}: {bytes_per_waiter} bytes");
}

const SIBLINGS: i64 = 1_000;

async fn create_siblings(env: &TestEnv, prefix: &str) {
    ensure_path(&env.other_client, zk_proto::path::parent(prefix).unwrap(), None).await.unwrap();
    for _ in 0..SIBLINGS {
        env.other_client.create(prefix, b"").ephemeral().sequential().await.unwrap();
    }
}

#[test]
fn a_waiter_keeps_no_child_list() {
    const LOCK_NODE: &str = "_c_3be498f4-e420-4aaa-bb40-031367eba665-lock-";
    run(async |env| {
        let client = &env.client;
        create_siblings(&env, &format!("/lock/{LOCK_NODE}")).await;
        let lock = Lock::new(client, "/lock").unwrap();
        assert_waiters_are_small(&env, "lock", || lock.acquire()).await;
        let fast = lock.clone().fast_handover();
        assert_waiters_are_small(&env, "fast handover", || fast.acquire()).await;

        create_siblings(&env, &format!("/semaphore/locks/{LOCK_NODE}")).await;
        let semaphore = Semaphore::new(client, "/semaphore", 1).unwrap();
        assert_waiters_are_small(&env, "semaphore", || semaphore.acquire()).await;

        create_siblings(&env, "/barrier/member-with-a-name-").await;
        let barrier = DoubleBarrier::new(client, "/barrier", 5_000).unwrap();
        assert_waiters_are_small(&env, "double barrier", || barrier.enter()).await;

        let work = WorkQueue::new(client, "/work").unwrap();
        let mut deliveries = Vec::new();
        for _ in 0..SIBLINGS {
            work.put(b"").await.unwrap();
            deliveries.push(work.take().await.unwrap());
        }
        assert_waiters_are_small(&env, "worker", || work.take()).await;
    });
}
