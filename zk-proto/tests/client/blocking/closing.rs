//! `close` while a closure runs.

use std::assert_matches;

use tokio::time::Instant;
use zk_testing::tokio::Cluster;

use super::{cancel, connect_with_close_timeout, gated_work, interrupt, leader, lock, without_replies};
use crate::{
    prelude::*,
    support::{
        cluster::{MINUTE, node_text, sleep_secs},
        holders::HolderKind,
    },
};

const HOUR: Duration = Duration::from_hours(1);

#[track_caller]
fn assert_incomplete(closed: Result<(), Error>) {
    let error = closed.expect_err("a closure is still running");
    assert_matches!(error.kind(), ErrorKind::CloseIncomplete { is_confirmed: false, .. }, "{error}");
}

/// Waits for the stop, and five seconds later makes a fenced write.
fn store_progress(client: &Client, hold: &Hold) {
    hold.sleep(HOUR);
    hold.wait(client.sleep(5 * SECOND)).unwrap();
    let write = async |nodes: &mut Transaction| {
        nodes.fence(hold)?;
        nodes.write("/progress", "stored")
    };
    hold.wait(transact(client, RetryPolicy::default(), write)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn close_waits_for_the_closure_of_each_holder() {
    for kind in HolderKind::all() {
        let cluster = Cluster::new();
        let client = cluster.connect().await.unwrap();
        let holder = kind.acquire(&client).await;
        let node = holder.node();
        let (gate, work) = gated_work();

        let result = interrupt(holder.run_blocking(work), async { drop(client.close()) }).await;
        drop(holder);

        assert_eq!(result, Err(Loss::SessionOver));
        gate.assert_delays(&cluster, &node, tokio::spawn(client.close())).await.unwrap();
        assert_eq!(cluster.sessions(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn close_waits_for_the_closure_of_a_leader() {
    let cluster = Cluster::new();
    let client = connect_with_close_timeout(&cluster, HOUR).await;
    let (candidate, term) = leader(&client).await;
    let (gate, work) = gated_work();

    let outcome = interrupt(candidate.lead_blocking(|_, hold| work(hold)), async { drop(client.close()) }).await;

    assert_eq!(outcome, Ok(LeadOutcome::Lost(LeadershipLoss::SessionOver)));
    gate.assert_delays(&cluster, term.path(), tokio::spawn(client.close())).await.unwrap();
    assert_eq!(cluster.sessions(), []);
}

#[tokio::test(start_paused = true)]
async fn close_waits_for_the_last_of_several_closures() {
    let cluster = Cluster::new();
    let client = connect_with_close_timeout(&cluster, HOUR).await;
    let guard = lock(&client).await;
    let ((first, first_work), (last, last_work)) = (gated_work(), gated_work());
    cancel(zip(guard.run_blocking(first_work), guard.run_blocking(last_work))).await;
    let node = guard.path().to_owned();
    drop(guard);

    let closing = tokio::spawn(client.close());
    first.open().await;

    last.assert_delays(&cluster, &node, closing).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_holder_stores_its_progress_during_close() {
    for kind in HolderKind::all() {
        let cluster = Cluster::new();
        let client = connect_with_close_timeout(&cluster, MINUTE).await;
        let (holder, own) = (kind.acquire(&client).await, client.clone());
        let running = holder.run_blocking(move |hold| store_progress(&own, hold));
        interrupt(running, async { drop(client.close()) }).await.unwrap_err();
        drop(holder);

        client.close().await.unwrap();

        assert_eq!(node_text(&cluster, "/progress").as_deref(), Some("stored"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_leader_stores_its_progress_during_close() {
    for keeps_candidate in [true, false] {
        let cluster = Cluster::new();
        let client = connect_with_close_timeout(&cluster, MINUTE).await;
        let ((candidate, _), own) = (leader(&client).await, client.clone());
        cancel(candidate.lead_blocking(move |_, hold| store_progress(&own, hold))).await;
        let _candidate = keeps_candidate.then_some(candidate);

        client.close().await.unwrap();

        assert_eq!(node_text(&cluster, "/progress").as_deref(), Some("stored"), "{keeps_candidate}");
    }
}

#[tokio::test(start_paused = true)]
async fn at_its_limit_close_fails_and_keeps_the_session_for_the_closures() {
    let cluster = Cluster::new();
    let client = connect_with_close_timeout(&cluster, MINUTE).await;
    let (guard, (candidate, term)) = (lock(&client).await, leader(&client).await);
    let ((gate, work), (leader_gate, leader_work)) = (gated_work(), gated_work());
    cancel(zip(guard.run_blocking(work), candidate.lead_blocking(|_, hold| leader_work(hold)))).await;
    let nodes = [guard.path().to_owned(), term.path().to_owned()];
    drop((guard, candidate));
    let start = Instant::now();

    assert_incomplete(client.close().await);

    assert_eq!(start.elapsed().as_secs(), 60);
    sleep_secs(60).await;
    assert!(nodes.iter().all(|node| cluster.get(node).is_some()));
    zip(gate.open(), leader_gate.open()).await;
    assert_eq!(cluster.sessions(), []);
}

#[tokio::test(start_paused = true)]
async fn inside_a_closure_close_fails_at_once() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let (guard, own, (sender, closed)) = (lock(&client).await, client.clone(), tokio::sync::oneshot::channel());

    _ = guard.run_blocking(move |hold| sender.send(hold.wait(own.close()))).await;

    assert_incomplete(closed.await.unwrap());
    sleep_secs(1).await;
    assert_eq!(cluster.sessions(), []);
}

#[tokio::test(start_paused = true)]
async fn close_stops_waiting_when_the_node_is_deleted() {
    let cluster = Cluster::new();
    let client = connect_with_close_timeout(&cluster, HOUR).await;
    let (guard, (_gate, work)) = (lock(&client).await, gated_work());
    cancel(guard.run_blocking(work)).await;

    assert_incomplete(interrupt(client.close(), client.delete(guard.path()).into_future()).await);

    assert_eq!(cluster.sessions().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn close_stops_waiting_at_a_presumed_loss() {
    let cluster = Cluster::new();
    let client = connect_with_close_timeout(&cluster, HOUR).await;
    let ((candidate, _), (_gate, work)) = (leader(&client).await, gated_work());
    cancel(candidate.lead_blocking(|_, hold| work(hold))).await;
    let start = Instant::now();

    assert_incomplete(without_replies(&cluster, client.close()).await);

    assert!(start.elapsed() <= 10 * SECOND, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn close_fails_beside_a_closure_even_if_the_session_has_expired() {
    for on_expiry in [OnExpiry::Renew, OnExpiry::End] {
        let cluster = Cluster::new();
        let builder = Builder::new("cluster").unwrap().close_timeout(HOUR).on_expiry(on_expiry);
        let client = cluster.connect_with(builder).await.unwrap();
        let (guard, (_gate, work)) = (lock(&client).await, gated_work());
        cancel(guard.run_blocking(work)).await;

        assert_incomplete(interrupt(client.close(), async { cluster.expire_sessions() }).await);
    }
}

#[tokio::test(start_paused = true)]
async fn no_closure_starts_while_close_waits_for_another() {
    let cluster = Cluster::new();
    let client = connect_with_close_timeout(&cluster, HOUR).await;
    let (guard, (candidate, _), (_gate, work)) = (lock(&client).await, leader(&client).await, gated_work());
    cancel(guard.run_blocking(work)).await;

    drop(client.close());

    assert_eq!(guard.run_blocking(|_| unreachable!()).await, Err::<(), _>(Loss::SessionOver));
    let error = candidate.lead_blocking::<()>(|_, _| unreachable!()).await.unwrap_err();
    assert_matches!(error.kind(), ErrorKind::Ended { end: End::Closed, .. }, "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_closure_keeps_the_session_after_the_last_handle_is_dropped() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let (guard, (gate, work)) = (lock(&client).await, gated_work());
    cancel(guard.run_blocking(work)).await;
    let node = guard.path().to_owned();

    drop((guard, client));

    gate.assert_keeps(&cluster, &node).await;
    assert_eq!(cluster.sessions(), []);
}
