//! Recipes stay correct with *late writes*: a stalled server holds a request, the client reconnects
//! and continues, and only then is the request applied.
//!
//! Each test runs in a [`Scene`]: clients and an in-memory server, in virtual time.
//!
//! Faults affect only `scene.client`; `scene.other` is a second client. `run_with_short_session`
//! gives `scene.client` a session timeout of 10 s instead of 60 s.
//!
//! `lose_next(op, ..)` breaks the connection at the next request of `op`. With `RequestInStall`,
//! the request is applied at `end_stall`. With `ReplyInStall`, it is applied at once but not
//! answered.

use smol::future::FutureExt;

use crate::prelude::*;

/// Runs `work`, whose first request of this operation is applied 10 s late.
async fn with_late_write<T>(scene: &Scene, op: OpCode, work: impl Future<Output = T>) -> T {
    scene.lose_next(op, Lost::RequestInStall);
    let stall = async {
        scene.sleep_ms(10_000).await;
        let now = scene.now();
        scene.server().end_stall(now);
    };
    let (result, ()) = zip(work, stall).await;
    scene.sleep_ms(60_000).await;
    result
}

/// Returns a lock whose node names have no unique part, so that a name can be reused.
pub(crate) fn prefixed_lock(client: &Client) -> Lock {
    Lock::new(client, "/l").unwrap().node_prefix("n_").unwrap()
}

/// Passes the lock to the other client, whose node gets the same name.
async fn hand_over(scene: &Scene, held: LockGuard) -> LockGuard {
    let path = held.path().to_owned();
    held.release().await.unwrap();
    // Deleting the parent resets its sequence counter. A server does this to empty containers.
    scene.other.delete("/l").await.unwrap();
    let next = prefixed_lock(&scene.other).acquire().await.unwrap();
    assert_eq!(next.path(), path);
    next
}

#[test]
fn a_late_release_leaves_the_next_holder_of_that_name_alone() {
    run_with_short_session(async |scene| {
        let held = prefixed_lock(&scene.client).acquire().await.unwrap();

        let next = with_late_write(&scene, OpCode::Delete, hand_over(&scene, held)).await;

        assert_eq!(next.status(), LockStatus::Held);
    });
}

#[test]
fn a_late_transaction_does_not_overwrite_the_next_holder_of_that_name() {
    run_with_short_session(async |scene| {
        scene.other.create("/x", b"").await.unwrap();
        let held = prefixed_lock(&scene.client).acquire().await.unwrap();

        let _next = with_late_write(&scene, OpCode::Multi, async {
            assert_eq!(held.transaction().set_data("/x", b"first", None).await, Err(Error::Lost));
            let next = hand_over(&scene, held).await;
            next.transaction().set_data("/x", b"next", None).await.unwrap();
            next
        })
        .await;

        assert_eq!(scene.data("/x").unwrap(), "next");
    });
}

#[test]
fn a_release_waits_only_if_names_are_reused_and_a_server_stalled() {
    #[derive(Debug)]
    struct Case {
        is_prefixed: bool,
        loss: Lost,
        release_secs: u64,
    }
    // Reconnecting past the stalled server takes 2 s. With reusable names, the release also waits
    // until the late delete can no longer arrive (`late_write_wait`, 12 s).
    let cases = [
        Case { is_prefixed: true, loss: Lost::RequestInStall, release_secs: 12 },
        Case { is_prefixed: true, loss: Lost::Request, release_secs: 0 },
        Case { is_prefixed: false, loss: Lost::RequestInStall, release_secs: 2 },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { is_prefixed, loss, release_secs } = case;
        run_with_short_session(async |scene| {
            let lock = if is_prefixed { prefixed_lock(&scene.client) } else { Lock::new(&scene.client, "/l").unwrap() };
            let held = lock.acquire().await.unwrap();
            scene.sleep_ms(2_000).await;
            scene.lose_next(OpCode::Delete, loss);

            let took = timed(&scene, async { held.release().await.unwrap() }).await;

            assert_eq!(took.as_secs(), release_secs);
            assert_eq!(scene.ephemerals(), [""; 0]);
        });
    }
}

#[test]
fn a_late_nack_leaves_the_next_claim_alone() {
    run_with_short_session(async |scene| {
        let [first, second] = [&scene.client, &scene.other].map(|client| WorkQueue::new(client, "/q").unwrap());
        assert_eq!(first.put(b"job").await, Ok(Put::Done));
        let delivery = first.take().await.unwrap();

        let (nacked, next) = with_late_write(&scene, OpCode::Delete, zip(delivery.nack(), second.take())).await;

        assert_eq!(nacked, Ok(()));
        assert_eq!(next.unwrap().ack().await, Ok(Settled::Done));
    });
}

