//! Producers that wait for room in a queue.
//!
//! With a limit of 30, `put` waits while `/q/entries` has 30 items. For limits above 20, the
//! producer takes the number of children from that node's `Stat`. But this number includes
//! *foreign* children, such as `/q/entries/a`, which are not items. The producer lists the queue
//! only to count the foreign children, and subtracts them.

use std::time::Duration;

use tokio::{task::JoinSet, time::timeout};
use zk_proto::{
    Client,
    recipes::{WhenFull, WorkQueue},
    record::Acl,
};
use zk_testing::{TestServer, server::Version, tokio::Cluster};

use crate::support::cluster::{
    ROUND_TRIP, TestResult, child_count, cluster_and_client, explore_with_budget, sleep_secs,
};

fn bounded_queue(client: &Client, limit: usize) -> WorkQueue {
    WorkQueue::new(client, "/q").unwrap().limit(limit, WhenFull::Wait)
}

async fn filled_queue(client: &Client, items: usize) -> WorkQueue {
    let queue = WorkQueue::new(client, "/q").unwrap();
    // Batches make filling fast. Their size is arbitrary.
    for part in vec![&b"x"[..]; items].chunks(500) {
        assert_eq!(queue.put_all(part).await, Ok(()));
    }
    queue
}

async fn consume(queue: &WorkQueue) {
    assert_eq!(queue.take().await.unwrap().ack().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn waiting_producers_do_not_list_the_queue_for_each_item() {
    const PRODUCERS: usize = 10;
    const TAKES: u64 = 20;
    let mut bytes_per_item = Vec::new();
    for limit in [100, 900, 5_000] {
        let (cluster, client) = cluster_and_client().await;
        let queue = filled_queue(&client, limit).await;
        let mut clients = Vec::new();
        let mut producers = JoinSet::new();
        for _ in 0..PRODUCERS {
            let client = cluster.connect().await.unwrap();
            let queue = bounded_queue(&client, limit);
            producers.spawn(async move { while queue.put(b"x").await == Ok(()) {} });
            clients.push(client);
        }
        // With latency, the producers race for each free slot.
        cluster.delay_replies(ROUND_TRIP);
        sleep_secs(1).await;
        let received = || clients.iter().map(|client| client.metrics().bytes_received).sum::<u64>();
        let before = received();

        for _ in 0..TAKES {
            consume(&queue).await;
            sleep_secs(1).await;
            // All producers may see the same free slot, so the queue can exceed its limit.
            assert!((limit..limit + PRODUCERS).contains(&child_count(&cluster, "/q/entries")));
        }

        bytes_per_item.push((received() - before) / TAKES);
    }
    println!("bytes for an item: {bytes_per_item:?}");
    // Names have about 60 bytes, so listing even 100 of them per take would exceed this bound.
    assert!(bytes_per_item.iter().all(|bytes| *bytes < 4_000), "{bytes_per_item:?}");
}

#[tokio::test(start_paused = true)]
async fn children_that_are_not_items_do_not_count_towards_the_limit() {
    // 3.5 has no persistent watches, so there the producer falls back to listing the queue.
    for version in [Version::V3_5, Version::V3_8, Version::V3_9] {
        let cluster = Cluster::from_builder(TestServer::builder().version(version)).unwrap();
        let client = cluster.connect().await.unwrap();
        let queue = filled_queue(&client, 29).await;
        let producer = bounded_queue(&client, 30);
        // Returns `None` if the put is still waiting for room. A producer reuses its count of
        // foreign children for 60 s, so the timeout leaves time for a recount.
        let put = async || timeout(Duration::from_secs(70), producer.put(b"x")).await.ok();

        // The queue has one free slot, which a foreign child must not use up. In the second round,
        // the producer's cached count includes `a`, but not yet `b`.
        for foreign in ["/q/entries/a", "/q/entries/b"] {
            client.create(foreign, b"").await.unwrap();
            assert_eq!(put().await, Some(Ok(())), "{version:?}");
            assert_eq!(put().await, None, "{version:?}");
            consume(&queue).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_producer_finds_room_although_an_acl_hid_the_event() {
    let (cluster, client) = cluster_and_client().await;
    filled_queue(&client, 30).await;
    let producer = bounded_queue(&client, 30);
    let put = tokio::spawn(async move { producer.put(b"x").await });
    sleep_secs(1).await;
    let set_acl = async |acl| client.set_acl("/q/entries", &Acl::parse_list(acl).unwrap()).await.unwrap();

    // Without the read permission, the server sends no watch event for the deletion.
    set_acl("world:anyone:da").await;
    client.delete(&format!("/q/entries/{}", cluster.children("/q/entries").unwrap()[0])).await.unwrap();
    set_acl("world:anyone:cdrwa").await;

    // A waiting producer also rereads the `Stat` every few seconds, and so notices the deletion.
    assert_eq!(timeout(Duration::from_secs(5), put).await.unwrap().unwrap(), Ok(()));
}

#[test]
fn a_producer_waits_through_any_fault() {
    explore_with_budget(usize::MAX, async |cluster: Cluster| -> TestResult {
        let queue = filled_queue(&cluster.reliable().connect().await?, 30).await;
        let producer = bounded_queue(&cluster.connect().await?, 30).put_again();
        let put = tokio::spawn(async move { producer.put(b"x").await });
        sleep_secs(10).await;
        assert!(!put.is_finished());

        consume(&queue).await;

        put.await??;
        Ok(())
    });
}
