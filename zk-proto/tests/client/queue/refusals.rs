//! Queues while the server [keeps refusing requests](crate::support::refusals).

use std::convert::identity;

use crate::prelude::*;

async fn put_and_take(queue: &WorkQueue) -> Delivery {
    assert_eq!(queue.put(b"item").await, Ok(()));
    queue.take().await.unwrap()
}

/// A put with a receipt is a transaction, which the caller has not asked for.
#[test]
fn a_refused_put_reports_the_refusal_without_its_transaction() {
    run(async |env| {
        let work_queue = WorkQueue::new(&env.client, "/work").unwrap();
        let queue = Queue::new(&env.client, "/plain").unwrap();
        assert_eq!((work_queue.put(b"first").await, queue.put(b"first").await), (Ok(()), Ok(())));
        env.forbid("/work/entries", Perms::CREATE).await;
        env.forbid("/plain", Perms::CREATE).await;

        let errors = [work_queue.put(b"second").await.unwrap_err(), queue.put(b"second").await.unwrap_err()];

        assert_eq!(errors.each_ref().map(Error::kind), [&ErrorKind::Server(ErrorCode::NoAuth); 2]);
        let starts = [
            r#"WorkQueue::put "/work": create "/work/entries/e-100000000-"#,
            r#"Queue::put "/plain": create "/plain/e-"#,
        ];
        for (error, start) in errors.iter().zip(starts) {
            let message = error.to_string();
            let uuid = &message[start.len()..][..36];
            assert_eq!(message, format!(r#"{start}{uuid}-": permission missing; check the ACL and the password"#));
        }
    });
}

/// An ack is a transaction that checks the worker's claim node, and deletes the item and the claim.
/// Losing its reply must not hide that the server has refused it.
#[test]
fn an_ack_whose_reply_is_lost_reports_an_unreadable_claim() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/a").unwrap();
        let delivery = put_and_take(&queue).await;
        env.forbid(delivery.claim(), Perms::READ).await;
        env.set_fault_filter(|_, request| (request.op == OpCode::Multi).then_some(Fault::Disconnect(Lost::Reply)));

        // The ack's check of the claim needs read permission, so the item stays in the queue.
        assert_eq!(delivery.ack().await, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
        assert_eq!(queue.len().await, Ok(1));
    });
}

#[test]
fn an_ack_of_a_deleted_item_reports_an_unreadable_claim() {
    run(async |env| {
        let delivery = put_and_take(&WorkQueue::new(&env.client, "/a").unwrap().layout(WorkLayout::Kazoo)).await;
        env.forbid(delivery.claim(), Perms::READ).await;
        env.other_client.delete(delivery.item().path()).await.unwrap();

        // The ack checks the claim first, so it fails before it can find that the item is gone.
        assert_eq!(delivery.ack().await, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
    });
}

/// An ack expects the version that the item had at delivery. A mismatch means that another worker
/// has claimed the item, or that a new item has taken its name. Only reading the item can tell
/// which, so the ack reports the refused read.
#[test]
fn an_ack_does_not_guess_why_an_unreadable_item_has_another_version() {
    run(async |env| {
        // `divert_after` counts deliveries by writing to the item, which raises its version. The
        // replacement below therefore has another version than the ack expects.
        let queue = WorkQueue::new(&env.client, "/a").unwrap().layout(WorkLayout::Kazoo).divert_after(3);
        let delivery = put_and_take(&queue).await;
        env.other_client.delete(delivery.item().path()).await.unwrap();
        env.other_client.create(delivery.item().path(), b"another").await.unwrap();
        env.forbid(delivery.item().path(), Perms::READ).await;

        assert_eq!(delivery.ack().await, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
    });
}

#[test]
fn an_in_turn_consumer_can_take_although_the_quota_is_full() {
    run(async |env| {
        let queue = Queue::new(&env.client, "/a/queue").unwrap().in_turn();
        assert_eq!(queue.put(b"item").await, Ok(()));
        // `/a`, the queue and its item fill the quota, so the consumer cannot create the lock node
        // with which consumers take turns. That lock only saves wake-ups, so the take skips it.
        env.set_quota(3).await;

        assert!(queue.take().await.is_ok());
    });
}

/// ClickHouse Keeper keeps the old session alive, so the lost delete can still remove the item.
#[test]
fn a_take_is_unknown_if_its_lost_delete_is_refused_in_a_new_session() {
    run_unconnected(Version::Keeper26, identity, async |env| {
        env.connect().await;
        let queue = Queue::new(&env.client, "/q").unwrap();
        assert_eq!(queue.put(b"item").await, Ok(()));
        let mut faults = [Fault::Disconnect(Lost::Request), Fault::Refuse(ErrorCode::NoAuth)].into_iter();
        env.set_fault_filter(move |_, request| if request.op == OpCode::Delete { faults.next() } else { None });

        let taken = queue.take().await;

        assert_matches!(taken, Ok(Taken::Unknown(_)));
        assert_eq!(env.faults().len(), 2);
    });
}
