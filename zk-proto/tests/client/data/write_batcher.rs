//! `WriteBatcher`, which sends queued writes as one transaction (`multi`): what that costs, and
//! what each caller learns.
//!
//! The batcher has one batch in flight at a time. Writes that arrive meanwhile wait in its queue,
//! and form the next batch. A transaction has at most 1,000 operations and 512 KiB.

use std::{
    assert_matches,
    pin::Pin,
    task::{Context, Waker},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout};
use zk_proto::{
    Client, Error, ErrorCode, ErrorKind,
    code::OpCode,
    recipes::WriteBatcher,
    request::{Op, OpResult},
};
use zk_testing::tokio::Cluster;

use crate::support::cluster::{ROUND_TRIP, child_count, cluster_with_latency, sleep_secs};

type WriteResult = Result<OpResult, Error>;

async fn start_with_batcher() -> (Cluster, Client, WriteBatcher) {
    let cluster = cluster_with_latency();
    let client = cluster.connect().await.unwrap();
    client.create("/a", b"").await.unwrap();
    let batcher = WriteBatcher::new(&client);
    (cluster, client, batcher)
}

/// Returns the number of `multi` requests. The batcher sends even a single write as one.
fn transaction_count(cluster: &Cluster) -> u64 {
    cluster.requests().get(&OpCode::Multi).copied().unwrap_or(0)
}

