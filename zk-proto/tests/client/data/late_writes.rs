//! Idempotent writes, updates and numbers stay correct with [late
//! writes](crate::support::late_writes).

use crate::{
    prelude::*,
    support::late_writes::{STALL_MS, with_late_write},
};

/// The resend fails on another client's node, which is deleted before the late create arrives.
#[test]
fn an_idempotent_create_succeeds_if_only_its_late_copy_is_applied() {
    run_with_short_session(async |env| {
        env.other_client.create("/a", b"theirs").await.unwrap();
        let create = env.client.create("/a", b"ours").idempotent().into_future();
        let delete = async {
            env.sleep_ms(STALL_MS / 2).await;
            env.other_client.delete("/a").await.unwrap();
        };

        let (created, ()) = with_late_write(&env, OpCode::Create2, zip(create, delete)).await;

        assert_eq!(env.other_client.get_data("/a").await, Ok(("ours".into(), created.unwrap().1)));
    });
}

/// With that `Stat`, the caller's next conditional write would replace data that it has never read.
#[test]
fn an_idempotent_set_does_not_return_the_stat_of_another_clients_write() {
    let overwrite = vec![Op::set_data("/a", b"theirs", None)];
    let recreate = vec![Op::delete("/a", None), Op::create("/a", b"ours")];
    for ops in [overwrite, recreate] {
        run_with_short_session(async |env| {
            env.other_client.create("/a", b"").await.unwrap();
            env.disconnect_at_next(OpCode::SetData, Lost::RequestHeldByStall);
            let set = env.client.set_data("/a", b"ours").idempotent().into_future();
            let write_after_resend = async {
                env.sleep_ms(STALL_MS / 2).await;
                let resent = env.other_client.exists("/a").await.unwrap().unwrap();
                env.other_client.multi().ops(ops).await.unwrap();
                resent
            };

            let (returned, resent) = zip(set, write_after_resend).await;

            assert_eq!(returned, Ok(resent));
        });
    }
}

/// An exactly-once update sends its write in one transaction with the create of a *marker* node
/// below `/x-ops`. If the transaction stalls, the client blocks it by creating that marker
/// separately, and then retries the update.
///
/// Here the retry creates `/x`, and another client deletes it. The late transaction must fail on
/// the existing marker, instead of creating `/x` again.
#[test]
fn an_exact_update_does_not_bring_a_deleted_node_back() {
    for has_marker_parent in [false, true] {
        run_with_short_session(async |env| {
            // Without `/x-ops`, the client has to create that parent too.
            if has_marker_parent {
                env.other_client.create("/x-ops", b"").await.unwrap();
            }
            let exact = Update::new(&env.client, "/x").unwrap().effect(Effect::ExactlyOnce);

            with_late_write(&env, OpCode::Multi, async {
                exact.run(|_| Change::set("once")).await.unwrap();
                env.other_client.delete("/x").await.unwrap();
            })
            .await;

            assert_eq!(env.data("/x"), None);
            assert_eq!(env.ephemerals(), [""; 0]);
        });
    }
}

#[test]
fn an_exact_update_is_applied_once_whichever_write_creates_its_marker() {
    // As above, the client tries to block the stalled transaction by creating its marker. Here,
    // that create gets `fault`:
    // * If the create is throttled, the late transaction makes the marker and adds 1. The client
    //   must not add again.
    // * If only the create's reply is lost, the marker exists, and the late transaction fails. The
    //   client must retry the addition.
    for fault in [Fault::Refuse(ErrorCode::ThrottledOp), Fault::Disconnect(Lost::Reply)] {
        run_with_short_session(async |env| {
            env.other_client.create("/n-ops", b"").await.unwrap();
            let number = AtomicNumber::new(&env.client, "/n").unwrap().effect(Effect::ExactlyOnce);
            let fail_marker_create = async {
                // The fault lasts from 1 s, before the reconnect, to 10.5 s, just after the stall.
                env.sleep_ms(1_000).await;
                env.set_fault_filter(move |_, request| (request.op == OpCode::Create2).then_some(fault));
                env.sleep_ms(9_500).await;
                env.clear_fault_filter();
            };

            let (added, ()) = with_late_write(&env, OpCode::Multi, zip(number.add(1), fail_marker_create)).await;

            assert_eq!(added.unwrap().after, 1, "{fault:?}");
            assert_eq!(number.get().await.unwrap(), 1, "{fault:?}");
            assert_eq!(env.ephemerals(), [""; 0], "{fault:?}");
        });
    }
}

