//! Recipes stay correct with *late writes*: a stalled server holds a request, the client reconnects
//! and continues, and only then is the request applied.
//!
//! For example, a holder's delete of `/l/n_0000000000` stalls. Suppose that the holder simply
//! resent it. The server would remove the empty container `/l`, and with it the sequence counter.
//! The next holder's node would get the same name, and the late delete would remove it. So a recipe
//! must make the late write fail, clean up after it, or wait until it can no longer arrive.
//!
//! The session timeout of `env.client` is 10 s. Counted from the lost write, a stall goes like
//! this:
//!
//! * At 0 s, the connection breaks. The client sends a new handshake to the stalled server, which
//!   holds that back too.
//! * At 2 s, the client abandons the handshake, and resumes its session on a new connection.
//! * At 10 s, [`with_late_write`] ends the stall. The old handshake moves the session back to the
//!   stalled server, so the leader accepts the write from there.
//! * At 12 s, calls stop waiting for the write. That is the default `late_write_wait`.

use smol::future::FutureExt;
use zk_proto::Zxid;

use crate::prelude::*;

const STALL_MS: u64 = 10_000;

/// Runs `work`, whose first `op` request arrives 10 s late. Then allows a minute for cleanup.
async fn with_late_write<T>(env: &TestEnv, op: OpCode, work: impl Future<Output = T>) -> T {
    env.disconnect_at_next(op, Lost::RequestHeldByStall);
    let stall = async {
        env.sleep_ms(STALL_MS).await;
        let now = env.now();
        env.server().end_stall(now);
    };
    let (result, ()) = zip(work, stall).await;
    env.sleep_ms(60_000).await;
    result
}

// Locks

/// Returns a lock whose node names have no unique part, so that a name can be reused.
pub(crate) fn prefixed_lock(client: &Client) -> Lock {
    Lock::new(client, "/l").unwrap().node_prefix("n_").unwrap()
}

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
            assert_eq!(held.transaction().set_data("/x", b"first", None).await, Err(Error::Lost));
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
        assert_eq!(env.client.set_data("/", b"").await, Err(Error::Lost));
        env.wait_for_retries().await;

        held.release().await.unwrap();
        let sent = env.requests().len();
        env.sleep_ms(60_000).await;

        assert_eq!(env.requests().len(), sent);
    });
}

// Work queues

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

// Barriers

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
                let guard = barrier.enter_timeout(SECOND * 5).await.unwrap().unwrap();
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
                theirs.enter_timeout(SECOND).await.unwrap()
            })
            .await;

            assert!(second_round_guard.is_none(), "dropped: {drops_guard}");
        });
    }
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

// Elections and groups

/// `proclaim` sets the data of the leader's node. It first waits until the previous call's write
/// can no longer arrive, even if that call was cancelled. So "ready" is written last.
#[test]
fn a_late_proclamation_does_not_replace_the_next_one() {
    // The reconnect takes 2 s, so a limit of 1 s cancels the first call.
    for (limit, is_in_time) in [(SECOND, false), (SECOND * 5, true)] {
        run_with_short_session(async |env| {
            let leader = LeaderLatch::new(&env.client, "/e").unwrap().campaign();
            let term = leader.gained().await.unwrap();

            with_late_write(&env, OpCode::SetData, async {
                assert_eq!(env.client.timeout(limit, leader.proclaim(&term, b"starting")).await.is_ok(), is_in_time);
                leader.proclaim(&term, b"ready").await.unwrap();
            })
            .await;

            assert_eq!(env.data(term.path()).unwrap(), "ready");
        });
    }
}

#[test]
fn cleanup_of_a_late_join_spares_the_clients_next_node() {
    // The first join creates `/g/me`, and the server stalls before it replies. The join is
    // cancelled, so the client deletes the node after the reconnect.
    //
    // The client got no reply, so it assumes that the create may still arrive, and keeps checking
    // `/g/me`. Meanwhile, the program creates `/g/me` again, with `create` or a second `join`. The
    // client must not mistake this node for the late one and delete it.
    for is_plain_create in [false, true] {
        run_with_short_session(async |env| {
            env.other_client.create("/g", b"").await.unwrap();
            let join = || Group::new(&env.client, "/g").unwrap().join("me", "address").unwrap();
            env.disconnect_at_next(OpCode::Create2, Lost::ReplyThenServerStalls);
            let cancelled_join = join();
            // Cancel after the create was sent, and before the reconnect at 2 s.
            env.sleep_ms(100).await;
            drop(cancelled_join);
            let _second_join = (!is_plain_create).then(join);
            // At 8 s, the first node is deleted, but the client still expects late writes.
            env.sleep_ms(8_000).await;
            if is_plain_create {
                env.client.create("/g/me", "address").ephemeral().await.unwrap();
            }
            let created = env.czxid("/g/me").unwrap();

            env.sleep_ms(60_000).await;

            assert_eq!(env.czxid("/g/me"), Some(created));
        });
    }
}