/// Polls a write once, which fixes its position in the order of writes.
fn enqueue<'a>(batcher: &'a WriteBatcher, op: Op<'a>) -> Pin<Box<impl Future<Output = WriteResult> + 'a>> {
    let mut write = Box::pin(batcher.write(op));
    assert!(write.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    write
}

#[tokio::test(start_paused = true)]
async fn a_lone_write_takes_one_round_trip() {
    let (cluster, _client, batcher) = start_with_batcher().await;
    let began = Instant::now();

    for _ in 0..10 {
        batcher.write(Op::set_data("/a", b"", None)).await.unwrap();
    }

    assert_eq!(began.elapsed(), ROUND_TRIP * 10);
    assert_eq!(transaction_count(&cluster), 10);
}

#[tokio::test(start_paused = true)]
async fn tasks_that_keep_writing_share_one_transaction_per_round_trip() {
    let (cluster, _client, batcher) = start_with_batcher().await;
    let began = Instant::now();

    let write = |task| {
        let batcher = batcher.clone();
        tokio::spawn(async move {
            for round in 0..10 {
                let path = format!("/a/{task}-{round}");
                let result = batcher.write(Op::create(&path, b"")).await;
                assert_matches!(result, Ok(OpResult::Created { path: created, .. }) if created == path);
            }
        })
    };
    for task in (0..500).map(write).collect::<Vec<_>>() {
        task.await.unwrap();
    }

    assert_eq!(child_count(&cluster, "/a"), 5_000);
    // One transaction for each of the 10 rounds. The first round may need two, because an idle
    // batcher starts sending before all tasks have queued their writes.
    assert!(transaction_count(&cluster) <= 11, "{}", transaction_count(&cluster));
    assert!(began.elapsed() <= ROUND_TRIP * 11, "{:?}", began.elapsed());
}

/// One failing write aborts the whole `multi`. The batcher must then resend the writes singly and
/// in order, so that unrelated callers still succeed.
#[tokio::test(start_paused = true)]
async fn a_failure_reaches_only_its_caller_and_the_order_stays() {
    let (cluster, _client, batcher) = start_with_batcher().await;
    // The server also throttles the first attempt, which the batcher must resend as a whole.
    cluster.throttle_request(OpCode::Multi);

    let path = |number| if number == 40 { "/missing" } else { "/a" };
    let writes: Vec<_> = (0..100).map(|number| enqueue(&batcher, Op::set_data(path(number), b"", None))).collect();
    // This path has no leading slash, so the write is rejected without being sent.
    let invalid = batcher.write(Op::delete("invalid", None)).await;
    let mut versions = Vec::new();
    // Awaiting the writes in reverse must not reorder them.
    for write in writes.into_iter().rev() {
        match write.await {
            Ok(OpResult::DataSet(stat)) => versions.push(stat.version),
            other => assert_eq!(other.unwrap_err().code(), Some(ErrorCode::NoNode)),
        }
    }

    assert_matches!(&invalid, Err(error) if matches!(error.kind(), ErrorKind::Invalid(_)));
    assert_eq!(versions, (1..100).rev().collect::<Vec<_>>());
    // The throttled transaction, its resend that fails at `/missing`, and then each write singly.
    assert_eq!(transaction_count(&cluster), 2 + 100);
}

#[tokio::test(start_paused = true)]
async fn writes_whose_reply_is_lost_are_not_sent_again_and_the_others_follow() {
    let (cluster, _client, batcher) = start_with_batcher().await;
    cluster.delay_replies(Duration::ZERO);
    cluster.cut_after(OpCode::Multi);

    // A transaction has at most 1,000 operations, so the last two writes are not in the lost one.
    let writes: Vec<_> = (0..1_002).map(|_| enqueue(&batcher, Op::set_data("/a", b"", None))).collect();
    let mut lost = Vec::new();
    for write in writes {
        lost.push(write.await == Err(ErrorKind::Lost.into()));
    }

    assert_eq!(lost, [vec![true; 1_000], vec![false; 2]].concat());
    // Each write was applied exactly once. A resend would have raised the version further.
    assert_eq!(cluster.get("/a").unwrap().1.version, 1_002);
}

#[tokio::test(start_paused = true)]
async fn batching_pauses_after_a_failure_or_disconnect_and_then_resumes() {
    let (cluster, _client, batcher) = start_with_batcher().await;
    #[derive(Debug, PartialEq)]
    struct Cost {
        round_trips: u32,
        requests: u64,
    }
    // Queues one batch and returns its cost: a write to `first_path`, and 99 to the existing `/a`.
    let write_100 = async |first_path: &str| {
        let began = Instant::now();
        let before = transaction_count(&cluster);
        let paths = [first_path].into_iter().chain(["/a"; 99]);
        for write in paths.map(|path| enqueue(&batcher, Op::set_data(path, b"", None))).collect::<Vec<_>>() {
            _ = write.await;
        }
        let round_trips = began.elapsed().div_duration_f64(ROUND_TRIP).round() as u32;
        Cost { round_trips, requests: transaction_count(&cluster) - before }
    };

    assert_eq!(
        write_100("/missing").await,
        Cost { round_trips: 2, requests: 101 },
        "the transaction fails, and the single writes follow"
    );
    // The batcher sends each write as its own request, until four batches in a row have had no
    // failure. These requests are pipelined, so a batch still takes one round trip.
    for _ in 0..4 {
        assert_eq!(write_100("/a").await, Cost { round_trips: 1, requests: 100 });
    }
    assert_eq!(write_100("/a").await, Cost { round_trips: 1, requests: 1 });

    cluster.cut_after(OpCode::Multi);
    write_100("/a").await;
    // The transaction's size may have caused the disconnect, so the batcher sends single writes for
    // a minute. All 100 fit within the client's limit on requests in flight, so they still take one
    // round trip.
    sleep_secs(10).await;
    assert_eq!(write_100("/a").await, Cost { round_trips: 1, requests: 100 }, "single writes must be pipelined");
    sleep_secs(60).await;
    assert_eq!(write_100("/a").await, Cost { round_trips: 1, requests: 1 });
}

#[tokio::test(start_paused = true)]
async fn dropped_or_unpolled_writes_do_not_block_other_writes() {
    let (cluster, _client, batcher) = start_with_batcher().await;
    let create = |name| Op::create(format!("/a/{name}"), b"");

    let dropped_in_flight = enqueue(&batcher, create("1"));
    let _unpolled = enqueue(&batcher, create("2"));
    // The batcher sends 1 and 2. While they are in flight, 3 and 4 wait in the queue.
    sleep(ROUND_TRIP / 2).await;
    let withdrawn = enqueue(&batcher, create("3"));
    let last = enqueue(&batcher, create("4"));
    drop((dropped_in_flight, withdrawn));

    // 4 waits for the first reply, and then needs a round trip of its own.
    timeout(ROUND_TRIP * 2, last).await.unwrap().unwrap();
    // Dropping a future cancels a queued write (3), but not one that was already sent (1).
    assert_eq!(cluster.children("/a").unwrap(), ["1", "2", "4"]);
}

#[tokio::test(start_paused = true)]
async fn a_throttled_write_is_not_retried_after_its_caller_has_given_up() {
    let (cluster, _client, batcher) = start_with_batcher().await;
    // More refusals than the batcher can use up in the 10 round trips that the caller waits.
    (0..20).for_each(|_| cluster.throttle_request(OpCode::Multi));

    timeout(ROUND_TRIP * 10, batcher.write(Op::create("/a/b", b""))).await.unwrap_err();
    let sent = transaction_count(&cluster);
    sleep_secs(60).await;

    assert_eq!(transaction_count(&cluster), sent);
}

#[test]
fn large_writes_share_their_data_need_no_polling_and_respect_the_size_limit_of_transactions() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let (cluster, _client, batcher) = runtime.block_on(start_with_batcher());
    let data = vec![0; 200_000];
    // This borrows the data. `Op::set_data` would copy it, and distort the measurement.
    let op = || Op::SetData(zk_proto::request::SetData { path: "/a", data: (&data[..]).into(), version: None.into() });

    let mut writes = Vec::new();
    let used = allocation_counter::measure(|| writes.extend((0..50).map(|_| enqueue(&batcher, op()))));

    assert!(used.bytes_max < 400_000, "the writes share one copy: {used:?}");
    // Cancel two writes. The others are not polled while a later one completes.
    drop((writes.remove(20), writes.remove(0)));
    runtime.block_on(batcher.write(op())).unwrap();

    for (version, write) in (1..).zip(writes) {
        assert_matches!(runtime.block_on(write), Ok(OpResult::DataSet(stat)) if stat.version == version);
    }
    assert!(cluster.peaks().transaction_bytes <= 512 * 1024);
}

