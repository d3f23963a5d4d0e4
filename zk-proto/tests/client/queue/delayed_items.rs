//! Delayed items, and dead letters.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use zk_proto::{
    Client, ErrorKind,
    code::OpCode,
    recipes::{Utf8, WorkLayout, WorkQueue},
};
use zk_testing::{TestServer, server::Version, tokio::Cluster};

use crate::support::{
    cluster::{MINUTE, SECOND, request_count},
    fleet::connect,
};

/// Due times round up to a second, and the mover pauses for up to a quarter.
const LATENESS: Duration = Duration::from_millis(1_300);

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
    let key = delivery.item().key().unwrap().to_owned();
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
    assert!((MINUTE..MINUTE + LATENESS).contains(&start.elapsed()), "{:?}", start.elapsed());
    assert_eq!(again.item().data(), "first");
    assert_eq!(again.item().key(), Some(key.as_str()));
    assert_eq!(again.count(), Some(2));
    assert_eq!(client.metrics().locks_lost, 0);
}

#[tokio::test(start_paused = true)]
async fn a_delay_survives_the_end_of_its_session() {
    for is_closed in [true, false] {
        let (cluster, client) = cluster_with_items(&[b"mail"]).await;
        let start = Instant::now();
        queue(&client).take().await.unwrap().nack_after(MINUTE).await.unwrap();

        if is_closed {
            client.close().await.unwrap();
        } else {
            cluster.expire_session(client.session().unwrap());
        }
        assert!(start.elapsed() < SECOND);

        let delivery = queue(&connect(&cluster).await).take().await.unwrap();
        assert!((MINUTE..MINUTE + LATENESS).contains(&start.elapsed()), "{:?}", start.elapsed());
        assert_eq!(delivery.count(), Some(2));
    }
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_take_finds_an_item_that_became_due_without_a_worker() {
    for kind in ["take", "take_timeout", "try_take"] {
        let cluster = Cluster::new();
        let client = connect(&cluster).await;
        queue(&client).codec(Utf8).put_after(&"mail".into(), MINUTE).await.unwrap();
        sleep(MINUTE - SECOND).await;
        assert!(queue(&client).try_take().await.unwrap().is_none());
        sleep(60 * MINUTE).await;

        let queue = queue(&client);
        let delivery = match kind {
            "take" => timeout(SECOND, queue.take()).await.unwrap().ok(),
            "take_timeout" => queue.take_timeout(Duration::ZERO).await.unwrap(),
            _ => queue.try_take().await.unwrap(),
        };

        assert_eq!(delivery.map(|delivery| delivery.item().data()), Some("mail".into()), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_does_not_keep_a_due_item_out_of_the_queue() {
    for is_try in [false, true] {
        let (cluster, client) = cluster_with_items(&[b"other".as_slice(); 10]).await;
        queue(&client).codec(Utf8).put_after(&"mail".into(), SECOND).await.unwrap();
        sleep(MINUTE).await;
        cluster.delay_replies(SECOND / 100);

        // The handle is gone before it could have moved the item in the background.
        let delivery = if is_try {
            queue(&client).try_take().await.unwrap().unwrap()
        } else {
            queue(&client).take().await.unwrap()
        };
        delivery.ack().await.unwrap();
        sleep(SECOND).await;

        assert_eq!(cluster.children("/mails/entries").unwrap().len(), 10, "{is_try}");
        assert_eq!(cluster.watches().len(), 0, "the mover must end with its handle");
    }
}

#[tokio::test(start_paused = true)]
async fn a_delayed_item_has_the_documented_path_and_keeps_its_priority() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    let queue = queue(&client);
    queue.put_with_priority(5, b"mail").await.unwrap();
    let delivery = queue.take().await.unwrap();
    let key = delivery.item().key().unwrap().to_owned();
    let now_ms = cluster.get(delivery.item().path()).unwrap().1.mtime;

    delivery.nack_after(MINUTE).await.unwrap();

    let second = now_ms / 1_000 + 61;
    let bucket = format!("/mails/later/{:x}/{:02x}/{:02x}", second >> 16, second >> 8 & 0xff, second & 0xff);
    assert_eq!(cluster.children(&bucket), Some(vec![format!("e-100000005--0001-{key}-0000000000")]));
    assert_eq!(queue.take().await.unwrap().item().priority(), Some(5));
}

#[tokio::test(start_paused = true)]
async fn len_counts_delayed_items_and_end_delays_moves_them_in_order() {
    for version in [Version::V3_5, Version::V3_8] {
        let cluster = Cluster::from_builder(TestServer::builder().version(version)).unwrap();
        let queue = queue(&connect(&cluster).await).codec(Utf8);
        for number in (1..=600).rev() {
            queue.put_after(&number.to_string(), 3 * SECOND * number).await.unwrap();
        }
        queue.put_after(&"never".into(), Duration::MAX).await.unwrap();
        queue.put_after(&"now".into(), Duration::ZERO).await.unwrap();
        let before = request_count(&cluster);

        assert_eq!(queue.len().await, Ok(602), "{version:?}");
        if version == Version::V3_8 {
            assert!(request_count(&cluster) - before < 25);
        }

        queue.end_delays().await.unwrap();
        assert_eq!(cluster.children("/mails/later"), Some(vec![]));
        let numbers = (1..=600).map(|number| number.to_string());
        for expected in ["now".into()].into_iter().chain(numbers).chain(["never".into()]) {
            let delivery = queue.try_take().await.unwrap().unwrap();
            assert_eq!(delivery.item().data(), expected);
            delivery.ack().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_queue_whose_only_item_is_being_delayed_is_not_empty() {
    for round_trips in 0..12 {
        let (cluster, client) = cluster_with_items(&[b"mail"]).await;
        let (ours, theirs) = (queue(&client), queue(&connect(&cluster).await));
        ours.take().await.unwrap().nack_after(MINUTE).await.unwrap();
        cluster.delay_replies(SECOND / 100);
        let count = async {
            sleep(SECOND / 100 * round_trips).await;
            theirs.is_empty().await
        };
        let end_delays = async {
            sleep(SECOND / 100 * 2).await;
            ours.end_delays().await
        };

        assert_eq!(tokio::join!(count, end_delays), (Ok(false), Ok(())), "{round_trips}");
    }
}

#[tokio::test(start_paused = true)]
async fn large_items_of_one_second_are_all_moved() {
    let cluster = Cluster::new();
    let queue = queue(&connect(&cluster).await).codec(Utf8);
    let items = ["a".to_owned(), "b".repeat(900_000), "c".repeat(900_000), "d".to_owned()];
    for item in &items {
        queue.put_after(item, MINUTE).await.unwrap();
    }

    for item in items {
        let delivery = queue.take().await.unwrap();
        assert!(delivery.item().data() == item);
        delivery.ack().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_distant_worker_catches_up_with_many_overdue_seconds() {
    let cluster = Cluster::new();
    let queue = queue(&connect(&cluster).await).codec(Utf8);
    for number in 1..=600 {
        queue.put_after(&number.to_string(), SECOND * number).await.unwrap();
    }
    sleep(11 * MINUTE).await;
    cluster.delay_replies(SECOND / 5);

    let _first = queue.take().await.unwrap();
    sleep(30 * SECOND).await;

    assert_eq!(cluster.children("/mails/entries").unwrap().len(), 600);
}

/// A near worker deletes each due bucket before a distant client can use it.
#[tokio::test(start_paused = true)]
async fn a_short_delay_is_stored_although_its_bucket_keeps_vanishing() {
    let (cluster, client) = cluster_with_items(&[b"retried"]).await;
    let queue = queue(&client).codec(Utf8);
    let delivery = queue.take().await.unwrap();
    cluster.delay_replies(SECOND / 2);
    let other = connect(&cluster).await;
    let delete_empty_buckets = async {
        loop {
            let nodes = cluster.dump("/mails/later").into_iter();
            for bucket in nodes.filter(|node| node.path.matches('/').count() == 5) {
                drop(other.delete(&bucket.path).send());
            }
            sleep(SECOND / 10).await;
        }
    };
    let item = "put".to_owned();
    let delay = async { tokio::join!(delivery.nack_after(SECOND), queue.put_after(&item, SECOND)) };

    tokio::select! {
        stored = delay => assert_eq!(stored, (Ok(()), Ok(()))),
        () = delete_empty_buckets => {}
    }

    assert_eq!(cluster.children("/mails/entries").unwrap().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn takes_that_are_cancelled_in_an_outage_leave_no_task() {
    let (cluster, client) = cluster_with_items(&[]).await;
    cluster.refuse_connections(true);
    cluster.cut_connections();
    sleep(SECOND).await;
    for _ in 0..100 {
        timeout(SECOND / 100, queue(&client).take()).await.unwrap_err();
    }
    let before = request_count(&cluster);

    cluster.refuse_connections(false);
    sleep(MINUTE).await;

    assert!(request_count(&cluster) - before < 10);
}

fn foreign_queue(client: &Client, layout: WorkLayout) -> WorkQueue {
    WorkQueue::new(client, "/mails").unwrap().layout(layout)
}

#[tokio::test(start_paused = true)]
async fn in_other_layouts_a_delay_is_a_claim_that_ends_with_its_session() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    let other = foreign_queue(&connect(&cluster).await, WorkLayout::Kazoo);
    other.put_all(&[b"first", b"second"]).await.unwrap();
    let start = Instant::now();
    foreign_queue(&client, WorkLayout::Kazoo).take().await.unwrap().nack_after(MINUTE).await.unwrap();
    foreign_queue(&client, WorkLayout::Kazoo).take().await.unwrap().nack_after(60 * MINUTE).await.unwrap();

    let _first = other.take().await.unwrap();
    assert!((MINUTE..MINUTE + SECOND).contains(&start.elapsed()));
    client.close().await.unwrap();
    let second = other.take().await.unwrap();

    assert!(start.elapsed() < MINUTE + 2 * SECOND);
    // All claims of an item have the same path, so the old delay must not end this one.
    sleep(120 * MINUTE).await;
    assert_eq!(second.ack().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn in_no_layout_do_many_delayed_items_stall_a_worker_or_make_it_list_them() {
    for layout in [WorkLayout::Native, WorkLayout::Kazoo, WorkLayout::Curator] {
        let cluster = Cluster::new();
        let queue = foreign_queue(&connect(&cluster).await, layout);
        for _ in 0..1_200 {
            queue.put(b"bad").await.unwrap();
        }
        queue.put(b"good").await.unwrap();
        let start = Instant::now();

        for _ in 0..1_200 {
            queue.take().await.unwrap().nack_after(60 * MINUTE).await.unwrap();
        }

        assert_eq!(queue.take().await.unwrap().item().data(), "good");
        assert!(start.elapsed() < 10 * SECOND, "{layout:?}: {:?}", start.elapsed());
        // The last 50 items of the native layout are a short queue, which each take lists.
        assert!(cluster.requests()[&OpCode::GetChildren2] < 150, "{layout:?}: {:?}", cluster.requests());
    }
}

#[tokio::test(start_paused = true)]
async fn other_layouts_refuse_what_they_cannot_store() {
    let cluster = Cluster::new();
    let queue = foreign_queue(&connect(&cluster).await, WorkLayout::Curator).codec(Utf8);

    let delayed = queue.put_after(&"mail".into(), MINUTE).await;
    let worked = queue.work(async |_| Ok::<_, &str>(())).until(sleep(MINUTE)).await;

    for error in [delayed.unwrap_err(), worked.unwrap_err()] {
        assert!(
            matches!(error.kind(), ErrorKind::Invalid(_)) && error.to_string().contains("native layout"),
            "{error}"
        );
    }
    assert_eq!(cluster.children("/mails"), None);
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
