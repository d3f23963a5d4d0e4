//! `run_blocking` of each kind of guard.

use futures_util::future::{BoxFuture, FutureExt};
use tokio::{sync::oneshot, time::Instant};
use zk_testing::tokio::Cluster;

use super::{cancel, gated_work, interrupt, lock, without_replies};
use crate::{
    prelude::*,
    support::{
        cluster::{MINUTE, cluster_and_client, sleep_secs},
        holders::{Holder, HolderKind},
    },
};

#[tokio::test(start_paused = true)]
async fn a_closure_that_returns_first_yields_its_output_and_keeps_the_node() {
    for kind in HolderKind::all() {
        let (cluster, client) = cluster_and_client().await;
        let holder = kind.acquire(&client).await;
        let start = Instant::now();

        let work = |hold: &Hold| {
            hold.sleep(MINUTE);
            hold.should_stop()
        };

        assert_eq!(holder.run_blocking(work).await, Ok(false));
        assert_eq!(start.elapsed().as_secs(), 60);
        sleep_secs(1).await;
        assert!(cluster.get(&holder.node()).is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_continues_in_the_caller_and_frees_the_node() {
    for kind in HolderKind::all() {
        let (cluster, client) = cluster_and_client().await;
        let holder = kind.acquire(&client).await;
        let node = holder.node();

        let task = tokio::spawn(async move { holder.run_blocking::<()>(|_| panic!("in the closure")).await });

        assert_eq!(task.await.unwrap_err().into_panic().downcast_ref(), Some(&"in the closure"));
        sleep_secs(1).await;
        assert!(cluster.get(&node).is_none());
        client.close().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_future_ends_a_sleep_and_keeps_the_guard_usable() {
    for kind in HolderKind::all() {
        let (_cluster, client) = cluster_and_client().await;
        let holder = kind.acquire(&client).await;
        let (report, should_stop) = oneshot::channel();
        let start = Instant::now();

        cancel(holder.run_blocking(|hold| {
            hold.sleep(Duration::MAX);
            report.send(hold.should_stop())
        }))
        .await;

        assert_eq!(should_stop.await, Ok(true));
        assert_eq!(start.elapsed().as_secs(), 1);
        assert_eq!(holder.run_blocking(Hold::should_stop).await, Ok(false));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_holder_keeps_its_node_until_the_closure_returns() {
    for kind in HolderKind::all() {
        let (cluster, client) = cluster_and_client().await;
        let (holder, (gate, work)) = (kind.acquire(&client).await, gated_work());
        let node = holder.node();

        cancel(holder.run_blocking(work)).await;
        drop(holder);

        gate.assert_keeps(&cluster, &node).await;
    }
}

/// Connects a client whose calls time out long before a gated closure returns.
async fn impatient_client(cluster: &Cluster) -> Client {
    cluster.connect_with(Builder::new("cluster").unwrap().request_timeout(SECOND)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn release_waits_for_the_closure_beyond_the_request_timeout() {
    for kind in HolderKind::all() {
        let cluster = Cluster::new();
        let client = impatient_client(&cluster).await;
        let (holder, (gate, work)) = (kind.acquire(&client).await, gated_work());
        cancel(holder.run_blocking(work)).await;

        gate.assert_delays(&cluster, &holder.node(), tokio::spawn(holder.release())).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_release_still_keeps_the_node() {
    for kind in HolderKind::all() {
        let (cluster, client) = cluster_and_client().await;
        let (holder, (gate, work)) = (kind.acquire(&client).await, gated_work());
        let node = holder.node();
        cancel(holder.run_blocking(work)).await;

        cancel(holder.release()).await;

        gate.assert_keeps(&cluster, &node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_end_of_a_delivery_waits_for_the_closure() {
    type Finish = fn(Delivery) -> BoxFuture<'static, Result<(), Error>>;
    let ends: [(&str, Finish); 5] = [
        ("ack", |delivery| delivery.ack().boxed()),
        ("ack_with", |delivery| delivery.ack_with(async |_| Ok(())).boxed()),
        ("nack_after", |delivery| delivery.nack_after(SECOND / 2).boxed()),
        ("requeue_at_tail", |delivery| delivery.requeue_at_tail().boxed()),
        ("divert", |delivery| delivery.divert().boxed()),
    ];
    for (name, end) in ends {
        println!("{name}");
        let cluster = Cluster::new();
        let client = impatient_client(&cluster).await;
        let Holder::Delivery(delivery) = HolderKind::Delivery.acquire(&client).await else { unreachable!() };
        let (claim, (gate, work)) = (delivery.claim().to_owned(), gated_work());
        cancel(delivery.run_blocking(work)).await;

        gate.assert_delays(&cluster, &claim, tokio::spawn(end(delivery))).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn downgrade_waits_for_the_closure() {
    let cluster = Cluster::new();
    let client = impatient_client(&cluster).await;
    let writer = RwLock::new(&client, "/a").unwrap().write().await.unwrap();
    let (node, (gate, work)) = (writer.path().to_owned(), gated_work());
    cancel(writer.run_blocking(work)).await;

    let reader = gate.assert_delays(&cluster, &node, tokio::spawn(writer.downgrade())).await.unwrap();

    assert_eq!(reader.status(), LockStatus::Held);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_node_ends_the_future_at_once_and_no_further_closure_starts() {
    for kind in HolderKind::all() {
        let (_cluster, client) = cluster_and_client().await;
        let (holder, (gate, work)) = (kind.acquire(&client).await, gated_work());

        let result = interrupt(holder.run_blocking(work), async { client.delete(&holder.node()).await.unwrap() }).await;

        assert_eq!(result, Err(Loss::Removed));
        assert!(gate.open().await);
        assert_eq!(holder.run_blocking::<()>(|_| unreachable!()).await, Err(Loss::Removed));
    }
}

#[tokio::test(start_paused = true)]
async fn an_expiry_ends_the_future_at_once() {
    for kind in HolderKind::all() {
        let (cluster, client) = cluster_and_client().await;
        let (holder, (gate, work)) = (kind.acquire(&client).await, gated_work());

        let result = interrupt(holder.run_blocking(work), async { cluster.expire_sessions() }).await;

        assert_eq!(result, Err(Loss::SessionOver));
        assert!(gate.open().await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_closure_that_has_outlasted_its_lock_does_not_yield_ok() {
    let (cluster, client) = cluster_and_client().await;
    let (guard, (open, opened)) = (lock(&client).await, oneshot::channel::<()>());
    let mut running = Box::pin(guard.run_blocking(|hold| _ = hold.wait(opened)));
    cancel(&mut running).await;

    // Neither the caller nor the closure looks at the lock before the closure has returned.
    cluster.expire_sessions();
    sleep_secs(2).await;
    drop(open);
    sleep_secs(1).await;

    assert_eq!(running.await, Err(Loss::SessionOver));
}

#[tokio::test(start_paused = true)]
async fn after_a_presumed_loss_the_node_stays_until_the_closure_returns() {
    for kind in HolderKind::all() {
        let (cluster, client) = cluster_and_client().await;
        let (holder, (gate, work)) = (kind.acquire(&client).await, gated_work());

        assert_eq!(without_replies(&cluster, holder.run_blocking(work)).await, Err(Loss::Presumed));
        assert_eq!(holder.lost().await, Loss::Presumed);

        gate.assert_keeps(&cluster, &holder.node()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_acquire_after_a_presumed_loss_waits_for_the_closure() {
    let (cluster, client) = cluster_and_client().await;
    let (guard, (gate, work)) = (lock(&client).await, gated_work());
    without_replies(&cluster, guard.run_blocking(work)).await.unwrap_err();

    let again = tokio::spawn(async move { lock(&client).await });

    assert_eq!(gate.assert_delays(&cluster, guard.path(), again).await.status(), LockStatus::Held);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_simulated_process_unwinds_its_thread() {
    let cluster = Cluster::new();
    let (events, mut received) = tokio::sync::mpsc::unbounded_channel();
    let process = cluster.process("worker", move |cluster| {
        let events = events.clone();
        async move {
            let guard = lock(&cluster.connect().await.unwrap()).await;
            guard
                .run_blocking(move |hold| {
                    events.send("started").unwrap();
                    hold.wait(std::future::pending::<()>());
                    events.send("continued").unwrap();
                })
                .await
        }
    });
    assert_eq!(received.recv().await, Some("started"));

    process.abort();
    sleep_secs(1).await;

    assert_eq!(received.try_recv(), Err(tokio::sync::mpsc::error::TryRecvError::Disconnected));
    assert_eq!(cluster.children("/a").unwrap().len(), 1, "a killed process deletes nothing");
}
