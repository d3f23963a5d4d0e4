//! Calls of one client that share a write, and what each caller learns: additions to an
//! `AtomicNumber`, and the writes of a `WriteBatcher`.
//!
//! An addition takes two round trips: a read, and then a conditional write. So half a `ROUND_TRIP`
//! after its start the read is in flight, and after one and a half the write. A `WriteBatcher`
//! sends queued writes as one transaction (`multi`).
//!
//! A `Cluster` is an in-memory server, which here delays each reply by `ROUND_TRIP`. `cut_after`
//! makes it apply the next request of a kind and disconnect without a reply. `throttle_request`
//! makes it refuse that request with `ThrottledOp`.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
    time::Duration,
};

use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use zk_testing::tokio::Cluster;
use zk_tokio::{
    Client, Error, ErrorCode,
    acl::Perms,
    code::OpCode,
    recipes::{AtomicNumber, Counted, Effect, NumberError, NumberLayout, Outcome, Reason, RetryPolicy, WriteBatcher},
    record::Acl,
    request::{Op, OpResult},
};

use crate::explore::{ROUND_TRIP, child_count, distant_cluster, node_text, sleep_secs};

type Added = Result<Outcome<Counted>, NumberError>;

fn decimal(client: &Client, path: &str) -> AtomicNumber {
    AtomicNumber::new(client, path).unwrap().layout(NumberLayout::Decimal)
}

/// Returns a cluster, a client, and the number `/n`, whose node has this data.
async fn number_with(data: &str) -> (Cluster, Client, AtomicNumber) {
    let cluster = distant_cluster();
    let client = cluster.connect().await.unwrap();
    client.create("/n", data.as_bytes()).await.unwrap();
    let number = decimal(&client, "/n");
    (cluster, client, number)
}

fn spawn_add(number: &AtomicNumber, delta: i64) -> JoinHandle<Added> {
    let number = number.clone();
    tokio::spawn(async move { number.add(delta).await })
}

async fn add_three(number: &AtomicNumber, [a, b, c]: [i64; 3]) -> [Added; 3] {
    tokio::join!(number.add(a), number.add(b), number.add(c)).into()
}

fn applied(before: i64, after: i64) -> Added {
    Ok(Outcome::Applied(Counted { before, after }))
}

/// Returns how often the node's data was set, which is its version.
fn write_count(cluster: &Cluster, path: &str) -> i32 {
    cluster.get(path).unwrap().1.version
}

