//! A worker's claim during an [outage](crate::support::outages) that the session survives.

use crate::prelude::*;

#[test]
fn a_worker_can_ack_its_item_after_seeing_a_presumed_loss() {
    run_with_short_session(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap();
        assert_eq!(queue.put(b"item").await, Ok(()));
        let delivery = queue.take().await.unwrap();
        env.while_disconnected(env.sleep_ms(8_000)).await;

        assert_eq!(delivery.status(), LockStatus::Lost(Loss::Presumed));
        // Unlike an acquire, a new take does not delete the old claim node. The only item stays
        // claimed, so the take times out, and the first delivery can still be acknowledged.
        assert!(env.timeout_ms(30_000, queue.take()).await.is_none());

        assert_eq!(delivery.ack().await, Ok(()));
    });
}

#[test]
fn a_delivery_does_not_take_a_later_claim_of_its_session_for_its_own() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap();
        assert_eq!(queue.put(b"item").await, Ok(()));
        let delivery = queue.take().await.unwrap();
        // The guard cannot read its claim after the reconnect, so it misses the deletion.
        env.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        env.while_disconnected(env.other_client.delete(delivery.claim())).await.unwrap();
        env.client.create(delivery.claim(), b"").ephemeral().await.unwrap();
        assert_matches!(delivery.status(), LockStatus::InDoubt { .. });

        env.clear_fault_filter();
        env.wait_for_retries().await;

        assert_eq!(delivery.status(), LockStatus::Lost(Loss::Removed));
    });
}