/// Without a stall, the missing marker already proves that the transaction has failed.
#[test]
fn an_exact_update_blocks_its_lost_transaction_only_after_a_stall() {
    for (loss, separate_marker_creates) in [(Lost::Request, 0), (Lost::RequestHeldByStall, 1)] {
        run_with_short_session(async |env| {
            env.other_client.create("/n-ops", b"").await.unwrap();
            let number = AtomicNumber::new(&env.client, "/n").unwrap().effect(Effect::ExactlyOnce);
            env.disconnect_at_next(OpCode::Multi, loss);

            let added = number.add(1).await.unwrap();

            assert_eq!(added.after, 1, "{loss:?}");
            assert_eq!(env.sent_count(OpCode::Create2), separate_marker_creates, "{loss:?}");
        });
    }
}

/// Retrying a versioned `setData` is safe: the new version makes the late write fail. But a late
/// create could succeed once the node is deleted again, and a late delete once it is recreated. So
/// `update` retries neither, and fails with `Lost`, unless the delete has a witness.
#[test]
fn an_update_retries_a_late_write_only_if_it_increments_a_version() {
    run_with_short_session(async |env| {
        // Returns the result, and the node's version after the late write has arrived.
        let stalled_update = async |change: Change| {
            let result = with_late_write(&env, OpCode::Multi, update(&env.client, "/x", |_| change.clone())).await;
            (result.map(drop), env.other_client.exists("/x").await.unwrap().map(|stat| stat.version))
        };

        // A create, a `setData` and a delete. Each is applied exactly once.
        assert_eq!(stalled_update(Change::set("new")).await, (Err(ErrorKind::Lost.into()), Some(0)));
        assert_eq!(stalled_update(Change::set("changed")).await, (Ok(()), Some(1)));
        // Before a delete, the first transaction only creates the witness, and is retried.
        assert_eq!(stalled_update(Change::Delete).await, (Ok(()), None));

        env.other_client.create("/x", b"").await.unwrap();
        let stall_delete = async {
            let mut fault = Some(Fault::Disconnect(Lost::RequestHeldByStall));
            env.set_fault_filter(move |_, request| fault.take_if(|_| request.entries == [OpCode::Delete; 3]));
            update(&env.client, "/x", |_| Change::Delete).await
        };
        assert_eq!(with_late_write(&env, OpCode::Multi, stall_delete).await, Ok(None));
        assert_eq!(env.data("/x"), None);

        // This node can get no witness, so its delete is not retried.
        env.other_client.create("/x", b"").acl(&Acl::read_only()).await.unwrap();
        let stall_delete = async {
            let mut fault = Some(Fault::Disconnect(Lost::RequestHeldByStall));
            env.set_fault_filter(move |_, request| fault.take_if(|_| request.entries == [OpCode::Delete]));
            update(&env.client, "/x", |_| Change::Delete).await
        };
        assert_eq!(with_late_write(&env, OpCode::Multi, stall_delete).await, Err(ErrorKind::Lost.into()));
        assert_eq!(env.data("/x"), None);
    });
}

#[test]
fn a_transaction_retries_a_late_write_only_if_it_increments_a_version() {
    run_with_short_session(async |env| {
        // As in the test above: the first round creates `/x`, and the second sets its data.
        for (expected, version) in [(Err(ErrorKind::Lost.into()), 0), (Ok(()), 1)] {
            let write = transact(&env.client, RetryPolicy::default(), async |transaction: &mut Transaction| {
                transaction.write("/x", "data")
            });

            assert_eq!(with_late_write(&env, OpCode::Multi, write).await, expected);
            assert_eq!(env.other_client.exists("/x").await.unwrap().unwrap().version, version);
        }
    });
}

/// The first addition creates the node. Unlike `update`, it can retry that create: an
/// `AtomicNumber` never deletes its node, so the late create fails with `NodeExists`.
#[test]
fn the_first_addition_to_a_number_is_applied_once() {
    run_with_short_session(async |env| {
        let number = AtomicNumber::new(&env.client, "/n").unwrap();

        let added = with_late_write(&env, OpCode::Multi, number.add(1)).await;

        assert_eq!(added.unwrap().after, 1);
        assert_eq!(number.get().await.unwrap(), 1);
    });
}