#[tokio::test(start_paused = true)]
async fn closing_finishes_the_writes_that_have_begun_and_refuses_new_ones() {
    let (cluster, client, batcher) = start_with_batcher().await;
    let begun = enqueue(&batcher, Op::create("/a/begun", b""));

    // Closing begins with the call, before the future is polled.
    let closed = client.close();
    let late = batcher.write(Op::create("/a/late", b"")).await;
    closed.await.unwrap();

    assert!(begun.await.is_ok());
    let refused = late.unwrap_err();
    assert!(matches!(refused.kind(), ErrorKind::Ended { .. }) && refused.is_certainly_not_applied(), "{refused}");
    assert_eq!(cluster.children("/a").unwrap(), ["begun"]);
}

#[tokio::test(start_paused = true)]
async fn when_the_client_ends_each_caller_learns_whether_its_write_was_sent() {
    let (_cluster, client, batcher) = start_with_batcher().await;
    let sent = enqueue(&batcher, Op::create("/a/sent", b""));
    // The first write is in flight after this sleep, so the second stays in the queue.
    sleep(ROUND_TRIP / 2).await;
    let waiting = enqueue(&batcher, Op::create("/a/waiting", b""));

    // Unlike `close`, this ends the client at once, without waiting for replies.
    client.detach();

    assert!(!sent.await.unwrap_err().is_certainly_not_applied());
    assert!(waiting.await.unwrap_err().is_certainly_not_applied());
}
