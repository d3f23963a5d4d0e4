//! An election recovers from a fault at any request.

use crate::{
    prelude::*,
    support::{fault_injection::with_each_refusal_or_write_fault, recipes::wait_for_term},
};

#[test]
fn a_rival_takes_over_when_a_term_ends() {
    with_each_refusal_or_write_fault(async |env| {
        let ours = LeaderLatch::new(&env.client, "/a").unwrap().campaign();
        let first = wait_for_term(&ours).await;
        let theirs = LeaderLatch::new(&env.other_client, "/a").unwrap().campaign();
        // Each term that calls `epoch` increments it exactly once, even if the call is retried.
        assert_eq!(env.retry_once(async || ours.epoch(&first, "/epochs/a").await).await, 1);
        env.retry_once(async || ours.proclaim(&first, b"news").await).await;
        env.delete_holder_node(first.path()).await;
        assert!(!ours.is_leading());
        assert!(theirs.is_leading());

        // Our candidate rejoins the election by itself.
        drop(theirs);
        let second = wait_for_term(&ours).await;
        // The rival has led in between, but did not call `epoch`.
        assert_eq!(env.retry_once(async || ours.epoch(&second, "/epochs/a").await).await, 2);
        let theirs = LeaderLatch::new(&env.other_client, "/a").unwrap().campaign();
        env.wait_for_retries().await;
        assert!(!theirs.is_leading());
        ours.relinquish(&second);
        assert!(wait_for_term(&theirs).await.fencing_token() > second.fencing_token());
        assert!(!ours.is_leading());
    });
}
