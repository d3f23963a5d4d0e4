//! The child list that a consumer of a long queue keeps from one take to the next.

use std::pin::pin;

use crate::prelude::*;

/// The periodic check compares the queue's `cversion` with the events that the list has counted.
#[test]
fn a_put_directly_after_the_listing_causes_no_further_listing() {
    let with_checks = |builder: Builder| builder.recheck_interval(Some(SECOND));
    run_with(with_checks, async |env| {
        let theirs = Queue::new(&env.other_client, "/q").unwrap();
        for _ in 0..200 {
            theirs.put(b"item").await.unwrap();
        }
        let queue = Queue::new(&env.client, "/q").unwrap();
        // The first take finds that the queue is long, so the second keeps its list.
        _ = queue.take().await.unwrap();
        let mut second_take = pin!(queue.take());
        assert!(poll_once(&mut second_take).await.is_none());
        env.sleep_ms(1).await;
        let listings = || env.sent_count(OpCode::GetChildren) + env.sent_count(OpCode::GetChildren2);
        assert_eq!(listings(), 2);

        // The event arrives before the take has processed the list.
        theirs.put(b"item").await.unwrap();
        env.sleep_ms(1).await;
        _ = second_take.await.unwrap();
        for _ in 0..10 {
            env.sleep_ms(1_000).await;
            _ = queue.take().await.unwrap();
        }

        assert_eq!(listings(), 2);
    });
}
