//! Concurrent additions of one client to an `AtomicNumber` share a write. These tests check what
//! each caller learns.
//!
//! An addition takes two round trips: a read, and then a conditional write. So a test sleeps for
//! 0.5 round trips to act while the read is in flight, and for 1.5 to act during the write.
//!
//! `applied(before, after)` is a successful result, with the values around that one addition.

use std::{assert_matches, future::poll_fn, pin::pin, task::Poll, time::Duration};

use tokio::{task::JoinHandle, time::sleep};
use zk_proto::{
    Client, Error, ErrorCode, ErrorKind,
    acl::Perms,
    client::Builder,
    code::OpCode,
    recipes::{AtomicNumber, Counted, Effect, NumberLayout, RetryPolicy},
    record::Acl,
};
use zk_testing::tokio::Cluster;

use crate::support::cluster::{ROUND_TRIP, cluster_with_latency, node_text};

type AddResult = Result<Counted, Error>;

fn decimal_number(client: &Client, path: &str) -> AtomicNumber {
    AtomicNumber::new(client, path).unwrap().layout(NumberLayout::Decimal)
}

async fn start_with_number(data: &str) -> (Cluster, Client, AtomicNumber) {
    let cluster = cluster_with_latency();
    let client = cluster.connect().await.unwrap();
    let number = create_number(&client, data).await;
    (cluster, client, number)
}

/// Creates `/n` at version 1, so that no pin precedes a write.
async fn create_number(client: &Client, data: &str) -> AtomicNumber {
    client.create("/n", b"").await.unwrap();
    client.set_data("/n", data).await.unwrap();
    decimal_number(client, "/n")
}

fn spawn_add(number: &AtomicNumber, delta: i64) -> JoinHandle<AddResult> {
    let number = number.clone();
    tokio::spawn(async move { number.add(delta).await })
}

async fn add_concurrently(number: &AtomicNumber, [a, b, c]: [i64; 3]) -> [AddResult; 3] {
    tokio::join!(number.add(a), number.add(b), number.add(c)).into()
}

fn applied(before: i64, after: i64) -> AddResult {
    Ok(Counted { before, after })
}

/// Returns how often the node's data was set since `create_number`.
fn write_count(cluster: &Cluster, path: &str) -> i32 {
    cluster.get(path).unwrap().1.version - 1
}

