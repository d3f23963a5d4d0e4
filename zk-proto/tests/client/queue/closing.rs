//! `close` puts back each item that no take has returned, or fails.

use std::{assert_matches, pin::Pin};

use crate::{prelude::*, support::fault_injection::with_each_fault};

/// More than the requests of any take.
const STEPS: usize = 8;

fn queue(client: &Client, is_exact: bool) -> Queue {
    let queue = Queue::new(client, "/q").unwrap();
    if is_exact { queue.exact() } else { queue }
}

async fn put_item(env: &TestEnv) {
    queue(&env.other_client, false).put(b"item").await.unwrap();
    ensure_path(&env.other_client, "/q-receipts", None).await.unwrap();
}

/// Polls `take` until the server has deleted the item. Returns false if the take has ended instead.
async fn poll_until_deleted(env: &TestEnv, mut take: Pin<&mut impl Future>) -> bool {
    while !env.children("/q").is_empty() {
        if poll_once(&mut take).await.is_some() {
            return false;
        }
        env.sleep_ms(1).await;
    }
    true
}

fn one_abandoned_write() -> Result<(), Error> {
    Err(ErrorKind::CloseIncomplete { abandoned_writes: 1, is_confirmed: true }.into())
}

#[test]
fn close_puts_back_the_item_of_a_take_that_still_exists() {
    for (is_exact, steps) in
        [false, true].into_iter().flat_map(|is_exact| (0..STEPS).map(move |steps| (is_exact, steps)))
    {
        run(async |env| {
            put_item(&env).await;
            let queue = queue(&env.client, is_exact);
            let mut take = Box::pin(queue.take());
            for _ in 0..steps {
                if poll_once(&mut take).await.is_some() {
                    return assert_eq!(env.children("/q"), [""; 0]);
                }
                env.sleep_ms(1).await;
            }

            assert_eq!(env.client.close().await, Ok(()));

            assert_eq!(env.children("/q").len(), 1, "exact: {is_exact}, after {steps} steps");
            assert_matches!(take.await.unwrap_err().kind(), ErrorKind::Ended { .. });
        });
    }
}

#[test]
fn after_any_fault_close_has_put_the_item_back_or_fails() {
    for is_exact in [false, true] {
        with_each_fault(async |env| {
            put_item(&env).await;
            let queue = queue(&env.client, is_exact);
            let mut take = Box::pin(queue.take());
            if !poll_until_deleted(&env, take.as_mut()).await {
                return;
            }
            drop(take);

            let closed = env.client.close().await;

            assert!(env.children("/q").len() <= 1);
            assert!(closed.is_err() || env.children("/q").len() == 1, "exact: {is_exact}");
            assert!(closed.is_ok() || !env.faults().is_empty(), "exact: {is_exact}, {closed:?}");
        });
    }
}

#[test]
fn close_fails_if_the_consumer_may_not_put_the_item_back() {
    for is_exact in [false, true] {
        run(async |env| {
            // The server would delete an empty container, and its ACL with it.
            env.other_client.create("/q", b"").await.unwrap();
            put_item(&env).await;
            env.other_client.set_acl("/q", &[Acl::anyone(Perms::READ | Perms::DELETE)]).await.unwrap();
            assert!(poll_until_deleted(&env, Box::pin(queue(&env.client, is_exact).take()).as_mut()).await);
            env.wait_for_retries().await;

            assert_eq!(env.client.close().await, one_abandoned_write());
        });
    }
}

#[test]
fn a_refused_item_is_put_back_once_the_server_accepts_it() {
    run(async |env| {
        put_item(&env).await;
        env.refuse_all(&[OpCode::Multi], ErrorCode::QuotaExceeded);
        assert!(poll_until_deleted(&env, Box::pin(queue(&env.client, false).take()).as_mut()).await);
        env.sleep_ms(100).await;
        assert_eq!(env.children("/q"), [""; 0]);

        env.clear_fault_filter();
        env.wait_for_retries().await;

        assert_eq!(env.children("/q").len(), 1);
        assert_eq!(env.client.close().await, Ok(()));
    });
}

/// Without a receipt, putting the item back could give it to two consumers.
#[test]
fn after_a_lost_reply_close_puts_the_item_back_only_if_the_queue_is_exact() {
    for (is_exact, op) in [(false, OpCode::Delete), (true, OpCode::Multi)] {
        run(async |env| {
            put_item(&env).await;
            env.disconnect_at_next(op, Lost::Reply);
            assert!(poll_until_deleted(&env, Box::pin(queue(&env.client, is_exact).take()).as_mut()).await);

            let closed = env.client.close().await;

            let expected = if is_exact { (Ok(()), 1) } else { (one_abandoned_write(), 0) };
            assert_eq!((closed, env.children("/q").len()), expected);
        });
    }
}

#[test]
fn close_waits_for_a_slow_server_to_put_the_item_back() {
    run(async |env| {
        put_item(&env).await;
        let queue = queue(&env.client, false);
        let mut take = Box::pin(queue.take());
        assert!(poll_until_deleted(&env, take.as_mut()).await);
        // The put-back waits behind these reads for longer than `close_timeout`.
        env.limit_replies_per_second(1);
        let _reads = [(); 5].map(|()| env.client.exists("/").send());

        assert_eq!(env.client.close().await, Ok(()));

        assert_eq!(env.children("/q").len(), 1);
    });
}

#[test]
fn an_item_outlives_the_session_that_has_deleted_it() {
    for is_exact in [false, true] {
        run(async |env| {
            put_item(&env).await;
            let queue = queue(&env.client, is_exact);
            let mut take = Box::pin(queue.take());
            assert!(poll_until_deleted(&env, take.as_mut()).await);
            env.sleep_ms(10).await;

            env.expire(&env.client);
            drop(take);
            env.wait_for_retries().await;

            assert_eq!(env.children("/q").len(), 1, "exact: {is_exact}");
        });
    }
}

#[test]
fn close_reports_the_item_of_a_client_that_has_ended_before() {
    run_with(
        |builder| builder.on_expiry(OnExpiry::End),
        async |env| {
            put_item(&env).await;
            let queue = queue(&env.client, false);
            let mut take = Box::pin(queue.take());
            assert!(poll_until_deleted(&env, take.as_mut()).await);
            env.expire(&env.client);
            env.wait_for_retries().await;
            drop(take);

            assert_eq!(env.client.close().await, one_abandoned_write());
        },
    );
}