#[test]
fn a_late_write_does_not_undo_the_next_change_of_a_barrier() {
    run_with_short_session(async |scene| {
        let [ours, theirs] = [&scene.client, &scene.other].map(|client| Barrier::new(client, "/b").unwrap());

        with_late_write(&scene, OpCode::Create2, async {
            ours.set().await.unwrap();
            assert_eq!(theirs.remove().await, Ok(true));
        })
        .await;
        assert_eq!(theirs.is_set().await, Ok(false));

        theirs.set().await.unwrap();
        with_late_write(&scene, OpCode::Delete, async {
            assert_eq!(ours.remove().await, Ok(true));
            theirs.set().await.unwrap();
        })
        .await;
        assert_eq!(theirs.is_set().await, Ok(true));
    });
}

#[test]
fn a_member_that_has_left_does_not_count_in_the_next_round_of_a_double_barrier() {
    for is_dropped in [false, true] {
        run_with_short_session(async |scene| {
            scene.other.create("/b", b"").await.unwrap();
            let [ours, theirs] =
                [&scene.client, &scene.other].map(|client| DoubleBarrier::new(client, "/b", 2).unwrap());
            let pass = async |barrier: &DoubleBarrier| {
                let inside = barrier.enter_timeout(SECOND * 5).await.unwrap().unwrap();
                if !is_dropped {
                    inside.leave().await.unwrap();
                }
            };
            let stall_end = scene.now() + SECOND * 10;

            let entered_alone = with_late_write(&scene, OpCode::Create2, async {
                zip(pass(&ours), pass(&theirs)).await;
                let round = scene.zxid();
                scene.other.sleep_until(stall_end).await.unwrap();
                // Wait until the first round's member nodes are gone, or `theirs` would join that
                // round.
                while scene
                    .children("/b")
                    .iter()
                    .any(|name| name != "ready" && scene.czxid(&format!("/b/{name}")) <= Some(round))
                {
                    scene.sleep_ms(10).await;
                }
                theirs.enter_timeout(SECOND).await.unwrap()
            })
            .await;

            // The late create must not count as the second member.
            assert!(entered_alone.is_none(), "dropped: {is_dropped}");
        });
    }
}

#[test]
fn an_ack_that_may_be_applied_late_still_reports_a_deleted_item() {
    run_with_short_session(async |scene| {
        let queue = WorkQueue::new(&scene.client, "/q").unwrap();
        assert_eq!(queue.put(b"job").await, Ok(Put::Done));
        let delivery = queue.take().await.unwrap();
        scene.other.delete(delivery.item().path()).await.unwrap();

        assert_eq!(with_late_write(&scene, OpCode::Multi, delivery.ack()).await, Ok(Settled::Gone));
    });
}

#[test]
fn a_late_proclamation_does_not_replace_the_next_one() {
    // `proclaim` sets the data of the leader's node. The reconnect takes 2 s, so a limit of 1 s
    // ends the first call early.
    for (limit, is_in_time) in [(SECOND, false), (SECOND * 5, true)] {
        run_with_short_session(async |scene| {
            let leader = LeaderLatch::new(&scene.client, "/e").unwrap().campaign();
            let term = leader.gained().await.unwrap();

            with_late_write(&scene, OpCode::SetData, async {
                assert_eq!(scene.client.timeout(limit, leader.proclaim(&term, b"starting")).await.is_ok(), is_in_time);
                leader.proclaim(&term, b"ready").await.unwrap();
            })
            .await;

            assert_eq!(scene.data(term.path()).unwrap(), "ready");
        });
    }
}

#[test]
fn a_late_create_does_not_leave_a_kept_node_after_its_removal() {
    for mode in [KeptMode::Persistent, KeptMode::Ephemeral, KeptMode::EphemeralSequential] {
        run_with_short_session(async |scene| {
            scene.other.create("/k", b"").await.unwrap();

            with_late_write(&scene, OpCode::Create2, async {
                let kept = KeptNode::new(&scene.client, "/k/n").unwrap().mode(mode).keep();
                kept.established().await.unwrap();
                kept.remove().await.unwrap();
                // Resets the sequence counter.
                scene.other.multi().delete("/k", None).create("/k", b"").await.unwrap();
            })
            .await;

            assert_eq!(scene.children("/k"), [""; 0], "{mode:?}");
        });
    }
}