#[tokio::test(start_paused = true)]
async fn an_addition_joins_a_read_in_flight_and_waits_for_a_write_in_flight() {
    let (cluster, _, number) = number_with("0").await;

    let first = spawn_add(&number, 1);
    sleep(ROUND_TRIP / 2).await;
    let second = spawn_add(&number, -2);
    sleep(ROUND_TRIP).await;

    assert_eq!(number.add(4).await, applied(-1, 3));
    assert_eq!([first.await.unwrap(), second.await.unwrap()], [applied(0, 1), applied(1, -1)]);
    assert_eq!(write_count(&cluster, "/n"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_addition_affects_no_other() {
    // An addition that is dropped during the read is not applied. One dropped during the write is.
    for (wait, before) in [(ROUND_TRIP / 2, 0), (ROUND_TRIP * 3 / 2, 1)] {
        let (_cluster, _, number) = number_with("0").await;
        let dropped = spawn_add(&number, 1);
        let kept = spawn_add(&number, 2);
        sleep(wait).await;

        dropped.abort();

        assert_eq!(kept.await.unwrap(), applied(before, before + 2));
        assert_eq!(number.get().await, Ok(before + 2));
    }
}

#[tokio::test(start_paused = true)]
async fn an_addition_that_is_not_polled_delays_no_other() {
    let (_cluster, _, number) = number_with("0").await;
    let mut forgotten = pin!(number.add(1));
    assert!(poll_fn(|cx| Poll::Ready(forgotten.as_mut().poll(cx))).await.is_pending());

    assert_eq!([number.add(2).await, number.add(4).await], [applied(1, 3), applied(3, 7)]);
    assert_eq!(forgotten.await, applied(0, 1));
}

#[tokio::test(start_paused = true)]
async fn dropped_additions_are_not_written_later_and_keep_no_session_open() {
    let (cluster, client, number) = number_with("0").await;
    let adding = [spawn_add(&number, 1), spawn_add(&number, 2)];
    sleep(ROUND_TRIP / 2).await;

    adding.iter().for_each(JoinHandle::abort);
    drop((client, number));

    sleep(ROUND_TRIP * 5).await;
    assert_eq!(write_count(&cluster, "/n"), 0);
    assert_eq!(cluster.sessions().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn only_the_addition_that_is_out_of_range_fails() {
    let (_cluster, client, number) = number_with("1").await;
    assert_eq!(add_three(&number, [1, i64::MAX, 1]).await, [applied(1, 2), Err(NumberError::Overflow), applied(2, 3)]);

    // The whole sum is in range, but not the value after the second addition.
    let small = AtomicNumber::new(&client, "/small").unwrap().layout(NumberLayout::CuratorInt);
    let [a, b, c] = add_three(&small, [1, 1 << 40, -(1 << 40)]).await;
    assert_eq!([a, b, c], [applied(0, 1), Err(NumberError::Overflow), Err(NumberError::Overflow)]);
}

#[tokio::test(start_paused = true)]
async fn all_callers_learn_of_a_corrupt_node_and_of_a_refusal() {
    let (cluster, client, number) = number_with("many").await;
    assert_eq!(add_three(&number, [1, 2, 3]).await, [(); 3].map(|()| Err(NumberError::Corrupt("many".into()))));

    client.set_data("/n", b"0").await.unwrap();
    client.set_acl("/n", &[Acl::new(Perms::READ, "world", "anyone")]).await.unwrap();
    for added in add_three(&number, [1, 2, 3]).await {
        assert!(matches!(added, Err(NumberError::Client(error)) if error.code() == Some(ErrorCode::NoAuth)));
    }
    assert_eq!(node_text(&cluster, "/n").unwrap(), "0");
}

#[tokio::test(start_paused = true)]
async fn after_a_lost_reply_all_callers_have_the_outcome_of_their_effect() {
    struct Case {
        effect: Effect,
        expected: [Added; 3],
        total: i64,
    }
    for Case { effect, expected, total } in [
        Case { effect: Effect::AtMostOnce, expected: [const { Ok(Outcome::Unknown) }; 3], total: 7 },
        Case { effect: Effect::ExactlyOnce, expected: [applied(0, 1), applied(1, 3), applied(3, 7)], total: 7 },
        Case { effect: Effect::AtLeastOnce, expected: [applied(7, 8), applied(8, 10), applied(10, 14)], total: 14 },
    ] {
        let (cluster, client, number) = number_with("0").await;
        // `ExactlyOnce` records its writes below this node.
        client.create("/n-ops", b"").await.unwrap();
        cluster.cut_after(OpCode::Multi);

        assert_eq!(add_three(&number.clone().effect(effect), [1, 2, 4]).await, expected, "{effect:?}");
        assert_eq!(number.get().await, Ok(total), "{effect:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_addition_that_comes_after_a_failed_attempt_has_attempts_of_its_own() {
    let (cluster, _, number) = number_with("0").await;
    let number = number.retry(RetryPolicy::never());
    let rival = cluster.connect().await.unwrap();
    let first = spawn_add(&number, 1);
    sleep(ROUND_TRIP / 2).await;
    // This changes the version that `first` has read, so its only attempt fails.
    rival.set_data("/n", b"50").await.unwrap();

    assert_eq!(number.add(2).await, applied(50, 52));
    assert_eq!(first.await.unwrap(), Ok(Outcome::NotApplied(Reason::GaveUp)));
}

#[tokio::test(start_paused = true)]
async fn additions_keep_their_own_node_and_settings() {
    let (cluster, client, number) = number_with("0").await;
    client.create("/app", b"").await.unwrap();
    let below = decimal(&client.chroot("/app").unwrap(), "/n");
    let binary = AtomicNumber::new(&client, "/n").unwrap();

    let (ours, theirs, misread) = tokio::join!(number.add(1), below.add(2), binary.add(4));

    assert_eq!([ours, theirs], [applied(0, 1), applied(0, 2)]);
    assert!(matches!(misread, Err(NumberError::Corrupt(_))), "{misread:?}");
    assert_eq!([node_text(&cluster, "/n").unwrap(), node_text(&cluster, "/app/n").unwrap()], ["1", "2"]);
}

#[tokio::test(start_paused = true)]
async fn each_addition_has_its_whole_deadline_and_no_more() {
    let (cluster, _, number) = number_with("0").await;
    let number = number.retry(RetryPolicy::default().deadline(Duration::from_secs(2)));
    cluster.pause();
    let first = spawn_add(&number, 1);
    sleep(Duration::from_secs(1)).await;
    let second = spawn_add(&number, 2);

    sleep(Duration::from_millis(1_500)).await;
    cluster.resume();

    assert_eq!(first.await.unwrap(), Ok(Outcome::NotApplied(Reason::GaveUp)));
    assert_eq!(second.await.unwrap(), applied(0, 2));
}

#[tokio::test(start_paused = true)]
async fn a_timed_out_addition_does_not_affect_others_in_the_same_write() {
    let cluster = distant_cluster();
    let builder = zk_tokio::builder("cluster").unwrap().request_timeout(Duration::from_secs(2));
    let client = cluster.connect_with(builder).await.unwrap();
    client.create("/n", b"0").await.unwrap();
    let number = decimal(&client, "/n");
    assert_eq!(add_three(&number, [1, 1, 1]).await.map(|added| added.unwrap().applied().is_some()), [true; 3]);
    assert_eq!(write_count(&cluster, "/n"), 1);

    // The read is answered when the first addition has less than a round trip left.
    cluster.pause();
    let first = spawn_add(&number, 1);
    sleep(Duration::from_secs(2) - ROUND_TRIP * 3 / 2).await;
    let second = spawn_add(&number, 10);
    cluster.resume();

    assert_eq!([first.await.unwrap(), second.await.unwrap()], [Ok(Outcome::Unknown), applied(4, 14)]);
}

#[tokio::test(start_paused = true)]
async fn closing_the_client_completes_the_write_in_flight_and_refuses_the_next() {
    let (cluster, client, number) = number_with("0").await;
    let written = spawn_add(&number, 1);
    sleep(ROUND_TRIP * 5 / 4).await;
    let waiting = spawn_add(&number, 2);
    sleep(ROUND_TRIP / 4).await;

    client.close().await;

    assert_eq!(written.await.unwrap(), applied(0, 1));
    for refused in [waiting.await.unwrap(), number.add(4).await] {
        assert!(matches!(refused, Err(NumberError::Client(Error::Ended { .. }))), "{refused:?}");
    }
    assert_eq!(node_text(&cluster, "/n").unwrap(), "1");
}

type Written = Result<OpResult, Error>;

async fn with_batcher() -> (Cluster, Client, WriteBatcher) {
    let cluster = distant_cluster();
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
fn enqueue<'a>(batcher: &'a WriteBatcher, op: Op<'a>) -> Pin<Box<impl Future<Output = Written> + 'a>> {
    let mut write = Box::pin(batcher.write(op));
    assert!(write.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    write
}

#[tokio::test(start_paused = true)]
async fn a_lone_write_takes_one_round_trip() {
    let (cluster, _client, batcher) = with_batcher().await;
    let began = Instant::now();

    for _ in 0..10 {
        batcher.write(Op::set_data("/a", b"", None)).await.unwrap();
    }

    assert_eq!(began.elapsed(), ROUND_TRIP * 10);
    assert_eq!(transaction_count(&cluster), 10);
}

#[tokio::test(start_paused = true)]
async fn tasks_that_keep_writing_share_one_transaction_a_round_trip() {
    let (cluster, _client, batcher) = with_batcher().await;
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

    assert_eq!(child_count(&cluster, "/a"), 5_000);
    assert!(transaction_count(&cluster) <= 11, "{}", transaction_count(&cluster));
    assert!(began.elapsed() <= ROUND_TRIP * 11, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_failure_reaches_only_its_caller_and_the_order_stays() {
    let (cluster, _client, batcher) = with_batcher().await;
    cluster.throttle_request(OpCode::Multi);

    let path = |number| if number == 40 { "/missing" } else { "/a" };
    let writes: Vec<_> = (0..100).map(|number| enqueue(&batcher, Op::set_data(path(number), b"", None))).collect();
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
    // The throttled transaction, its resend that fails at `/missing`, and then each write singly.
    assert_eq!(transaction_count(&cluster), 2 + 100);
}

#[tokio::test(start_paused = true)]
async fn writes_whose_reply_is_lost_are_not_sent_again_and_the_others_follow() {
    let (cluster, _client, batcher) = with_batcher().await;
    cluster.delay_replies(Duration::ZERO);
    cluster.cut_after(OpCode::Multi);

    // A transaction has at most 1,000 operations, so the last two writes are not in the lost one.
    let writes: Vec<_> = (0..1_002).map(|_| enqueue(&batcher, Op::set_data("/a", b"", None))).collect();
    let mut lost = Vec::new();
    for write in writes {
        lost.push(write.await == Err(Error::Lost));
    }

    assert_eq!(lost, [vec![true; 1_000], vec![false; 2]].concat());
    assert_eq!(cluster.get("/a").unwrap().1.version, 1_002);
}

#[tokio::test(start_paused = true)]
async fn batching_pauses_after_a_failure_or_disconnect_and_then_resumes() {
    let (cluster, _client, batcher) = with_batcher().await;
    #[derive(Debug, PartialEq)]
    struct Cost {
        round_trips: u32,
        requests: u64,
    }
    // Makes a hundred writes, the first of them to this path.
    let round = async |first: &str| {
        let began = Instant::now();
        let before = transaction_count(&cluster);
        let paths = [first].into_iter().chain(["/a"; 99]);
        for write in paths.map(|path| enqueue(&batcher, Op::set_data(path, b"", None))).collect::<Vec<_>>() {
            _ = write.await;
        }
        let round_trips = began.elapsed().div_duration_f64(ROUND_TRIP).round() as u32;
        Cost { round_trips, requests: transaction_count(&cluster) - before }
    };

    assert_eq!(
        round("/missing").await,
        Cost { round_trips: 2, requests: 101 },
        "the transaction fails, and the single writes follow"
    );
    // Batching resumes after four rounds without a failure.
    for _ in 0..4 {
        assert_eq!(round("/a").await, Cost { round_trips: 1, requests: 100 });
    }
    assert_eq!(round("/a").await, Cost { round_trips: 1, requests: 1 });

    cluster.cut_after(OpCode::Multi);
    round("/a").await;
    // After a disconnect, the batcher sends single writes for a minute. All 100 may be in flight at
    // once, so they still take one round trip.
    sleep_secs(10).await;
    assert_eq!(round("/a").await, Cost { round_trips: 1, requests: 100 }, "the minimum window admits all of them");
    sleep_secs(60).await;
    assert_eq!(round("/a").await, Cost { round_trips: 1, requests: 1 });
}

#[tokio::test(start_paused = true)]
async fn callers_that_drop_or_neglect_their_futures_hold_up_no_other() {
    let (cluster, _client, batcher) = with_batcher().await;
    let create = |name| Op::create(format!("/a/{name}"), b"");

    let dropped_in_flight = enqueue(&batcher, create("1"));
    let _neglected = enqueue(&batcher, create("2"));
    sleep(ROUND_TRIP / 2).await;
    let withdrawn = enqueue(&batcher, create("3"));
    let last = enqueue(&batcher, create("4"));
    drop((dropped_in_flight, withdrawn));

    timeout(ROUND_TRIP * 2, last).await.unwrap().unwrap();
    assert_eq!(cluster.children("/a").unwrap(), ["1", "2", "4"]);
}

#[tokio::test(start_paused = true)]
async fn a_throttled_write_is_not_retried_after_its_caller_has_given_up() {
    let (cluster, _client, batcher) = with_batcher().await;
    (0..20).for_each(|_| cluster.throttle_request(OpCode::Multi));

    timeout(ROUND_TRIP * 10, batcher.write(Op::create("/a/b", b""))).await.unwrap_err();
    let sent = transaction_count(&cluster);
    sleep_secs(60).await;

    assert_eq!(transaction_count(&cluster), sent);
}

#[test]
fn large_writes_wait_without_a_copy_and_go_in_small_transactions() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let (cluster, _client, batcher) = runtime.block_on(with_batcher());
    let data = vec![0; 200_000];
    let op = || Op::SetData(zk_tokio::request::SetData { path: "/a", data: (&data[..]).into(), version: None.into() });

    let mut writes = Vec::new();
    let used = allocation_counter::measure(|| writes.extend((0..50).map(|_| enqueue(&batcher, op()))));

    // Of the 10 MB, the batcher copies only 2 MiB into its queue. The other writes wait for room.
    assert!(used.bytes_max < 2_300_000, "{used:?}");
    // Cancel a write that still waits for room (20), and one that is already queued (0).
    drop((writes.remove(20), writes.remove(0)));
    for (version, write) in (1..).zip(writes) {
        assert!(matches!(runtime.block_on(write), Ok(OpResult::DataSet(stat)) if stat.version == version));
    }
    assert!(cluster.peaks().transaction_bytes <= 512 << 10);
}

#[tokio::test(start_paused = true)]
async fn closing_finishes_the_writes_that_have_begun_and_refuses_new_ones() {
    let (cluster, client, batcher) = with_batcher().await;
    let begun = enqueue(&batcher, Op::create("/a/begun", b""));

    let closed = client.close();
    let late = batcher.write(Op::create("/a/late", b"")).await;
    closed.await;

    assert!(begun.await.is_ok());
    assert!(matches!(late, Err(error @ Error::Ended { .. }) if error.is_certainly_not_applied()));
    assert_eq!(cluster.children("/a").unwrap(), ["begun"]);
}

#[tokio::test(start_paused = true)]
async fn when_the_client_ends_each_caller_learns_whether_its_write_was_sent() {
    let (_cluster, client, batcher) = with_batcher().await;
    let sent = enqueue(&batcher, Op::create("/a/sent", b""));
    sleep(ROUND_TRIP / 2).await;
    let waiting = enqueue(&batcher, Op::create("/a/waiting", b""));

    client.detach();

    assert!(!sent.await.unwrap_err().is_certainly_not_applied());
    assert!(waiting.await.unwrap_err().is_certainly_not_applied());
}
