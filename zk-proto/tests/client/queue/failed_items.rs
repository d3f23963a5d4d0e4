//! An item that a consumer cannot take does not block the items behind it.

use super::any_queue::{AnyQueue, Kind, all_kinds};
use crate::prelude::*;

/// Puts the `items`, and makes the first `hidden` of them unreadable. Returns their paths.
async fn put_and_hide(env: &TestEnv, kind: Kind, items: &[&str], hidden: usize) -> Vec<String> {
    for item in items {
        kind.open(&env.other_client).put(item).await.unwrap();
    }
    let paths = kind.entries(env)[..hidden].to_vec();
    for path in &paths {
        env.forbid(path, Perms::READ).await;
    }
    paths
}

async fn assert_denied_twice(queue: &AnyQueue) {
    for _ in 0..2 {
        assert_eq!(queue.try_take().await.map_err(|error| error.code()), Err(Some(ErrorCode::NoAuth)));
    }
}

#[test]
fn an_item_keeps_its_place_after_one_error() {
    for kind in all_kinds() {
        run(async |env| {
            let hidden = put_and_hide(&env, kind, &["first", "second"], 1).await;
            let queue = kind.open(&env.client);
            assert!(queue.try_take().await.is_err());

            env.allow_everything(&hidden[0]).await;

            assert_eq!(queue.try_take().await, Ok(Some("first".into())), "{kind:?}");
        });
    }
}

#[test]
fn an_unreadable_item_fails_two_takes_and_then_goes_last() {
    for kind in all_kinds() {
        for keep_list_above in [0, 100] {
            run(async |env| {
                let hidden = put_and_hide(&env, kind, &["bad", "a", "b", "c"], 1).await;
                let queue = kind.open(&env.client).keep_list_above(keep_list_above);

                assert_denied_twice(&queue).await;
                assert_eq!(queue.take().await, Ok(Some("a".into())), "{kind:?}");
                assert_eq!(queue.take_timeout(SECOND).await, Ok(Some("b".into())), "{kind:?}");
                assert_eq!(queue.try_take().await, Ok(Some("c".into())), "{kind:?}");

                // The queue is not empty, so the answer must not be `None`.
                assert_denied_twice(&queue).await;
                env.allow_everything(&hidden[0]).await;
                assert_eq!(queue.try_take().await, Ok(Some("bad".into())), "{kind:?}");
            });
        }
    }
}

#[test]
fn a_consumer_that_pauses_for_long_after_each_error_still_gets_past_failed_items() {
    for kind in all_kinds() {
        run(async |env| {
            put_and_hide(&env, kind, &["bad", "bad", "good"], 2).await;
            let queue = kind.open(&env.client);

            for _ in 0..4 {
                assert!(queue.try_take().await.is_err());
                env.sleep_ms(120_000).await;
            }

            assert_eq!(queue.try_take().await, Ok(Some("good".into())), "{kind:?}");
        });
    }
}

#[test]
fn failed_items_take_turns() {
    for kind in all_kinds() {
        run(async |env| {
            let hidden = put_and_hide(&env, kind, &["bad", "repaired"], 2).await;
            let queue = kind.open(&env.client);
            // The fifth take tries the first item again.
            for _ in 0..5 {
                assert!(queue.try_take().await.is_err());
            }

            env.allow_everything(&hidden[1]).await;

            assert_eq!(queue.try_take().await, Ok(Some("repaired".into())), "{kind:?}");
        });
    }
}

#[test]
fn a_backlog_does_not_starve_a_repaired_item() {
    for kind in all_kinds() {
        run(async |env| {
            let hidden = put_and_hide(&env, kind, &["repaired", "a", "b"], 1).await;
            let queue = kind.open(&env.client);
            assert_denied_twice(&queue).await;
            env.allow_everything(&hidden[0]).await;
            env.sleep_ms(60_000).await;

            assert_eq!(queue.try_take().await, Ok(Some("a".into())), "{kind:?}");
            assert_eq!(queue.try_take().await, Ok(Some("repaired".into())), "{kind:?}");
        });
    }
}

#[test]
fn a_refusal_that_any_item_would_get_keeps_the_order() {
    for kind in all_kinds() {
        for code in [ErrorCode::NoAuth, ErrorCode::QuotaExceeded] {
            run(async |env| {
                put_and_hide(&env, kind, &["first", "second"], 0).await;
                let queue = kind.open(&env.client);
                env.refuse_all(&[OpCode::Delete, OpCode::Multi], code);
                for _ in 0..2 {
                    assert_eq!(queue.try_take().await.map_err(|error| error.code()), Err(Some(code)));
                }

                env.clear_fault_filter();

                assert_eq!(queue.try_take().await, Ok(Some("first".into())), "{kind:?}");
            });
        }
    }
}

#[test]
fn an_item_with_a_child_does_not_block_a_queue() {
    for configure in [|queue| queue, Queue::exact] {
        run(async |env| {
            let kind = Kind::Fifo(QueueLayout::Native);
            put_and_hide(&env, kind, &["bad", "good"], 0).await;
            env.client.create(&format!("{}/child", kind.entries(&env)[0]), b"").await.unwrap();
            let queue: Queue = configure(Queue::new(&env.client, "/q").unwrap());

            for _ in 0..2 {
                assert_eq!(queue.take().await.unwrap_err().code(), Some(ErrorCode::NotEmpty));
            }

            assert_eq!(queue.peek().await.unwrap().unwrap().data(), "good");
            assert_eq!(queue.take().await.unwrap().into_item().data(), "good");
        });
    }
}

#[test]
fn an_item_that_cannot_be_diverted_does_not_block_a_worker() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap().divert_after(1);
        queue.put_all(&[b"bad", b"good"]).await.unwrap();
        ensure_path(&env.client, "/q-dead/entries", None).await.unwrap();
        env.forbid("/q-dead/entries", Perms::CREATE).await;
        queue.take().await.unwrap().nack().await.unwrap();

        for _ in 0..2 {
            assert_eq!(queue.take().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
            // The claim is released in the background.
            env.sleep_ms(1_000).await;
        }

        assert_eq!(queue.take().await.unwrap().item().data(), "good");
        assert_eq!(queue.len().await, Ok(2));
    });
}

#[test]
fn an_item_that_is_too_large_to_count_does_not_block_a_worker() {
    let small_frames = |builder: Builder| {
        let mut limits = zk_proto::Limits::default();
        limits.send_frame_bytes = 10_000;
        builder.limits(limits)
    };
    run(async |env| {
        let producer = WorkQueue::new(&env.other_client, "/q").unwrap();
        producer.put_all(&[&[0; 10_000], b"good"]).await.unwrap();
        let queue = WorkQueue::new(&env.new_client_with(small_frames), "/q").unwrap().divert_after(3);

        for _ in 0..2 {
            assert_matches!(queue.take().await.unwrap_err().kind(), ErrorKind::TooLarge { .. });
        }

        assert_eq!(queue.take().await.unwrap().item().data(), "good");
    });
}