#[test]
fn an_exact_update_does_not_bring_a_deleted_node_back() {
    for has_parent in [false, true] {
        run_with_short_session(async |scene| {
            // With its write, an exactly-once update creates a marker node below `/x-ops`. After a
            // lost reply, the marker shows whether the write was applied.
            if has_parent {
                scene.other.create("/x-ops", b"").await.unwrap();
            }
            let exact = Update::new(&scene.client, "/x").unwrap().effect(Effect::ExactlyOnce);

            with_late_write(&scene, OpCode::Multi, async {
                assert!(exact.run(|_| Change::set("once")).await.unwrap().applied().is_some());
                scene.other.delete("/x").await.unwrap();
            })
            .await;

            assert_eq!(scene.data("/x"), None);
            assert_eq!(scene.ephemerals(), [""; 0]);
        });
    }
}

#[test]
fn an_exact_update_is_applied_once_whichever_write_creates_its_marker() {
    // An exact update creates a *marker* node with its write. After the stall, the client sends a
    // second create for that marker, which gets `fault`. If it is throttled, the late write creates
    // the marker. If only its reply is lost, the second create does.
    for fault in [Fault::Refuse(ErrorCode::ThrottledOp), Fault::Lose(Lost::Reply)] {
        run_with_short_session(async |scene| {
            scene.other.create("/n-ops", b"").await.unwrap();
            let number = AtomicNumber::new(&scene.client, "/n").unwrap().effect(Effect::ExactlyOnce);
            let disturb = async {
                scene.sleep_ms(1_000).await;
                scene.set_fault_filter(move |_, request| (request.op == OpCode::Create2).then_some(fault));
                scene.sleep_ms(9_500).await;
                scene.clear_fault_filter();
            };

            let (added, ()) = with_late_write(&scene, OpCode::Multi, zip(number.add(1), disturb)).await;

            assert_eq!(added.unwrap().map(|counted| counted.after), Outcome::Applied(1), "{fault:?}");
            assert_eq!(number.get().await.unwrap(), 1, "{fault:?}");
            assert_eq!(scene.ephemerals(), [""; 0], "{fault:?}");
        });
    }
}

/// Retrying a versioned `setData` is safe: the new version makes the late write fail. A create or
/// delete has no such protection, so its outcome stays unknown.
#[test]
fn an_update_retries_a_late_write_only_if_it_increments_a_version() {
    run_with_short_session(async |scene| {
        let change = async |change: Change| {
            let outcome = with_late_write(&scene, OpCode::Multi, update(&scene.client, "/x", |_| change.clone())).await;
            (outcome.unwrap().map(drop), scene.other.exists("/x").await.unwrap().map(|stat| stat.version))
        };

        assert_eq!(change(Change::set("new")).await, (Outcome::Unknown, Some(0)));
        assert_eq!(change(Change::set("changed")).await, (Outcome::Applied(()), Some(1)));
        assert_eq!(change(Change::Delete).await, (Outcome::Unknown, None));
    });
}

#[test]
fn a_transaction_retries_a_late_write_only_if_it_increments_a_version() {
    run_with_short_session(async |scene| {
        for (expected, version) in [(Outcome::Unknown, 0), (Outcome::Applied(()), 1)] {
            let write = transact(&scene.client, RetryPolicy::default(), async |transaction: &mut Transaction| {
                transaction.write("/x", "data")
            });

            assert_eq!(with_late_write(&scene, OpCode::Multi, write).await, Ok(expected));
            assert_eq!(scene.other.exists("/x").await.unwrap().unwrap().version, version);
        }
    });
}

#[test]
fn the_first_addition_to_a_number_is_applied_once() {
    run_with_short_session(async |scene| {
        let number = AtomicNumber::new(&scene.client, "/n").unwrap();

        let added = with_late_write(&scene, OpCode::Multi, number.add(1)).await;

        assert_eq!(added.unwrap().map(|counted| counted.after), Outcome::Applied(1));
        assert_eq!(number.get().await.unwrap(), 1);
    });
}