#[tokio::test(start_paused = true)]
async fn an_addition_joins_a_read_in_flight_and_waits_for_a_write_in_flight() {
    let (cluster, _, number) = start_with_number("0").await;

    let first = spawn_add(&number, 1);
    sleep(ROUND_TRIP / 2).await;
    // The read of `first` is in flight, so `second` can still share its write.
    let second = spawn_add(&number, -2);
    sleep(ROUND_TRIP).await;

    // The shared write is in flight now, so this addition needs a second write.
    assert_eq!(number.add(4).await, applied(-1, 3));
    assert_eq!([first.await.unwrap(), second.await.unwrap()], [applied(0, 1), applied(1, -1)]);
    assert_eq!(write_count(&cluster, "/n"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_addition_affects_no_other() {
    // An addition that is dropped during the read is not applied. One dropped during the write is.
    for (wait, before) in [(ROUND_TRIP / 2, 0), (ROUND_TRIP * 3 / 2, 1)] {
        let (_cluster, _, number) = start_with_number("0").await;
        let dropped = spawn_add(&number, 1);
        let kept = spawn_add(&number, 2);
        sleep(wait).await;

        dropped.abort();

        assert_eq!(kept.await.unwrap(), applied(before, before + 2));
        assert_eq!(number.get().await, Ok(before + 2));
    }
}

/// A shared write must not depend on the caller that started it being polled again.
#[tokio::test(start_paused = true)]
async fn an_addition_that_is_not_polled_delays_no_other() {
    let (_cluster, _, number) = start_with_number("0").await;
    let mut unpolled = pin!(number.add(1));
    // One poll queues the addition of 1. The addition of 2 then shares its write, and sees the 1.
    assert!(poll_fn(|cx| Poll::Ready(unpolled.as_mut().poll(cx))).await.is_pending());

    assert_eq!([number.add(2).await, number.add(4).await], [applied(1, 3), applied(3, 7)]);
    assert_eq!(unpolled.await, applied(0, 1));
}

#[tokio::test(start_paused = true)]
async fn dropped_additions_are_not_written_later_and_keep_no_session_open() {
    let (cluster, client, number) = start_with_number("0").await;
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
    let (_cluster, client, number) = start_with_number("1").await;
    assert_eq!(
        add_concurrently(&number, [1, i64::MAX, 1]).await,
        [applied(1, 2), Err(ErrorKind::Overflow.into()), applied(2, 3)]
    );

    // The two large deltas would cancel out, but each alone overflows an `i32`.
    let small = AtomicNumber::new(&client, "/small").unwrap().layout(NumberLayout::CuratorInt);
    let [a, b, c] = add_concurrently(&small, [1, 1 << 40, -(1 << 40)]).await;
    assert_eq!([a, b, c], [applied(0, 1), Err(ErrorKind::Overflow.into()), Err(ErrorKind::Overflow.into())]);
}

#[tokio::test(start_paused = true)]
async fn all_callers_learn_of_a_corrupt_node_and_of_a_refusal() {
    let (cluster, client, number) = start_with_number("many").await;
    for added in add_concurrently(&number, [1, 2, 3]).await {
        assert_matches!(added.unwrap_err().kind(), ErrorKind::NotAValue(why) if why.contains("many"));
    }

    client.set_data("/n", b"0").await.unwrap();
    client.set_acl("/n", &[Acl::new(Perms::READ, "world", "anyone")]).await.unwrap();
    for added in add_concurrently(&number, [1, 2, 3]).await {
        assert_eq!(added.unwrap_err().code(), Some(ErrorCode::NoAuth));
    }
    assert_eq!(node_text(&cluster, "/n").unwrap(), "0");
}

/// The server applies the write of 1 + 2 + 4. `AtMostOnce` does not retry, `ExactlyOnce` finds out
/// that the write was applied, and `AtLeastOnce` applies it again.
#[tokio::test(start_paused = true)]
async fn after_a_lost_reply_the_effect_setting_decides_the_outcome_for_all_callers() {
    struct Case {
        effect: Effect,
        expected: [AddResult; 3],
        total: i64,
    }
    for Case { effect, expected, total } in [
        Case { effect: Effect::AtMostOnce, expected: [(); 3].map(|()| Err(ErrorKind::Lost.into())), total: 7 },
        Case { effect: Effect::ExactlyOnce, expected: [applied(0, 1), applied(1, 3), applied(3, 7)], total: 7 },
        Case { effect: Effect::AtLeastOnce, expected: [applied(7, 8), applied(8, 10), applied(10, 14)], total: 14 },
    ] {
        let (cluster, client, number) = start_with_number("0").await;
        // `ExactlyOnce` records its writes below this node.
        client.create("/n-ops", b"").await.unwrap();
        // The conditional write is sent as a multi.
        cluster.cut_after(OpCode::Multi);

        assert_eq!(add_concurrently(&number.clone().effect(effect), [1, 2, 4]).await, expected, "{effect:?}");
        assert_eq!(number.get().await, Ok(total), "{effect:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_addition_that_comes_after_a_failed_attempt_has_attempts_of_its_own() {
    let (cluster, _, number) = start_with_number("0").await;
    let number = number.retry(RetryPolicy::never());
    let rival = cluster.connect().await.unwrap();
    let first = spawn_add(&number, 1);
    sleep(ROUND_TRIP / 2).await;
    // This changes the version that `first` has read, so its only attempt fails.
    rival.set_data("/n", b"50").await.unwrap();

    // This addition had no part in that attempt, so it must not give up together with `first`.
    assert_eq!(number.add(2).await, applied(50, 52));
    assert_eq!(first.await.unwrap(), Err(ErrorKind::GaveUp.into()));
}

#[tokio::test(start_paused = true)]
async fn additions_with_different_chroots_or_layouts_share_no_write() {
    let (cluster, client, number) = start_with_number("0").await;
    client.create("/app", b"").await.unwrap();
    let chrooted = decimal_number(&client.chroot("/app").unwrap(), "/n");
    let binary = AtomicNumber::new(&client, "/n").unwrap();

    let (at_root, in_chroot, misread) = tokio::join!(number.add(1), chrooted.add(2), binary.add(4));

    assert_eq!([at_root, in_chroot], [applied(0, 1), applied(0, 2)]);
    // The default layout is binary, and cannot decode the decimal text.
    assert_matches!(misread.unwrap_err().kind(), ErrorKind::NotAValue(_));
    assert_eq!([node_text(&cluster, "/n").unwrap(), node_text(&cluster, "/app/n").unwrap()], ["1", "2"]);
}

/// The server answers nothing for 2.5 s. That is past the deadline of `first` (at 2 s), but not
/// that of `second` (at 3 s). With one deadline for both, they would fail or succeed together.
#[tokio::test(start_paused = true)]
async fn each_addition_has_its_whole_deadline_and_no_more() {
    let (cluster, _, number) = start_with_number("0").await;
    let number = number.retry(RetryPolicy::default().deadline(Duration::from_secs(2)));
    cluster.pause();
    let first = spawn_add(&number, 1);
    sleep(Duration::from_secs(1)).await;
    let second = spawn_add(&number, 2);

    sleep(Duration::from_millis(1_500)).await;
    cluster.resume();

    assert_eq!(first.await.unwrap(), Err(ErrorKind::GaveUp.into()));
    assert_eq!(second.await.unwrap(), applied(0, 2));
}

#[tokio::test(start_paused = true)]
async fn a_timed_out_addition_does_not_affect_others_in_the_same_write() {
    let cluster = cluster_with_latency();
    let builder = Builder::new("cluster").unwrap().request_timeout(Duration::from_secs(2));
    let client = cluster.connect_with(builder).await.unwrap();
    let number = create_number(&client, "0").await;
    // A request timeout does not keep additions from sharing a write.
    assert_eq!(add_concurrently(&number, [1, 1, 1]).await.map(|added| added.is_ok()), [true; 3]);
    assert_eq!(write_count(&cluster, "/n"), 1);

    // Pause the server until 1.5 round trips before `first` times out. That leaves `first` enough
    // time for the read, but not for the write.
    cluster.pause();
    let first = spawn_add(&number, 1);
    sleep(Duration::from_secs(2) - ROUND_TRIP * 3 / 2).await;
    let second = spawn_add(&number, 10);
    cluster.resume();

    // `first` times out with the write in flight. The write still applies both additions: `first`
    // takes the number from 3 to 4, and `second` from 4 to 14.
    assert_eq!([first.await.unwrap(), second.await.unwrap()], [Err(ErrorKind::Lost.into()), applied(4, 14)]);
}

#[tokio::test(start_paused = true)]
async fn closing_the_client_completes_the_write_in_flight_and_refuses_the_next() {
    let (cluster, client, number) = start_with_number("0").await;
    let written = spawn_add(&number, 1);
    sleep(ROUND_TRIP * 5 / 4).await;
    // The first write is already in flight, and is still unanswered when `close` is called.
    let waiting = spawn_add(&number, 2);
    sleep(ROUND_TRIP / 4).await;

    client.close().await.unwrap();

    assert_eq!(written.await.unwrap(), applied(0, 1));
    for refused in [waiting.await.unwrap(), number.add(4).await] {
        assert_matches!(refused.unwrap_err().kind(), ErrorKind::Ended { .. });
    }
    assert_eq!(node_text(&cluster, "/n").unwrap(), "1");
}
