//! The memory that results keep alive, the copies and allocations of calls, and the sizes of
//! futures. Size limits without a stated reason are budgets that catch regressions.

use allocation_counter::measure;
use zk_proto::{record::GetDataResponse, request::ReadResult};

use crate::prelude::*;

/// Returns how many bytes a value keeps alive, if nothing else shares them.
fn pinned_bytes<T>(value: T) -> usize {
    // Dropping frees memory, so the change in allocated bytes is negative.
    usize::try_from(-measure(|| drop(value)).bytes_current).unwrap()
}

/// Returns how many bytes the result of `read` keeps alive after its client has ended.
///
/// The client first reads 1 MB, so the reply to `read` arrives in a large read buffer, which a
/// slice would keep alive. `read` finds the node `/a`, with `data_bytes` of data and one child.
fn pinned_after_large_read<T>(data_bytes: usize, read: impl AsyncFnOnce(&Client) -> T) -> usize {
    pinned_bytes(run(async |env| {
        env.other_client.create("/large", vec![1; 1_000_000]).await.unwrap();
        env.other_client.multi().create("/a", vec![2; data_bytes]).create("/a/child", b"").await.unwrap();
        env.client.get_data("/large").await.unwrap();
        read(&env.client).await
    }))
}

#[track_caller]
fn assert_pins_little<T>(read: impl AsyncFnOnce(&Client) -> T) {
    let pinned = pinned_after_large_read(100, read);
    assert!((1..=1024).contains(&pinned), "{pinned} bytes");
}

#[test]
fn small_results_keep_no_read_buffer_alive() {
    assert_pins_little(async |client| client.get_data("/a").await.unwrap());
    assert_pins_little(async |client| client.get_data("/a").send().await.unwrap());
    assert_pins_little(async |client| client.get_data("/a").watch().await.unwrap().0);
    assert_pins_little(async |client| client.get_children("/a").await.unwrap());
    assert_pins_little(async |client| client.get_children("/a").watch().await.unwrap().0);
    assert_pins_little(async |client| client.get_acl("/a").await.unwrap());
    assert_pins_little(async |client| client.who_am_i().await.unwrap());
    assert_pins_little(async |client| client.multi_read().get_data("/a").get_children("/a").await.unwrap());
    assert_pins_little(async |client| client.multi().create("/b", b"").await.unwrap());
}

#[test]
fn reads_that_share_a_request_do_not_share_memory() {
    assert_pins_little(async |client| {
        let client = client.with_small_nodes(4096);
        let mut reads = Vec::from_iter((0..30).map(|_| client.get_data("/a").send()));
        // Keep one result from the middle. It must not keep the whole batch's reply alive.
        reads.swap_remove(20).await.unwrap()
    });
}

#[test]
fn an_event_keeps_no_read_buffer_alive() {
    assert_pins_little(async |client| {
        let (_, _, mut watcher) = client.get_data("/a").watch().await.unwrap();
        client.delete("/a/child").await.unwrap();
        client.delete("/a").await.unwrap();
        watcher.next().await.unwrap()
    });
}

/// Data of 64 KiB or more may be returned as a slice of the read buffer, which has 256 KiB in a
/// busy client. So the worst ratio is 256 / 64 = 4. The tested sizes lie on both sides of these two
/// values.
#[test]
fn data_keeps_at_most_four_times_its_size_alive() {
    for data_bytes in [60_000, 70_000, 200_000, 260_000, 900_000] {
        let pinned = pinned_after_large_read(data_bytes, async |client| client.get_data("/a").await.unwrap());
        assert!((data_bytes..=4 * data_bytes).contains(&pinned), "{pinned} bytes for {data_bytes}");
    }
}

#[test]
fn one_result_of_a_multi_read_does_not_keep_the_others_alive() {
    let pinned = pinned_after_large_read(70_000, async |client| {
        let reads = (0..12).fold(client.multi_read(), |reads, _| reads.get_data("/a"));
        let Some(ReadResult::Data(node)) = reads.await.unwrap().pop() else { panic!("the read failed") };
        node
    });
    assert!(pinned < 71_000, "{pinned} bytes");
}

#[test]
fn caches_keep_only_the_data_alive() {
    for data_bytes in [100, 600_000] {
        let of_node_cache = pinned_after_large_read(data_bytes, async |client| {
            NodeCache::new(client, "/a").unwrap().when(|view| view.data().cloned()).await.unwrap()
        });
        let of_tree_cache = pinned_after_large_read(data_bytes, async |client| {
            TreeCache::new(client, "/a").unwrap().synced().await.unwrap().get("/a").unwrap().data.clone()
        });
        for pinned in [of_node_cache, of_tree_cache] {
            assert!((data_bytes..data_bytes + 100).contains(&pinned), "{pinned} bytes for {data_bytes}");
        }
    }
}

