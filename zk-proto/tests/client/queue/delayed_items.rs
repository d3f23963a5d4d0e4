//! Delayed items, and dead letters.

use tokio::time::{Instant, sleep, timeout};
use zk_proto::{Client, recipes::WorkQueue};
use zk_testing::tokio::Cluster;

use crate::support::{
    cluster::{MINUTE, SECOND},
    fleet::connect,
};

const CLAIMS: &str = "/mails/taken";

fn queue(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/mails").unwrap().divert_after(3)
}

/// Returns a cluster whose queue has these items, and a client.
async fn cluster_with_items(items: &[&[u8]]) -> (Cluster, Client) {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    assert_eq!(queue(&client).put_all(items).await, Ok(()));
    (cluster, client)
}

#[tokio::test(start_paused = true)]
async fn a_delayed_item_reaches_no_worker_before_its_time_and_later_items_overtake_it() {
    let (cluster, client) = cluster_with_items(&[b"first", b"second"]).await;
    let own = queue(&client);
    let other = queue(&connect(&cluster).await);
    let delivery = own.take().await.unwrap();
    let start = Instant::now();

    delivery.nack_after(MINUTE).await.unwrap();

    let second = own.take().await.unwrap();
    assert_eq!(second.item().data(), "second");
    assert_eq!(second.ack().await, Ok(()));
    assert!(start.elapsed() < SECOND, "the worker must not wait for the delay");
    assert!(own.try_take().await.unwrap().is_none());
    assert_eq!(own.is_empty().await, Ok(false));
    // The delay must outlast a disconnect.
    cluster.cut_connections();
    let again = other.take().await.unwrap();
    assert!((MINUTE..MINUTE + SECOND).contains(&start.elapsed()), "{:?}", start.elapsed());
    assert_eq!(again.item().data(), "first");
    assert_eq!(again.count(), Some(2));
    assert_eq!(client.metrics().locks_lost, 0);
}

#[tokio::test(start_paused = true)]
async fn a_delay_neither_holds_up_close_nor_keeps_the_session_open() {
    for calls_close in [true, false] {
        let (cluster, client) = cluster_with_items(&[b"mail"]).await;
        let other = queue(&connect(&cluster).await);
        queue(&client).take().await.unwrap().nack_after(MINUTE).await.unwrap();
        let start = Instant::now();

        if calls_close {
            client.close().await.unwrap();
        }
        drop(client);

        let _delivery = other.take().await.unwrap();
        assert!(start.elapsed() < SECOND, "calls_close: {calls_close}");
    }
}

/// All claims of an item have the same path.
#[tokio::test(start_paused = true)]
async fn a_delay_that_outlasts_its_session_leaves_the_next_claim_alone() {
    let (cluster, client) = cluster_with_items(&[b"mail"]).await;
    queue(&client).take().await.unwrap().nack_after(MINUTE).await.unwrap();
    cluster.expire_session(client.session().unwrap());
    let next = timeout(SECOND, queue(&connect(&cluster).await).take()).await.unwrap().unwrap();

    sleep(2 * MINUTE).await;

    assert_eq!(next.ack().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn nack_after_waits_while_the_queue_has_over_a_thousand_claims() {
    let (cluster, client) = cluster_with_items(&[b"first", b"second"]).await;
    let queue = queue(&client);
    let first = queue.take().await.unwrap();
    let second = queue.take().await.unwrap();
    let other = connect(&cluster).await;
    let paths = Vec::from_iter((0..1_000).map(|number| format!("{CLAIMS}/{number}")));
    paths.iter().fold(other.multi(), |multi, path| multi.create(path, b"")).await.unwrap();
    let claims = || cluster.children(CLAIMS).unwrap().len();

    // The call waits for the whole delay, and then releases the claim itself.
    let start = Instant::now();
    first.nack_after(MINUTE).await.unwrap();
    assert!((MINUTE..MINUTE + SECOND).contains(&start.elapsed()));
    assert_eq!(claims(), 1_001);

    // The call returns as soon as there is room, and the delay continues in the background.
    let make_room = async {
        sleep(10 * SECOND).await;
        other.delete(&paths[0]).await.unwrap();
    };
    let start = Instant::now();
    tokio::join!(second.nack_after(MINUTE), make_room).0.unwrap();
    assert!((10 * SECOND..12 * SECOND).contains(&start.elapsed()));
    assert_eq!(claims(), 1_000);
    sleep(51 * SECOND).await;
    assert_eq!(claims(), 999);
}

#[tokio::test(start_paused = true)]
async fn nack_after_waits_while_the_session_has_many_ephemeral_nodes() {
    let (_cluster, client) = cluster_with_items(&[b"mail"]).await;
    let queue = queue(&client);
    let delivery = queue.take().await.unwrap();
    for number in 0..3 {
        client.create(&format!("/{number:0>100}{}", "x".repeat(100_000)), b"").ephemeral().await.unwrap();
    }

    assert!(timeout(10 * SECOND, delivery.nack_after(MINUTE)).await.is_err());

    // Dropping the future has released the claim.
    assert!(timeout(SECOND, queue.take()).await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_that_is_moved_back_gets_new_attempts() {
    let (_cluster, client) = cluster_with_items(&[b"mail"]).await;
    let queue = queue(&client);
    while let Some(delivery) = queue.try_take().await.unwrap() {
        delivery.nack().await.unwrap();
    }

    // The loop in the documentation of `dead_letters`.
    let dead = queue.dead_letters();
    for _ in 0..dead.len().await.unwrap() {
        let letter = dead.try_take().await.unwrap().unwrap();
        let parts: Vec<&[u8]> = letter.item().parts().iter().map(|part| &part[..]).collect();
        assert_eq!(queue.put_all(&parts).await, Ok(()));
        assert_eq!(letter.ack().await, Ok(()));
    }

    let delivery = queue.try_take().await.unwrap().unwrap();
    assert_eq!(delivery.item().data(), "mail");
    assert_eq!(delivery.count(), Some(1));
    assert_eq!(dead.is_empty().await, Ok(true));
}
