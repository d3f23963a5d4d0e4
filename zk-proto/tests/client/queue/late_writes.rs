//! Queues stay correct with [late writes](crate::support::late_writes).

use std::assert_matches;

use crate::{
    prelude::*,
    support::late_writes::{STALL_MS, with_late_write},
};

/// If the late delete of `nack` removed the next worker's claim, that worker could not acknowledge
/// the item. So `nack` keeps the claim until the stall is over.
#[test]
fn a_late_nack_leaves_the_next_claim_alone() {
    run_with_short_session(async |env| {
        let [first, second] = [&env.client, &env.other_client].map(|client| WorkQueue::new(client, "/q").unwrap());
        assert_eq!(first.put(b"job").await, Ok(()));
        let delivery = first.take().await.unwrap();

        let (nacked, next) = with_late_write(&env, OpCode::Delete, zip(delivery.nack(), second.take())).await;

        assert_eq!(nacked, Ok(()));
        assert_eq!(next.unwrap().ack().await, Ok(()));
    });
}

/// An ack deletes the item and the worker's claim in one transaction. Here, another client has
/// already deleted the item, so the stalled ack will fail whenever it arrives. `ack` can therefore
/// report `NotHeld` instead of `Lost`.
#[test]
fn an_ack_that_may_be_applied_late_still_reports_a_deleted_item() {
    run_with_short_session(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap();
        assert_eq!(queue.put(b"job").await, Ok(()));
        let delivery = queue.take().await.unwrap();
        env.other_client.delete(delivery.item().path()).await.unwrap();

        let error = with_late_write(&env, OpCode::Multi, delivery.ack()).await.unwrap_err();

        assert_eq!(*error.kind(), ErrorKind::NotHeld);
        assert!(error.to_string().ends_with("another client has deleted the item"), "{error}");
    });
}

/// The resend finds no claim. `NotHeld` would say that the call has changed nothing.
#[test]
fn an_ack_whose_late_copy_overtakes_its_resend_is_unknown() {
    run_with_short_session(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap();
        assert_eq!(queue.put(b"job").await, Ok(()));
        let delivery = queue.take().await.unwrap();
        let delay_resend = async {
            env.sleep_ms(100).await;
            env.refuse_all(&[OpCode::Multi], ErrorCode::ThrottledOp);
            env.sleep_ms(STALL_MS).await;
            env.clear_fault_filter();
        };

        let (settled, ()) = with_late_write(&env, OpCode::Multi, zip(delivery.ack(), delay_resend)).await;

        assert_eq!(settled, Err(ErrorKind::Lost.into()));
        assert_eq!(queue.len().await, Ok(0));
    });
}

/// Keeper keeps the old session and its claim, so it would still apply the delayed transaction.
#[test]
fn a_delivery_that_loses_its_transaction_and_session_is_unknown_while_the_server_has_its_claim() {
    for (version, lost, expected) in [
        (Version::Keeper, Lost::Request, ErrorKind::Lost),
        (Version::Keeper26, Lost::Request, ErrorKind::Lost),
        (Version::Keeper26, Lost::RequestAndSession, ErrorKind::NotHeld),
        (Version::V3_9, Lost::RequestAndSession, ErrorKind::NotHeld),
    ] {
        for call in ["ack", "requeue", "divert"] {
            run_unconnected(version, std::convert::identity, async |env| {
                env.connect().await;
                let queue = WorkQueue::new(&env.client, "/q").unwrap();
                assert_eq!(queue.put(b"item").await, Ok(()));
                let delivery = queue.take().await.unwrap();
                env.disconnect_at_next(OpCode::Multi, lost);

                let settled = match call {
                    "ack" => delivery.ack().await,
                    "requeue" => delivery.requeue_at_tail().await,
                    _ => delivery.divert().await,
                };

                assert_eq!(settled, Err(expected.clone().into()), "{call} on {version:?}, {lost:?}");
                assert_eq!(queue.take().await.unwrap().item().data(), "item");
            });
        }
    }
}

#[test]
fn on_keeper_an_item_returns_after_a_lost_nack_and_an_unsent_ack_changes_nothing() {
    run_unconnected(Version::Keeper26, std::convert::identity, async |env| {
        env.connect().await;
        let queue = WorkQueue::new(&env.client, "/q").unwrap();
        assert_eq!(queue.put(b"item").await, Ok(()));
        let first = queue.take().await.unwrap();
        env.disconnect_at_next(OpCode::Delete, Lost::Request);

        assert_eq!(first.nack().await, Ok(()));
        assert_eq!(env.faults().len(), 1);
        let second = queue.take().await.unwrap();
        env.drop_connection().await;

        assert_eq!(second.ack().await, Err(ErrorKind::NotHeld.into()));
        assert_eq!(queue.len().await, Ok(1));
    });
}

/// The resend fails because the item is gone, and so will the late copy. So the take knows that the
/// item is not its own.
#[test]
fn an_exact_take_gets_the_next_item_if_another_consumer_takes_the_first_during_a_stall() {
    run_with_short_session(async |env| {
        let [ours, theirs] = [&env.client, &env.other_client].map(|client| Queue::new(client, "/q").unwrap().exact());
        env.other_client.create("/q-receipts", b"").await.unwrap();
        assert_eq!(theirs.put(b"first").await, Ok(()));
        assert_eq!(theirs.put(b"second").await, Ok(()));
        let take_before_reconnect = async {
            env.sleep_ms(1_000).await;
            theirs.take().await
        };

        let (our_take, their_take) =
            with_late_write(&env, OpCode::Multi, zip(ours.take(), take_before_reconnect)).await;

        assert_matches!(&their_take, Ok(Taken::Item(item)) if item.data() == "first");
        assert_matches!(&our_take, Ok(Taken::Item(item)) if item.data() == "second");
    });
}