/// Answers the oldest request with `data_bytes` of data, and calls `consume`. Returns how many
/// copies of the data were made meanwhile, judging by the bytes allocated.
fn count_copies(server: &mut ScriptedServer, data_bytes: usize, consume: impl FnOnce()) -> usize {
    let request = server.requests.pop_front().unwrap();
    assert_eq!(request.op, OpCode::GetData);
    let reply = GetDataResponse { data: Some(vec![1; data_bytes].into()), ..data_reply("") };
    server.write_reply(request.xid, ErrorCode::Ok, &reply);
    let used = measure(|| {
        server.deliver();
        server.run_until_idle();
        consume();
    });
    usize::try_from(used.bytes_total).unwrap() / data_bytes
}

#[test]
fn a_read_copies_only_data_below_64_kib() {
    for (data_bytes, expected) in [(60_000, 1), (70_000, 0)] {
        let (mut server, client) = ScriptedServer::connected();
        let mut read = server.start(client.get_data("/a"));

        let copies = count_copies(&mut server, data_bytes, || assert_eq!(read.result().unwrap().0.len(), data_bytes));

        assert_eq!(copies, expected, "{data_bytes} bytes");
    }
}

/// Unlike a plain read, a cache copies large data too. It keeps the data for long, and a slice
/// would keep the whole read buffer alive.
#[test]
fn a_cache_copies_data_once() {
    for data_bytes in [60_000, 70_000] {
        let (mut server, client) = ScriptedServer::connected();
        let cache = NodeCache::new(&client, "/a").unwrap();
        server.run_until_idle();

        let copies =
            count_copies(&mut server, data_bytes, || assert_eq!(cache.current().data().unwrap().len(), data_bytes));

        assert_eq!(copies, 1, "{data_bytes} bytes");
    }
}

#[track_caller]
fn assert_size(future: impl Future, max_bytes: usize) {
    assert!(size_of_val(&future) <= max_bytes, "{} bytes", size_of_val(&future));
}

/// A program that pipelines holds thousands of these.
#[test]
fn the_future_of_a_sent_request_is_small() {
    run(async |env| assert_size(env.client.get_data("/").send(), 48));
}

#[test]
fn the_future_of_an_awaited_call_is_small() {
    run(async |env| assert_size(env.client.get_data("/").into_future(), 136));
}

#[test]
fn calls_beyond_the_limit_share_one_copy_of_the_data_that_they_borrow() {
    let mut config = config();
    config.limits.backlog_requests = 1;
    let (_server, client) = ScriptedServer::connected_with(Builder::from_config(config));
    let _fills_the_queue = client.exists("/").send();
    let data = vec![1; 500_000];
    let mut writes = Vec::new();

    let used = measure(|| writes.extend((0..100).map(|_| ManualTask::pending(client.set_data("/a", &data)))));

    assert!(used.bytes_max < 700_000, "{used:?}");
}

/// A caller's future contains those that it awaits, so each of its tasks pays for them.
#[test]
fn the_futures_of_common_recipes_are_small() {
    const MAX_BYTES: usize = 512;
    run(async |env| {
        let client = &env.client;
        let lock = Lock::new(client, "/lock").unwrap();
        assert_size(lock.acquire(), MAX_BYTES);
        assert_size(lock.try_acquire(), MAX_BYTES);
        assert_size(lock.acquire_timeout(SECOND), MAX_BYTES);
        assert_size(lock.acquire().await.unwrap().release(), MAX_BYTES);

        let rw_lock = RwLock::new(client, "/rw").unwrap();
        assert_size(rw_lock.read_timeout(SECOND), MAX_BYTES);
        assert_size(rw_lock.write_timeout(SECOND), MAX_BYTES);
        assert_size(MultiLock::new(client, ["/a", "/b"]).unwrap().acquire_timeout(SECOND), MAX_BYTES);
        let semaphore = Semaphore::new(client, "/semaphore", 2).unwrap();
        assert_size(semaphore.acquire(), MAX_BYTES);
        assert_size(semaphore.acquire_timeout(SECOND), MAX_BYTES);
        assert_size(DoubleBarrier::new(client, "/barrier", 2).unwrap().enter_timeout(SECOND), MAX_BYTES);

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

#[test]
fn a_plain_call_is_not_boxed() {
    let (mut server, client) = ScriptedServer::connected();
    // A warm-up call, so that the client's queues are already allocated.
    server.call(client.get_data("/a"), &data_reply("")).unwrap();

    let used = measure(|| {
        let mut read = client.get_data("/a").into_future();
        assert!(Pin::new(&mut read).poll(&mut Context::from_waker(Waker::noop())).is_pending());
    });

    assert_eq!(used.count_total, 0);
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

#[test]
fn a_cache_of_one_node_does_not_grow_with_its_updates() {
    let pinned_after = |updates| {
        pinned_bytes(run(async |env| {
            env.other_client.create("/a", b"").await.unwrap();
            let cache = TreeCache::new(&env.client, "/a").unwrap();
            for _ in 0..updates {
                env.other_client.set_data("/a", b"new").await.unwrap();
                env.sleep_ms(1).await;
            }
            assert_eq!(cache.get("/a").unwrap().stat.version, updates);
            cache
        }))
    };

    let growth = pinned_after(500).saturating_sub(pinned_after(50));

    assert!(growth < 4096, "{growth} bytes");
}
