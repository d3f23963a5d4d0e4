//! `WriteBatcher`: what shares a transaction, and what each caller learns.

use std::{
    pin::Pin,
    task::{Context, Waker},
    time::Duration,
};

use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use zk_testing::tokio::Cluster;
use zk_tokio::{
    Client, Error, ErrorCode,
    code::OpCode,
    recipes::WriteBatcher,
    request::{Op, OpResult},
};

use crate::explore::support::{count, pass};

const ROUND_TRIP: Duration = Duration::from_millis(10);

type Written = Result<OpResult, Error>;

async fn start() -> (Cluster, Client, WriteBatcher) {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    client.create("/a", b"").await.unwrap();
    cluster.delay_replies(ROUND_TRIP);
    let batcher = WriteBatcher::new(&client);
    (cluster, client, batcher)
}

fn transactions(cluster: &Cluster) -> u64 {
    cluster.requests().get(&OpCode::Multi).copied().unwrap_or(0)
}

fn spawn(batcher: &WriteBatcher, op: Op<'static>) -> JoinHandle<Written> {
    let batcher = batcher.clone();
    tokio::spawn(async move { batcher.write(op).await })
}

/// Polls a write once, which gives it its place.
fn begin<'a>(batcher: &'a WriteBatcher, op: Op<'a>) -> Pin<Box<impl Future<Output = Written> + 'a>> {
    let mut write = Box::pin(batcher.write(op));
    assert!(write.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    write
}

#[tokio::test(start_paused = true)]
async fn a_lone_write_takes_one_round_trip() {
    let (cluster, _client, batcher) = start().await;
    let began = Instant::now();

    for _ in 0..10 {
        batcher.write(Op::set_data("/a", b"", None)).await.unwrap();
    }

    assert_eq!((began.elapsed(), transactions(&cluster)), (ROUND_TRIP * 10, 10));
}

#[tokio::test(start_paused = true)]
async fn tasks_that_keep_writing_share_one_transaction_a_round_trip() {
    let (cluster, _client, batcher) = start().await;
    let began = Instant::now();

    let write = |task| {
        let batcher = batcher.clone();
        tokio::spawn(async move {
            for round in 0..10 {
                let path = format!("/a/{task}-{round}");
                let result = batcher.write(Op::create(&path, b"")).await;
                assert!(matches!(result, Ok(OpResult::Created { path: created, .. }) if created == path));
            }
        })
    };
    for task in (0..500).map(write).collect::<Vec<_>>() {
        task.await.unwrap();
    }

    assert_eq!(count(&cluster, "/a"), 5_000);
    assert!(transactions(&cluster) <= 11, "{}", transactions(&cluster));
    assert!(began.elapsed() <= ROUND_TRIP * 11, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_failure_reaches_only_its_caller_and_the_order_stays() {
    let (cluster, _client, batcher) = start().await;
    cluster.throttle_request(OpCode::Multi);

    let path = |number| if number == 40 { "/missing" } else { "/a" };
    let writes: Vec<_> = (0..100).map(|number| begin(&batcher, Op::set_data(path(number), b"", None))).collect();
    let invalid = batcher.write(Op::delete("invalid", None)).await;
    let mut versions = Vec::new();
    for write in writes.into_iter().rev() {
        match write.await {
            Ok(OpResult::DataSet(stat)) => versions.push(stat.version),
            other => assert_eq!(other.unwrap_err().code(), Some(ErrorCode::NoNode)),
        }
    }

    assert!(matches!(invalid, Err(Error::Invalid(_))));
    assert_eq!(versions, (1..100).rev().collect::<Vec<_>>());
    assert_eq!(transactions(&cluster), 2 + 100);
}

#[tokio::test(start_paused = true)]
async fn writes_whose_reply_is_lost_are_not_sent_again_and_the_others_follow() {
    let (cluster, _client, batcher) = start().await;
    cluster.delay_replies(Duration::ZERO);
    cluster.cut_after(OpCode::Multi);

    let writes: Vec<_> = (0..1_002).map(|_| begin(&batcher, Op::set_data("/a", b"", None))).collect();
    let mut lost = Vec::new();
    for write in writes {
        lost.push(write.await == Err(Error::Lost));
    }

    assert_eq!(lost, [vec![true; 1_000], vec![false; 2]].concat());
    assert_eq!(cluster.get("/a").unwrap().1.version, 1_002);
}

#[tokio::test(start_paused = true)]
async fn writes_are_as_fast_as_single_ones_after_a_loss_or_failure_and_then_share_again() {
    let (cluster, _client, batcher) = start().await;
    // Returns the round trips and the requests of a hundred writes.
    let round = async |first: &str| {
        let (began, before) = (Instant::now(), transactions(&cluster));
        let paths = [first].into_iter().chain(["/a"; 99]);
        for write in paths.map(|path| begin(&batcher, Op::set_data(path, b"", None))).collect::<Vec<_>>() {
            _ = write.await;
        }
        (began.elapsed().div_duration_f64(ROUND_TRIP).round() as u32, transactions(&cluster) - before)
    };

    assert_eq!(round("/missing").await, (2, 101));
    for _ in 0..4 {
        assert_eq!(round("/a").await, (1, 100));
    }
    assert_eq!(round("/a").await, (1, 1));

    cluster.cut_after(OpCode::Multi);
    round("/a").await;
    pass(10).await;
    assert_eq!(round("/a").await, (1, 100));
    pass(60).await;
    assert_eq!(round("/a").await, (1, 1));
}

#[tokio::test(start_paused = true)]
async fn callers_that_drop_or_neglect_their_futures_hold_up_no_other() {
    let (cluster, _client, batcher) = start().await;
    let create = |name| Op::create(format!("/a/{name}"), b"");

    let (dropped_in_flight, _neglected) = (begin(&batcher, create("1")), begin(&batcher, create("2")));
    sleep(ROUND_TRIP / 2).await;
    let (withdrawn, last) = (begin(&batcher, create("3")), begin(&batcher, create("4")));
    drop((dropped_in_flight, withdrawn));

    timeout(ROUND_TRIP * 2, last).await.unwrap().unwrap();
    assert_eq!(cluster.children("/a").unwrap(), ["1", "2", "4"]);
}

#[tokio::test(start_paused = true)]
async fn a_throttled_write_is_not_retried_after_its_caller_has_given_up() {
    let (cluster, _client, batcher) = start().await;
    (0..20).for_each(|_| cluster.throttle_request(OpCode::Multi));

    timeout(ROUND_TRIP * 10, batcher.write(Op::create("/a/b", b""))).await.unwrap_err();
    let sent = transactions(&cluster);
    pass(60).await;

    assert_eq!(transactions(&cluster), sent);
}

#[test]
fn large_writes_wait_without_a_copy_and_go_in_small_transactions() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let (cluster, _client, batcher) = runtime.block_on(start());
    let data = vec![0; 200_000];
    let op = || Op::SetData(zk_tokio::request::SetData { path: "/a", data: (&data[..]).into(), version: None.into() });

    let mut writes = Vec::new();
    let used = allocation_counter::measure(|| writes.extend((0..50).map(|_| begin(&batcher, op()))));

    assert!(used.bytes_max < 2_300_000, "{used:?}");
    // One that was admitted, and one that was not.
    drop((writes.remove(20), writes.remove(0)));
    for (version, write) in (1..).zip(writes) {
        assert!(matches!(runtime.block_on(write), Ok(OpResult::DataSet(stat)) if stat.version == version));
    }
    assert!(cluster.peaks().transaction_bytes <= 512 << 10);
}

#[tokio::test(start_paused = true)]
async fn closing_finishes_the_writes_that_have_begun_and_refuses_new_ones() {
    let (cluster, client, batcher) = start().await;
    let begun = begin(&batcher, Op::create("/a/begun", b""));

    let closed = client.close();
    let late = batcher.write(Op::create("/a/late", b"")).await;
    closed.await;

    assert!(begun.await.is_ok());
    assert!(matches!(late, Err(error @ Error::Ended { .. }) if error.is_certainly_not_applied()));
    assert_eq!(cluster.children("/a").unwrap(), ["begun"]);
}

#[tokio::test(start_paused = true)]
async fn when_the_client_ends_each_caller_learns_whether_its_write_was_sent() {
    let (_cluster, client, batcher) = start().await;
    let sent = spawn(&batcher, Op::create("/a/sent", b""));
    sleep(ROUND_TRIP / 2).await;
    let waiting = begin(&batcher, Op::create("/a/waiting", b""));

    client.detach();

    assert!(!sent.await.unwrap().unwrap_err().is_certainly_not_applied());
    assert!(waiting.await.unwrap_err().is_certainly_not_applied());
}