// Kept nodes

/// After `remove`, the client still deletes any node that a late create makes.
#[test]
fn a_late_create_does_not_leave_a_kept_node_after_its_removal() {
    for mode in [KeptMode::Persistent, KeptMode::Ephemeral, KeptMode::EphemeralSequential] {
        run_with_short_session(async |env| {
            env.other_client.create("/k", b"").await.unwrap();

            with_late_write(&env, OpCode::Create2, async {
                let kept = KeptNode::new(&env.client, "/k/n").unwrap().mode(mode).keep();
                kept.established().await.unwrap();
                kept.remove().await.unwrap();
                // Recreating the parent resets its sequence counter, so a late sequential create
                // reuses the name of the removed node. The client must delete that name again.
                env.other_client.multi().delete("/k", None).create("/k", b"").await.unwrap();
            })
            .await;

            assert_eq!(env.children("/k"), [""; 0], "{mode:?}");
        });
    }
}

/// If `remove` resent its delete, another client could recreate the node, and the late delete would
/// remove that successor. So `remove` waits, and the old node stays until the late delete arrives.
#[test]
fn a_late_removal_of_a_kept_node_spares_its_successor() {
    for mode in [KeptMode::Persistent, KeptMode::Ephemeral] {
        run_with_short_session(async |env| {
            let kept = KeptNode::new(&env.client, "/k").unwrap().mode(mode).keep();
            kept.established().await.unwrap();
            let successor = async {
                while env.other_client.create("/k", b"next").await.is_err() {
                    env.sleep_ms(500).await;
                }
            };

            let (removed, ()) = with_late_write(&env, OpCode::Delete, zip(kept.remove(), successor)).await;

            assert_eq!((removed, env.data("/k")), (Ok(()), Some("next".into())), "{mode:?}");
        });
    }
}

/// A refused retry does not prove that the first create has failed. A client that assumed so would
/// skip the cleanup, and the node of the late create would stay until the session ends.
#[test]
fn a_late_create_of_a_removed_kept_node_is_deleted_even_if_the_retry_was_refused() {
    for mode in [KeptMode::Ephemeral, KeptMode::EphemeralSequential] {
        run_with_short_session(async |env| {
            with_late_write(&env, OpCode::Create2, async {
                let kept = KeptNode::new(&env.client, "/n").unwrap().mode(mode).keep();
                let_task_start(&env).await;
                // This affects only the retries. The stalled server already holds the first create.
                env.refuse_all(&[OpCode::Create2], ErrorCode::QuotaExceeded);
                assert_eq!(kept.established().await.unwrap_err().code(), Some(ErrorCode::QuotaExceeded));
                kept.remove().await.unwrap();
            })
            .await;

            // The late create has made a node after `remove`, and the client has deleted it.
            assert_eq!(env.sent_count(OpCode::Delete), 1, "{mode:?}");
            assert_eq!(env.ephemerals(), [""; 0], "{mode:?}");
        });
    }
}

/// With `OnForeign::Fail`, a `KeptNode` reports an error if another session owns its path, as
/// happens to the resent create here. The other client then deletes its node, and the late create
/// succeeds. The `KeptNode` must recognize the new node as its own.
#[test]
fn a_kept_node_adopts_its_late_create_after_a_conflict() {
    run_with_short_session(async |env| {
        let kept = with_late_write(&env, OpCode::Create2, async {
            let kept = KeptNode::new(&env.client, "/n").unwrap().on_foreign(OnForeign::Fail).keep();
            let_task_start(&env).await;
            env.other_client.create("/n", b"").ephemeral().await.unwrap();
            assert_eq!(kept.established().await.unwrap_err().code(), Some(ErrorCode::NodeExists));
            env.other_client.delete("/n").await.unwrap();
            kept
        })
        .await;

        assert!(kept.presence().is_some());
        assert_eq!(env.ephemerals(), ["/n"]);
    });
}

