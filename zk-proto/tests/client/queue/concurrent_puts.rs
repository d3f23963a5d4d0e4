//! One client's concurrent puts into a queue with a limit.

use std::pin::pin;

use futures_util::{StreamExt, future::join_all, stream};

use super::any_queue::{Kind, all_kinds};
use crate::prelude::*;

const FIFO: Kind = Kind::Fifo(QueueLayout::Native);

#[test]
fn a_burst_fills_the_free_slots_and_no_more() {
    for kind in all_kinds() {
        for existing in [0, 4] {
            run(async |env| {
                for _ in 0..existing {
                    kind.open(&env.other_client).put("old").await.unwrap();
                }
                // Each put has a handle of its own.
                let put = async |_| kind.open(&env.client).limit(10, WhenFull::Refuse).put("new").await;

                let results = join_all((0..50).map(put)).await;

                let refused = results.iter().filter(|result| **result == Err(ErrorKind::QueueFull.into())).count();
                assert_eq!((kind.entries(&env).len(), refused), (10, 40 + existing), "{kind:?}");
            });
        }
    }
}

#[test]
fn overlapping_puts_are_refused_only_when_the_queue_is_full() {
    for at_once in [2, 7, 16] {
        run(async |env| {
            let queue = FIFO.open(&env.client).limit(40, WhenFull::Refuse);
            env.limit_replies_per_second(1_000);
            let put = async |number: u64| {
                env.sleep_ms(number % 5).await;
                queue.put("item").await
            };

            let results: Vec<_> = stream::iter(0..40).map(put).buffer_unordered(at_once).collect().await;

            assert_eq!(results, vec![Ok(()); 40]);
            assert_eq!(queue.put("item").await, Err(ErrorKind::QueueFull.into()));
        });
    }
}

#[test]
fn a_batch_in_flight_takes_a_slot_for_each_item() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap().limit(10, WhenFull::Refuse);

        let batch = [b"item".as_slice(); 5];

        join_all((0..10).map(|_| queue.put_all(&batch))).await;

        assert_eq!(queue.len().await, Ok(10));
    });
}

#[test]
fn waiting_puts_keep_the_limit_at_a_constant_cost_each() {
    const PUTS: usize = 300;
    // Above 20, a producer counts without listing.
    for limit in [3, 30] {
        run(async |env| {
            let queue = FIFO.open(&env.client).limit(limit, WhenFull::Wait);
            let consume = async {
                for left in (1..=PUTS).rev() {
                    env.sleep_ms(10).await;
                    assert_eq!(FIFO.entries(&env).len(), limit.min(left));
                    env.other_client.delete(&FIFO.entries(&env)[0]).await.unwrap();
                }
            };

            let (results, ()) = zip(join_all((0..PUTS).map(|_| queue.put("item"))), consume).await;

            assert_eq!(results, vec![Ok(()); PUTS]);
            assert!(env.requests().len() < 10 * PUTS, "{} requests", env.requests().len());
        });
    }
}

#[test]
fn a_waiting_put_that_is_dropped_or_not_polled_holds_up_no_other() {
    run(async |env| {
        let queue = FIFO.open(&env.client).limit(2, WhenFull::Wait);
        for _ in 0..2 {
            queue.put("old").await.unwrap();
        }
        assert_eq!(env.timeout_ms(100, queue.put("dropped")).await, None);
        let mut unpolled = pin!(queue.put("unpolled"));
        assert_eq!(env.timeout_ms(100, &mut unpolled).await, None);
        let make_room = async {
            env.sleep_ms(100).await;
            for _ in 0..2 {
                assert_eq!(FIFO.open(&env.other_client).try_take().await, Ok(Some("old".into())));
            }
        };

        let (put, ()) = zip(env.timeout_ms(1_000, queue.put("polled")), make_room).await;

        assert_eq!(put, Some(Ok(())));
        assert_eq!(unpolled.await, Ok(()));
        assert_eq!(FIFO.entries(&env).len(), 2);
    });
}

#[test]
fn a_failed_put_passes_its_slot_on() {
    for limit in [1, 30] {
        run(async |env| {
            let queue = FIFO.open(&env.client).limit(limit, WhenFull::Wait);
            env.refuse_all(&[OpCode::Create2], ErrorCode::QuotaExceeded);

            let results = env.timeout_ms(100, join_all((0..40).map(|_| queue.put("item")))).await;

            assert_eq!(results, Some(vec![Err(ErrorKind::Server(ErrorCode::QuotaExceeded).into()); 40]));
        });
    }
}

#[test]
fn closing_the_client_ends_its_waiting_puts() {
    run(async |env| {
        let queue = FIFO.open(&env.client).limit(1, WhenFull::Wait);
        queue.put("old").await.unwrap();
        let close = async {
            env.sleep_ms(100).await;
            env.client.close().await
        };

        let (results, closed) = zip(join_all((0..3).map(|_| queue.put("item"))), close).await;

        assert_eq!(closed, Ok(()));
        assert_eq!(results, vec![Err(ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into()); 3]);
    });
}
