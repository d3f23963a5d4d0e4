//! `take_timeout` returns `None` only if it has read the queue, and has seen no free item.

use super::any_queue::all_kinds;
use crate::{prelude::*, support::request_timeout::with_request_timeout};

fn is_timed_out<T>(result: &Result<T, Error>) -> bool {
    result.as_ref().is_err_and(|error| matches!(error.kind(), ErrorKind::TimedOut { .. }) && error.is_transient())
}

#[test]
fn a_take_gets_its_item_after_an_outage_that_outlasts_its_limit() {
    for kind in all_kinds() {
        run(async |env| {
            let queue = kind.open(&env.client);
            queue.put("item").await.unwrap();

            let ((), taken) = zip(env.while_disconnected(env.sleep_ms(4_000)), queue.take_timeout(SECOND)).await;

            assert_eq!(taken, Ok(Some("item".into())), "{kind:?}");
        });
    }
}

#[test]
fn a_take_fails_once_its_limit_has_passed_and_the_session_is_presumed_lost() {
    for kind in all_kinds() {
        for limit in [SECOND, 60 * SECOND] {
            run_with_short_session(async |env| {
                let queue = kind.open(&env.client);
                queue.put("item").await.unwrap();
                env.cut_network();
                let start = env.now();

                let taken = queue.take_timeout(limit).await;

                assert!(is_timed_out(&taken), "{kind:?}: {taken:?}");
                assert!(env.now() >= start + limit && env.now() <= start + limit + 10 * SECOND, "{kind:?}");
                assert!(!matches!(env.client.state(), State::Connected { .. } | State::Suspended { .. }));
            });
        }
    }
}

#[test]
fn after_its_limit_a_take_waits_for_an_overloaded_server_up_to_the_request_timeout() {
    for kind in all_kinds() {
        run_with(with_request_timeout, async |env| {
            let queue = kind.open(&env.client);
            env.refuse_all(&[OpCode::GetChildren2], ErrorCode::ThrottledOp);

            let taken = queue.take_timeout(SECOND).await;

            assert!(is_timed_out(&taken), "{kind:?}: {taken:?}");
        });
    }
}

#[test]
fn a_take_that_loses_every_race_fails_a_second_after_its_limit() {
    for kind in all_kinds() {
        run(async |env| {
            let queue = kind.open(&env.client).keep_list_above(100);
            queue.put("item").await.unwrap();
            // Each listed entry is gone when the take reads it.
            env.refuse_all(&[OpCode::GetData], ErrorCode::NoNode);
            env.limit_replies_per_second(100);
            let start = env.now();

            let taken = queue.take_timeout(SECOND).await;

            assert!(is_timed_out(&taken), "{kind:?}: {taken:?}");
            assert!(env.now() >= start + 2 * SECOND && env.now() <= start + 4 * SECOND, "{kind:?}");
        });
    }
}

#[test]
fn a_limit_of_zero_drains_a_queue_on_a_slow_server() {
    for kind in all_kinds() {
        for keep_list_above in [0, 100] {
            run(async |env| {
                let queue = kind.open(&env.client).keep_list_above(keep_list_above);
                for _ in 0..3 {
                    queue.put("item").await.unwrap();
                }
                env.limit_replies_per_second(10);

                for _ in 0..3 {
                    assert_eq!(queue.take_timeout(Duration::ZERO).await, Ok(Some("item".into())), "{kind:?}");
                }
                assert_eq!(queue.take_timeout(Duration::ZERO).await, Ok(None), "{kind:?}");
            });
        }
    }
}

#[test]
fn a_take_that_has_found_the_queue_empty_ends_at_its_limit_even_in_an_outage() {
    for kind in all_kinds() {
        run(async |env| {
            let queue = kind.open(&env.client);
            let start = env.now();
            let cut = async {
                env.sleep_ms(500).await;
                env.cut_network();
            };

            let (taken, ()) = zip(queue.take_timeout(SECOND), cut).await;

            assert_eq!((taken, env.now()), (Ok(None), start + SECOND), "{kind:?}");
        });
    }
}

#[test]
fn a_consumer_that_does_not_get_its_turn_looks_at_the_queue_before_it_gives_up() {
    run(async |env| {
        let queue = Queue::new(&env.client, "/q").unwrap().in_turn();
        queue.put(b"item").await.unwrap();
        let _turn = Lock::new(&env.other_client, "/q-turn").unwrap().acquire().await.unwrap();

        assert_eq!(queue.take_timeout(SECOND).await.unwrap().unwrap().into_item().data(), "item");
        assert_eq!(queue.take_timeout(SECOND).await, Ok(None));
    });
}