#[test]
fn no_call_waits_for_a_write_that_is_already_applied() {
    run_with_short_session(async |scene| {
        let client = &scene.client;
        let kept = KeptNode::new(client, "/k").unwrap().mode(KeptMode::Persistent).keep();
        kept.established().await.unwrap();
        client.create("/d", b"").await.unwrap();
        let barrier = Barrier::new(client, "/b").unwrap();
        let double = DoubleBarrier::new(client, "/d", 1).unwrap();
        // `Barrier::set` is not tested below. Its node does not show which client created it, so
        // the call cannot tell that its own write was applied.
        barrier.set().await.unwrap();
        let calls = [
            (OpCode::Delete, kept.remove().boxed_local()),
            (OpCode::Delete, async { barrier.remove().await.map(drop) }.boxed_local()),
            (OpCode::Create2, async { double.enter().await?.leave().await }.boxed_local()),
            (OpCode::Delete, async { prefixed_lock(client).acquire().await?.release().await }.boxed_local()),
        ];
        for (index, (op, call)) in calls.into_iter().enumerate() {
            scene.sleep_ms(60_000).await;
            scene.lose_next(op, Lost::ReplyInStall);

            let took = timed(&scene, async { call.await.unwrap() }).await;

            assert_eq!(took.as_secs(), 2, "call {index} takes as long as the reconnect");
            let now = scene.now();
            scene.server().end_stall(now);
        }
    });
}

#[test]
fn a_late_removal_of_a_kept_node_spares_its_successor() {
    for mode in [KeptMode::Persistent, KeptMode::Ephemeral] {
        run_with_short_session(async |scene| {
            let kept = KeptNode::new(&scene.client, "/k").unwrap().mode(mode).keep();
            kept.established().await.unwrap();
            let successor = async {
                while scene.other.create("/k", b"next").await.is_err() {
                    scene.sleep_ms(500).await;
                }
            };

            let (removed, ()) = with_late_write(&scene, OpCode::Delete, zip(kept.remove(), successor)).await;

            assert_eq!((removed, scene.data("/k")), (Ok(()), Some("next".into())), "{mode:?}");
        });
    }
}

#[test]
fn setting_a_barrier_succeeds_if_the_request_timeout_ends_the_wait() {
    run_with(
        |builder| builder.session_timeout(SECOND * 10).request_timeout(SECOND * 5),
        async |scene| {
            let barrier = Barrier::new(&scene.client, "/b").unwrap();
            scene.lose_next(OpCode::Create2, Lost::RequestInStall);

            let took = timed(&scene, async { barrier.set().await.unwrap() }).await;

            assert_eq!(took, SECOND * 5);
            assert_eq!(barrier.is_set().await, Ok(true));
        },
    );
}

#[test]
fn cleanup_of_a_late_join_spares_the_clients_next_node() {
    // The next `/g/me` comes from a plain `create` or from a second `join`.
    for is_plain in [false, true] {
        run_with_short_session(async |scene| {
            scene.other.create("/g", b"").await.unwrap();
            let join = || Group::new(&scene.client, "/g").unwrap().join("me", "address").unwrap();
            scene.lose_next(OpCode::Create2, Lost::ReplyInStall);
            let given_up = join();
            scene.sleep_ms(100).await;
            drop(given_up);
            let _next = (!is_plain).then(join);
            scene.sleep_ms(8_000).await;
            if is_plain {
                scene.client.create("/g/me", "address").ephemeral().await.unwrap();
            }
            let created = scene.czxid("/g/me").unwrap();

            scene.sleep_ms(60_000).await;

            assert_eq!(scene.czxid("/g/me"), Some(created));
        });
    }
}

#[test]
fn a_late_create_of_a_removed_kept_node_is_deleted_even_if_the_retry_was_refused() {
    for mode in [KeptMode::Ephemeral, KeptMode::EphemeralSequential] {
        run_with_short_session(async |scene| {
            with_late_write(&scene, OpCode::Create2, async {
                let kept = KeptNode::new(&scene.client, "/n").unwrap().mode(mode).keep();
                scene.sleep_ms(1).await;
                scene.refuse_all(&[OpCode::Create2], ErrorCode::QuotaExceeded);
                assert_eq!(kept.established().await.unwrap_err().code(), Some(ErrorCode::QuotaExceeded));
                kept.remove().await.unwrap();
            })
            .await;

            assert_eq!(scene.sent_count(OpCode::Delete), 1, "{mode:?}");
            assert_eq!(scene.ephemerals(), [""; 0], "{mode:?}");
        });
    }
}

#[test]
fn a_kept_node_adopts_its_late_create_after_a_conflict() {
    run_with_short_session(async |scene| {
        let kept = with_late_write(&scene, OpCode::Create2, async {
            let kept = KeptNode::new(&scene.client, "/n").unwrap().on_foreign(OnForeign::Fail).keep();
            scene.sleep_ms(1).await;
            scene.other.create("/n", b"").ephemeral().await.unwrap();
            assert_eq!(kept.established().await.unwrap_err().code(), Some(ErrorCode::NodeExists));
            scene.other.delete("/n").await.unwrap();
            kept
        })
        .await;

        assert!(kept.presence().is_some());
        assert_eq!(scene.ephemerals(), ["/n"]);
    });
}
