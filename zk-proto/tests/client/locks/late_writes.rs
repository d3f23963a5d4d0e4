//! Locks and barriers stay correct with [late writes](crate::support::late_writes).

use zk_proto::Zxid;

use crate::{
    prelude::*,
    support::late_writes::{STALL_MS, prefixed_lock, with_late_write, with_restored_late_create},
};

/// Passes the lock to the other client, whose node gets the same name.
async fn hand_over(env: &TestEnv, held: LockGuard) -> LockGuard {
    let path = held.path().to_owned();
    held.release().await.unwrap();
    // Deleting the parent resets its sequence counter. A server does this to empty containers.
    env.other_client.delete("/l").await.unwrap();
    let next = prefixed_lock(&env.other_client).acquire().await.unwrap();
    assert_eq!(next.path(), path);
    next
}

/// `release` waits out the stall instead of resending its delete. So the late delete removes our
/// own node, before the name is reused.
#[test]
fn a_late_release_does_not_delete_the_next_holders_node() {
    run_with_short_session(async |env| {
        let held = prefixed_lock(&env.client).acquire().await.unwrap();

        let next = with_late_write(&env, OpCode::Delete, hand_over(&env, held)).await;

        assert_eq!(next.status(), LockStatus::Held);
    });
}

/// A holder's transaction checks that the lock's node exists, and the next holder's node of the
/// same name would pass that check. So `release` waits until the transaction can no longer arrive.
#[test]
fn a_late_transaction_does_not_overwrite_the_next_holder_of_that_name() {
    run_with_short_session(async |env| {
        env.other_client.create("/x", b"").await.unwrap();
        let held = prefixed_lock(&env.client).acquire().await.unwrap();

        let _next = with_late_write(&env, OpCode::Multi, async {
            assert_eq!(held.transaction().set_data("/x", b"first", None).await, Err(ErrorKind::Lost.into()));
            let next = hand_over(&env, held).await;
            next.transaction().set_data("/x", b"next", None).await.unwrap();
            next
        })
        .await;

        assert_eq!(env.data("/x").unwrap(), "next");
    });
}

#[test]
fn a_release_waits_only_if_names_are_reused_and_a_server_stalled() {
    #[derive(Debug)]
    struct Case {
        reuses_names: bool,
        loss: Lost,
        release_secs: u64,
    }
    let cases = [
        // A late delete could hit the next holder, so the release waits out `late_write_wait`.
        Case { reuses_names: true, loss: Lost::RequestHeldByStall, release_secs: 12 },
        // No server has stalled, so the release does not wait.
        Case { reuses_names: true, loss: Lost::Request, release_secs: 0 },
        // A late delete of a unique name is harmless, so the release only has to reconnect.
        Case { reuses_names: false, loss: Lost::RequestHeldByStall, release_secs: 2 },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { reuses_names, loss, release_secs } = case;
        run_with_short_session(async |env| {
            env.client.create("/l", b"").await.unwrap();
            let lock = if reuses_names { prefixed_lock(&env.client) } else { Lock::new(&env.client, "/l").unwrap() };
            let held = lock.acquire().await.unwrap();
            // The client backs off before reconnecting if the lost connection lasted less than a
            // second. That would add to the measured time, so let the connection last longer.
            env.sleep_ms(2_000).await;
            env.disconnect_at_next(OpCode::Delete, loss);

            let took = timed(&env, async { held.release().await.unwrap() }).await;

            assert_eq!(took.as_secs(), release_secs);
            assert_eq!(env.ephemerals(), [""; 0]);
        });
    }
}

/// The resend has created the holder's node, so the late create adds a second one.
#[test]
fn the_duplicate_from_a_late_create_is_deleted_while_the_lock_is_held() {
    for new_lock in [prefixed_lock, |client: &Client| Lock::new(client, "/l").unwrap()] {
        run_with_short_session(async |env| {
            env.other_client.create("/l", b"").await.unwrap();

            let held = with_late_write(&env, OpCode::Create2, new_lock(&env.client).acquire()).await.unwrap();

            assert_eq!(env.ephemerals(), [held.path()]);
            assert_eq!(env.sent_count(OpCode::Delete), 1);
        });
    }
}

/// No server stalled while the lock's create was lost, so a later stall cannot deliver it.
#[test]
fn a_stall_after_a_resent_create_starts_no_search_for_a_duplicate() {
    run_with_short_session(async |env| {
        env.disconnect_at_next(OpCode::Create2, Lost::Request);
        let held = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
        env.disconnect_at_next(OpCode::SetData, Lost::RequestHeldByStall);
        assert_eq!(env.client.set_data("/", b"").await, Err(ErrorKind::Lost.into()));
        env.wait_for_retries().await;

        held.release().await.unwrap();
        let sent = env.requests().len();
        env.sleep_ms(60_000).await;

        assert_eq!(env.requests().len(), sent);
    });
}

/// Our late create could undo their `remove`, and our late delete their `set`. To prevent that, our
/// calls wait out the stall.
#[test]
fn a_late_write_does_not_undo_the_next_change_of_a_barrier() {
    run_with_short_session(async |env| {
        let [ours, theirs] = [&env.client, &env.other_client].map(|client| Barrier::new(client, "/b").unwrap());

        with_late_write(&env, OpCode::Create2, async {
            ours.set().await.unwrap();
            assert_eq!(theirs.remove().await, Ok(true));
        })
        .await;
        assert_eq!(theirs.is_set().await, Ok(false));

        theirs.set().await.unwrap();
        with_late_write(&env, OpCode::Delete, async {
            assert_eq!(ours.remove().await, Ok(true));
            theirs.set().await.unwrap();
        })
        .await;
        assert_eq!(theirs.is_set().await, Ok(true));
    });
}