/// Lets a recipe's background task send its first request.
async fn let_task_start(env: &TestEnv) {
    env.sleep_ms(1).await;
}

// Idempotent calls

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

// Updates of a value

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
                assert!(exact.run(|_| Change::set("once")).await.unwrap().applied().is_some());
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

            assert_eq!(added.unwrap().map(|counted| counted.after), Outcome::Applied(1), "{fault:?}");
            assert_eq!(number.get().await.unwrap(), 1, "{fault:?}");
            assert_eq!(env.ephemerals(), [""; 0], "{fault:?}");
        });
    }
}

/// Retrying a versioned `setData` is safe: the new version makes the late write fail. But a late
/// create could succeed once the node is deleted again, and a late delete once it is recreated. So
/// `update` retries neither, and reports an unknown outcome.
#[test]
fn an_update_retries_a_late_write_only_if_it_increments_a_version() {
    run_with_short_session(async |env| {
        // Returns the outcome, and the node's version after the late write has arrived.
        let stalled_update = async |change: Change| {
            let outcome = with_late_write(&env, OpCode::Multi, update(&env.client, "/x", |_| change.clone())).await;
            (outcome.unwrap().map(drop), env.other_client.exists("/x").await.unwrap().map(|stat| stat.version))
        };

        // A create, a `setData` and a delete. Each is applied exactly once.
        assert_eq!(stalled_update(Change::set("new")).await, (Outcome::Unknown, Some(0)));
        assert_eq!(stalled_update(Change::set("changed")).await, (Outcome::Applied(()), Some(1)));
        assert_eq!(stalled_update(Change::Delete).await, (Outcome::Unknown, None));
    });
}

#[test]
fn a_transaction_retries_a_late_write_only_if_it_increments_a_version() {
    run_with_short_session(async |env| {
        // As in the test above: the first round creates `/x`, and the second sets its data.
        for (expected, version) in [(Outcome::Unknown, 0), (Outcome::Applied(()), 1)] {
            let write = transact(&env.client, RetryPolicy::default(), async |transaction: &mut Transaction| {
                transaction.write("/x", "data")
            });

            assert_eq!(with_late_write(&env, OpCode::Multi, write).await, Ok(expected));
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

        assert_eq!(added.unwrap().map(|counted| counted.after), Outcome::Applied(1));
        assert_eq!(number.get().await.unwrap(), 1);
    });
}

// Several recipes

/// A write that the server applied before it stalled cannot arrive late. A call that finds its
/// write applied must return after the reconnect (2 s), and not after `late_write_wait` (12 s).
///
/// `Barrier::set` is not among these calls. Its node does not show which client created it, so it
/// cannot find its write applied, and always waits after a stall.
#[test]
fn no_call_waits_for_a_write_that_is_already_applied() {
    run_with_short_session(async |env| {
        let client = &env.client;
        let kept = KeptNode::new(client, "/k").unwrap().mode(KeptMode::Persistent).keep();
        kept.established().await.unwrap();
        client.create("/d", b"").await.unwrap();
        let barrier = Barrier::new(client, "/b").unwrap();
        let double = DoubleBarrier::new(client, "/d", 1).unwrap();
        // Gives `barrier.remove()` a node to delete.
        barrier.set().await.unwrap();
        // Each call, with the operation whose reply it loses. A call starts only when the loop
        // awaits it.
        let calls = [
            (OpCode::Delete, kept.remove().boxed_local()),
            (OpCode::Delete, async { barrier.remove().await.map(drop) }.boxed_local()),
            (OpCode::Create2, async { double.enter().await?.leave().await }.boxed_local()),
            (OpCode::Delete, async { prefixed_lock(client).acquire().await?.release().await }.boxed_local()),
        ];
        for (index, (op, call)) in calls.into_iter().enumerate() {
            // Keep the previous call's stall from affecting this one.
            env.sleep_ms(60_000).await;
            env.disconnect_at_next(op, Lost::ReplyThenServerStalls);

            let took = timed(&env, async { call.await.unwrap() }).await;

            assert_eq!(took.as_secs(), 2, "call {index} takes as long as the reconnect");
            let now = env.now();
            env.server().end_stall(now);
        }
    });
}
