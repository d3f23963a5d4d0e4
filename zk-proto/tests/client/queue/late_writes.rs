//! Work queues stay correct with [late writes](crate::support::late_writes).

use crate::{prelude::*, support::late_writes::with_late_write};

/// If the late delete of `nack` removed the next worker's claim, that worker could not acknowledge
/// the item. So `nack` keeps the claim until the stall is over.
#[test]
fn a_late_nack_leaves_the_next_claim_alone() {
    run_with_short_session(async |env| {
        let [first, second] = [&env.client, &env.other_client].map(|client| WorkQueue::new(client, "/q").unwrap());
        assert_eq!(first.put(b"job").await, Ok(Put::Done));
        let delivery = first.take().await.unwrap();

        let (nacked, next) = with_late_write(&env, OpCode::Delete, zip(delivery.nack(), second.take())).await;

        assert_eq!(nacked, Ok(()));
        assert_eq!(next.unwrap().ack().await, Ok(Settled::Done));
    });
}

/// An ack deletes the item and the worker's claim in one transaction. Here, another client has
/// already deleted the item, so the stalled ack will fail whenever it arrives. `ack` can therefore
/// report `Gone` instead of `Unknown`.
#[test]
fn an_ack_that_may_be_applied_late_still_reports_a_deleted_item() {
    run_with_short_session(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap();
        assert_eq!(queue.put(b"job").await, Ok(Put::Done));
        let delivery = queue.take().await.unwrap();
        env.other_client.delete(delivery.item().path()).await.unwrap();

        assert_eq!(with_late_write(&env, OpCode::Multi, delivery.ack()).await, Ok(Settled::Gone));
    });
}
