//! Conformance scenarios for `run_blocking` and `lead_blocking`, whose threads run freely here.

use std::{sync::mpsc, time::Duration};

use zk_proto::recipes::{AtomicNumber, LeadOutcome, LeaderLatch, LeadershipLoss, Lock, Loss, RetryPolicy, transact};

use crate::conformance::{TestContext, poll_once, wait_for_children, wait_for_count, with_timeout};

/// Longer than any scenario may take.
const HOUR: Duration = Duration::from_hours(1);

pub async fn a_dropped_future_keeps_the_lock_until_the_closure_returns(context: TestContext) {
    let (client, rival) = (context.client().await, context.client().await);
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let (finish, finished) = mpsc::channel::<()>();
    let own = client.clone();
    let running = guard.run_blocking(move |hold| {
        hold.sleep(HOUR);
        hold.wait(own.create("/events/stopped", "").parents()).unwrap();
        _ = finished.recv();
    });

    assert!(poll_once(running).is_pending());
    drop(guard);

    wait_for_count(1, async || rival.exists("/events/stopped").await.map(Vec::from_iter)).await;
    let lock = Lock::new(&rival, "/lock").unwrap();
    assert!(lock.acquire_within(Duration::from_millis(200)).or_none().await.unwrap().is_none());
    drop(finish);
    drop(with_timeout(lock.acquire()).await.unwrap());
}

pub async fn a_closure_waits_for_calls_and_a_loss_ends_its_sleep(context: TestContext) {
    let client = context.client().await;
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    let own = client.clone();
    let sleep_and_read = guard.run_blocking(move |hold| {
        hold.sleep(Duration::from_millis(10));
        (hold.should_stop(), hold.wait(own.get_children("/lock")).unwrap().0.len())
    });
    assert_eq!(with_timeout(sleep_and_read).await, Ok((false, 1)));
    client.create("/events", "").await.unwrap();

    let (own, node) = (client.clone(), guard.path().to_owned());
    let lose_and_sleep = guard.run_blocking(move |hold| {
        hold.wait(own.delete(&node)).unwrap();
        hold.sleep(HOUR);
        hold.wait(own.create("/events/stopped", "")).unwrap();
    });

    assert_eq!(with_timeout(lose_and_sleep).await, Err(Loss::Removed));
    wait_for_children(&client, "/events", 1).await;
}

pub async fn a_leader_stores_its_progress_while_its_client_closes(context: TestContext) {
    let witness = context.client().await;
    witness.create("/events", "").await.unwrap();
    let client = context.connect_by(context.builder(&context.servers()).close_timeout(HOUR)).await;
    let candidate = LeaderLatch::new(&client, "/election").unwrap().campaign();
    let (own, progress) = (client.clone(), AtomicNumber::new(&client, "/progress").unwrap());
    let leading = context.spawn(async move {
        candidate
            .lead_blocking(move |_, hold| {
                hold.wait(own.create("/events/started", "")).unwrap();
                hold.sleep(HOUR);
                hold.wait(transact(&own, RetryPolicy::default(), async |nodes| {
                    nodes.fence(hold)?;
                    progress.set_in(nodes, 7)
                }))
                .unwrap();
            })
            .await
    });
    wait_for_children(&witness, "/events", 1).await;

    with_timeout(client.close()).await.unwrap();

    assert_eq!(with_timeout(leading).await, Ok(LeadOutcome::Lost(LeadershipLoss::SessionOver)));
    witness.sync("/").await.unwrap();
    assert_eq!(AtomicNumber::new(&witness, "/progress").unwrap().get().await, Ok(7));
    assert_eq!(LeaderLatch::new(&witness, "/election").unwrap().participants().await.unwrap(), []);
}