/// `set` resends its create, and then waits until the late one can no longer arrive. The barrier is
/// already set during that wait, so the call succeeds even if the timeout cuts it short.
#[test]
fn setting_a_barrier_succeeds_if_the_request_timeout_ends_the_wait() {
    run_with(
        |builder| builder.session_timeout(SECOND * 10).request_timeout(SECOND * 5),
        async |env| {
            let barrier = Barrier::new(&env.client, "/b").unwrap();
            env.disconnect_at_next(OpCode::Create2, Lost::RequestHeldByStall);

            let took = timed(&env, async { barrier.set().await.unwrap() }).await;

            assert_eq!(took, SECOND * 5);
            assert_eq!(barrier.is_set().await, Ok(true));
        },
    );
}

/// Our create stalls, so we enter the barrier with a resent create. If leaving deleted our node at
/// once, the late create would bring it back. `theirs` would count that node as a partner, and pass
/// the next round alone. So our node must stay until the late create has failed on it.
#[test]
fn a_member_that_has_left_does_not_count_in_the_next_round_of_a_double_barrier() {
    for drops_guard in [false, true] {
        run_with_short_session(async |env| {
            env.other_client.create("/b", b"").await.unwrap();
            let [ours, theirs] =
                [&env.client, &env.other_client].map(|client| DoubleBarrier::new(client, "/b", 2).unwrap());
            let enter_and_leave = async |barrier: &DoubleBarrier| {
                // 5 s leave enough time for the reconnect, which takes 2 s.
                let guard = barrier.enter_within(SECOND * 5).await.unwrap();
                if drops_guard {
                    drop(guard);
                } else {
                    guard.leave().await.unwrap();
                }
            };
            let stall_end = env.now() + Duration::from_millis(STALL_MS);

            let second_round_guard = with_late_write(&env, OpCode::Create2, async {
                zip(enter_and_leave(&ours), enter_and_leave(&theirs)).await;
                let first_round_end = env.zxid();
                // Wait until the stalled create of our member node arrives.
                env.other_client.sleep_until(stall_end).await.unwrap();
                // While nodes of the first round remain, `theirs` would join that round.
                wait_until_members_are_gone(&env, first_round_end).await;
                theirs.enter_within(SECOND).or_none().await.unwrap()
            })
            .await;

            assert!(second_round_guard.is_none(), "dropped: {drops_guard}");
        });
    }
}

/// Our search finds no node, so we resend the create. The late copy arrives first, and the resend
/// fails on our own node.
#[test]
fn a_member_enters_with_the_node_of_a_late_create_that_overtakes_its_resend() {
    run_with_short_session(async |env| {
        env.other_client.create("/b", b"").await.unwrap();
        let barrier = DoubleBarrier::new(&env.client, "/b", 1).unwrap();
        let delay_resend = async {
            env.sleep_ms(100).await;
            env.refuse_all(&[OpCode::Create2], ErrorCode::ThrottledOp);
            env.sleep_ms(STALL_MS).await;
            env.clear_fault_filter();
            env.ephemerals()
        };

        let (entered, created_late) = with_late_write(&env, OpCode::Create2, zip(barrier.enter(), delay_resend)).await;

        let guard = entered.unwrap();
        assert_eq!(created_late.len(), 1);
        assert_eq!(env.ephemerals(), created_late);
        assert_eq!(guard.leave().await, Ok(()));
        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

/// The node would make that create fail. It is deleted after `late_write_wait`, which is 12 s.
#[test]
fn a_dropped_member_keeps_its_node_while_a_late_create_can_arrive() {
    run_with_short_session(async |env| {
        env.other_client.create("/b", b"").await.unwrap();
        env.disconnect_at_next(OpCode::Create2, Lost::RequestHeldByStall);
        let stall_end = env.now() + Duration::from_millis(STALL_MS);

        drop(DoubleBarrier::new(&env.client, "/b", 1).unwrap().enter().await.unwrap());

        env.other_client.sleep_until(stall_end).await.unwrap();
        assert_eq!(env.ephemerals().len(), 1);
        env.sleep_ms(3_000).await;
        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

/// Waits until the double barrier `/b` has no member node from `round_end` or before. A node from
/// a late create would be newer, and would not prolong this wait.
async fn wait_until_members_are_gone(env: &TestEnv, round_end: Zxid) {
    let is_old_member = |name: &String| {
        let created = env.czxid(&format!("/b/{name}")).unwrap();
        // `ready` is not a member: it marks the barrier as open.
        name != "ready" && created <= round_end
    };
    while env.children("/b").iter().any(is_old_member) {
        env.sleep_ms(10).await;
    }
}

#[test]
fn a_holder_deletes_its_late_duplicate_again_after_a_restore() {
    for has_prefix in [false, true] {
        run_with_short_session(async |env| {
            env.other_client.create("/l", b"").await.unwrap();
            let lock = if has_prefix { prefixed_lock(&env.client) } else { Lock::new(&env.client, "/l").unwrap() };

            let held = with_restored_late_create(&env, async { lock.acquire().await.unwrap() }).await;

            assert_eq!(env.ephemerals(), [held.path()], "prefix: {has_prefix}");
        });
    }
}
