//! A producer and a consumer that use different queues or layouts at one path.

use super::any_queue::{Kind, all_kinds};
use crate::prelude::*;

fn is_foreign_item<T>(result: &Result<T, Error>) -> bool {
    result.as_ref().is_err_and(|error| {
        let is_lasting = !error.is_transient() && error.is_certainly_not_applied();
        is_lasting && matches!(error.kind(), ErrorKind::ForeignItem { node, .. } if node.starts_with("/q/"))
    })
}

#[test]
fn every_consumer_gets_the_item_of_every_producer_or_fails() {
    for producer in all_kinds() {
        for consumer in all_kinds() {
            run(async |env| {
                producer.open(&env.other_client).put("item").await.unwrap();
                let queue = consumer.open(&env.client);

                let tried = queue.try_take().await;

                // Some kinds share their names, such as kazoo's `Queue` with and without
                // priorities.
                if tried == Ok(Some("item".into())) {
                    return;
                }
                for taken in [tried, queue.take_timeout(SECOND).await, queue.take().await] {
                    assert!(is_foreign_item(&taken), "{producer:?} to {consumer:?}: {taken:?}");
                }
                assert_eq!(producer.entries(&env).len(), 1);
            });
        }
    }
}

#[test]
fn a_waiting_consumer_fails_at_the_first_foreign_item() {
    let (fifo, work) = (Kind::Fifo(QueueLayout::Native), Kind::Work(WorkLayout::Native));
    for (producer, consumer) in [(fifo, work), (work, fifo), (Kind::Delay, fifo), (Kind::Work(WorkLayout::Kazoo), work)]
    {
        run(async |env| {
            let put_later = async {
                env.sleep_ms(100).await;
                producer.open(&env.other_client).put("item").await.unwrap();
            };

            let (taken, ()) = zip(consumer.open(&env.client).take_timeout(SECOND), put_later).await;

            assert!(is_foreign_item(&taken), "{producer:?} to {consumer:?}: {taken:?}");
        });
    }
}

#[test]
fn a_worker_looks_at_its_own_path_although_the_parent_of_its_entries_exists() {
    run(async |env| {
        ensure_path(&env.client, "/q/entries", None).await.unwrap();
        Queue::new(&env.client, "/q").unwrap().put(b"item").await.unwrap();

        assert!(is_foreign_item(&WorkQueue::new(&env.client, "/q").unwrap().try_take().await));
    });
}

#[test]
fn a_queue_first_delivers_its_own_items() {
    run(async |env| {
        Kind::Fifo(QueueLayout::Simple).open(&env.client).put("foreign").await.unwrap();
        let queue = Kind::Fifo(QueueLayout::Native).open(&env.client);
        queue.put("own").await.unwrap();

        assert_eq!(queue.try_take().await, Ok(Some("own".into())));
        assert!(is_foreign_item(&queue.try_take().await));
    });
}

#[test]
fn the_error_names_the_layout_of_the_item() {
    let cases = [
        ("queue-", "QueueLayout::Curator"),
        ("qn-", "QueueLayout::Simple"),
        ("entry-100-", "QueueLayout::Kazoo"),
        ("entries/entry-100-", "WorkLayout::Kazoo"),
        ("queue-100000005", "PriorityLayout::Curator"),
        ("queue-|0000FFFF|", "DelayQueue"),
        ("queue-|order|", "IdQueue"),
    ];
    for (prefix, advice) in cases {
        run(async |env| {
            env.client.create(&format!("/q/{prefix}"), b"").sequential().parents().await.unwrap();

            let error = Queue::new(&env.client, "/q").unwrap().peek().await.unwrap_err().to_string();

            assert!(error.contains(prefix) && error.contains(advice), "{error}");
        });
    }
}

#[test]
fn other_children_are_no_error() {
    for kind in all_kinds() {
        run(async |env| {
            for path in ["/q/config", "/q/order-0000000001", "/q/entries/config"] {
                env.client.create(path, b"").parents().await.unwrap();
            }

            assert_eq!(kind.open(&env.client).take_timeout(SECOND).await, Ok(None), "{kind:?}");
        });
    }
}
