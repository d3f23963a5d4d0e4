//! The memory that results keep alive, the copies and allocations of calls, and the sizes of their
//! futures.

use allocation_counter::measure;
use zk_proto::request::ReadResult;

use crate::{
    prelude::*,
    support::footprint::{assert_size, count_copies, pinned_after_large_read},
};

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
        let (_, _, watcher) = client.get_data("/a").watch().await.unwrap();
        client.delete("/a/child").await.unwrap();
        client.delete("/a").await.unwrap();
        watcher.changed().await.unwrap()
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
fn a_read_copies_only_data_below_64_kib() {
    for (data_bytes, expected) in [(60_000, 1), (70_000, 0)] {
        let (mut server, client) = ScriptedServer::connected();
        let mut read = server.start(client.get_data("/a"));

        let copies = count_copies(&mut server, data_bytes, || assert_eq!(read.result().unwrap().0.len(), data_bytes));

        assert_eq!(copies, expected, "{data_bytes} bytes");
    }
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
