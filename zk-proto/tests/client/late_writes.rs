//! Writes that a stalled server delivers after the client has gone on elsewhere.

use smol::future::FutureExt;

use crate::{
    load::{run_short, timed},
    network::server::Loss::{self, ReplyInStall, RequestInStall},
    prelude::*,
};

/// Loses the next request of this operation.
pub(crate) fn lose_next(scene: &Scene, op: OpCode, loss: Loss) {
    let mut fault = Some(Fault::Lose(loss));
    scene.set_filter(move |_, request| fault.take_if(|_| request.op == op));
}

/// Runs `work`, whose first request of this operation lands 10 s late.
async fn with_late<T>(scene: &Scene, op: OpCode, work: impl Future<Output = T>) -> T {
    lose_next(scene, op, RequestInStall);
    let stall = async {
        scene.sleep(10_000).await;
        let now = scene.now();
        scene.server().end_stall(now);
    };
    let (result, ()) = zip(work, stall).await;
    scene.sleep(60_000).await;
    result
}

pub(crate) fn named_lock(client: &Client) -> Lock {
    Lock::new(client, "/l").unwrap().node_prefix("n_").unwrap()
}

/// Passes the lock to the other client, whose node gets the same name.
async fn pass_on(scene: &Scene, held: LockGuard) -> LockGuard {
    let path = held.path().to_owned();
    held.release().await.unwrap();
    // A server deletes an empty container in the same way.
    scene.other.delete("/l").await.unwrap();
    let next = named_lock(&scene.other).acquire().await.unwrap();
    assert_eq!(next.path(), path);
    next
}

#[test]
fn a_late_release_leaves_the_next_holder_of_that_name_alone() {
    run_short(async |scene| {
        let held = named_lock(&scene.client).acquire().await.unwrap();

        let next = with_late(&scene, OpCode::Delete, pass_on(&scene, held)).await;

        assert_eq!(next.status(), LockStatus::Held);
    });
}

#[test]
fn a_late_transaction_does_not_overwrite_the_next_holder_of_that_name() {
    run_short(async |scene| {
        scene.other.create("/x", b"").await.unwrap();
        let held = named_lock(&scene.client).acquire().await.unwrap();

        let _next = with_late(&scene, OpCode::Multi, async {
            assert_eq!(held.transaction().set_data("/x", b"first", None).await, Err(Error::Lost));
            let next = pass_on(&scene, held).await;
            next.transaction().set_data("/x", b"next", None).await.unwrap();
            next
        })
        .await;

        assert_eq!(scene.data("/x").unwrap(), "next");
    });
}

#[test]
fn a_release_waits_only_for_a_shared_name_and_an_abandoned_handshake() {
    for (is_named, loss, seconds) in [(true, RequestInStall, 12), (true, Loss::Request, 0), (false, RequestInStall, 2)]
    {
        run_short(async |scene| {
            let lock = if is_named { named_lock(&scene.client) } else { Lock::new(&scene.client, "/l").unwrap() };
            let held = lock.acquire().await.unwrap();
            scene.sleep(2_000).await;
            lose_next(&scene, OpCode::Delete, loss);

            let took = timed(&scene, async { held.release().await.unwrap() }).await;

            assert_eq!((took.as_secs(), scene.ephemerals()), (seconds, vec![]), "{is_named}, {loss:?}");
        });
    }
}

#[test]
fn a_late_nack_leaves_the_next_claim_alone() {
    run_short(async |scene| {
        let [first, second] = [&scene.client, &scene.other].map(|client| WorkQueue::new(client, "/q").unwrap());
        assert_eq!(first.put(b"job").await, Ok(Put::Done));
        let delivery = first.take().await.unwrap();

        let (nacked, next) = with_late(&scene, OpCode::Delete, zip(delivery.nack(), second.take())).await;

        assert_eq!((nacked, next.unwrap().ack().await), (Ok(()), Ok(Settled::Done)));
    });
}

#[test]
fn a_late_write_does_not_undo_the_next_change_of_a_barrier() {
    run_short(async |scene| {
        let [ours, theirs] = [&scene.client, &scene.other].map(|client| Barrier::new(client, "/b").unwrap());

        with_late(&scene, OpCode::Create2, async {
            ours.set().await.unwrap();
            assert_eq!(theirs.remove().await, Ok(true));
        })
        .await;
        assert_eq!(theirs.is_set().await, Ok(false));

        theirs.set().await.unwrap();
        with_late(&scene, OpCode::Delete, async {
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
        run_short(async |scene| {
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

            let alone = with_late(&scene, OpCode::Create2, async {
                zip(pass(&ours), pass(&theirs)).await;
                let round = scene.zxid();
                scene.other.sleep_until(stall_end).await.unwrap();
                // Until the first member is gone, another one would join its round.
                while scene
                    .children("/b")
                    .iter()
                    .any(|name| name != "ready" && scene.created(&format!("/b/{name}")) <= Some(round))
                {
                    scene.sleep(10).await;
                }
                theirs.enter_timeout(SECOND).await.unwrap()
            })
            .await;

            assert!(alone.is_none(), "dropped: {is_dropped}");
        });
    }
}

#[test]
fn an_ack_that_may_land_late_still_reports_a_deleted_item() {
    run_short(async |scene| {
        let queue = WorkQueue::new(&scene.client, "/q").unwrap();
        assert_eq!(queue.put(b"job").await, Ok(Put::Done));
        let delivery = queue.take().await.unwrap();
        scene.other.delete(delivery.item().path()).await.unwrap();

        assert_eq!(with_late(&scene, OpCode::Multi, delivery.ack()).await, Ok(Settled::Gone));
    });
}

#[test]
fn a_late_proclamation_does_not_replace_the_next_one() {
    for (limit, is_in_time) in [(SECOND, false), (SECOND * 5, true)] {
        run_short(async |scene| {
            let leader = LeaderLatch::new(&scene.client, "/e").unwrap().campaign();
            let term = leader.gained().await.unwrap();

            with_late(&scene, OpCode::SetData, async {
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
        run_short(async |scene| {
            scene.other.create("/k", b"").await.unwrap();

            with_late(&scene, OpCode::Create2, async {
                let kept = KeptNode::new(&scene.client, "/k/n").unwrap().mode(mode).keep();
                kept.established().await.unwrap();
                kept.remove().await.unwrap();
                // The numbers begin again.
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
        run_short(async |scene| {
            if has_parent {
                scene.other.create("/x-ops", b"").await.unwrap();
            }
            let exact = Update::new(&scene.client, "/x").unwrap().effect(Effect::ExactlyOnce);

            with_late(&scene, OpCode::Multi, async {
                assert!(exact.run(|_| Change::set("once")).await.unwrap().applied().is_some());
                scene.other.delete("/x").await.unwrap();
            })
            .await;

            assert_eq!((scene.data("/x"), scene.ephemerals()), (None, vec![]));
        });
    }
}

#[test]
fn an_exact_update_is_applied_once_whichever_write_creates_its_marker() {
    // While the second write is throttled, the first one lands.
    for fault in [Fault::Refuse(ErrorCode::ThrottledOp), Fault::Lose(Loss::Reply)] {
        run_short(async |scene| {
            scene.other.create("/n-ops", b"").await.unwrap();
            let number = AtomicNumber::new(&scene.client, "/n").unwrap().effect(Effect::ExactlyOnce);
            let disturb = async {
                scene.sleep(1_000).await;
                scene.set_filter(move |_, request| (request.op == OpCode::Create2).then_some(fault));
                scene.sleep(9_500).await;
                scene.stop_refusing();
            };

            let (added, ()) = with_late(&scene, OpCode::Multi, zip(number.add(1), disturb)).await;

            assert_eq!(added.unwrap().map(|counted| counted.after), Outcome::Applied(1), "{fault:?}");
            assert_eq!((number.get().await.unwrap(), scene.ephemerals()), (1, vec![]), "{fault:?}");
        });
    }
}

#[test]
fn an_update_repeats_a_late_write_only_if_that_raises_a_version() {
    run_short(async |scene| {
        let change = async |change: Change| {
            let outcome = with_late(&scene, OpCode::Multi, update(&scene.client, "/x", |_| change.clone())).await;
            (outcome.unwrap().map(drop), scene.other.exists("/x").await.unwrap().map(|stat| stat.version))
        };

        assert_eq!(change(Change::set("new")).await, (Outcome::Unknown, Some(0)));
        assert_eq!(change(Change::set("changed")).await, (Outcome::Applied(()), Some(1)));
        assert_eq!(change(Change::Delete).await, (Outcome::Unknown, None));
    });
}

#[test]
fn a_transaction_repeats_a_late_write_only_if_that_raises_a_version() {
    run_short(async |scene| {
        for (expected, version) in [(Outcome::Unknown, 0), (Outcome::Applied(()), 1)] {
            let write = transact(&scene.client, RetryPolicy::default(), async |transaction: &mut Transaction| {
                transaction.write("/x", "data")
            });

            assert_eq!(with_late(&scene, OpCode::Multi, write).await, Ok(expected));
            assert_eq!(scene.other.exists("/x").await.unwrap().unwrap().version, version);
        }
    });
}

#[test]
fn the_first_addition_to_a_number_is_applied_once() {
    run_short(async |scene| {
        let number = AtomicNumber::new(&scene.client, "/n").unwrap();

        let added = with_late(&scene, OpCode::Multi, number.add(1)).await;

        assert_eq!(
            (added.unwrap().map(|counted| counted.after), number.get().await.unwrap()),
            (Outcome::Applied(1), 1)
        );
    });
}

#[test]
fn no_call_waits_for_a_write_that_has_landed() {
    run_short(async |scene| {
        let client = &scene.client;
        let kept = KeptNode::new(client, "/k").unwrap().mode(KeptMode::Persistent).keep();
        kept.established().await.unwrap();
        client.create("/d", b"").await.unwrap();
        let barrier = Barrier::new(client, "/b").unwrap();
        let double = DoubleBarrier::new(client, "/d", 1).unwrap();
        // Its create is not among the calls: no node shows which client has set a barrier.
        barrier.set().await.unwrap();
        let calls = [
            (OpCode::Delete, kept.remove().boxed_local()),
            (OpCode::Delete, async { barrier.remove().await.map(drop) }.boxed_local()),
            (OpCode::Create2, async { double.enter().await?.leave().await }.boxed_local()),
            (OpCode::Delete, async { named_lock(client).acquire().await?.release().await }.boxed_local()),
        ];
        for (index, (op, call)) in calls.into_iter().enumerate() {
            scene.sleep(60_000).await;
            lose_next(&scene, op, ReplyInStall);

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
        run_short(async |scene| {
            let kept = KeptNode::new(&scene.client, "/k").unwrap().mode(mode).keep();
            kept.established().await.unwrap();
            let successor = async {
                while scene.other.create("/k", b"next").await.is_err() {
                    scene.sleep(500).await;
                }
            };

            let (removed, ()) = with_late(&scene, OpCode::Delete, zip(kept.remove(), successor)).await;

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
            lose_next(&scene, OpCode::Create2, RequestInStall);

            let took = timed(&scene, async { barrier.set().await.unwrap() }).await;

            assert_eq!((took, barrier.is_set().await), (SECOND * 5, Ok(true)));
        },
    );
}

#[test]
fn the_sweep_for_a_late_membership_leaves_the_clients_next_node_alone() {
    for is_plain in [false, true] {
        run_short(async |scene| {
            scene.other.create("/g", b"").await.unwrap();
            let join = || Group::new(&scene.client, "/g").unwrap().join("me", "address").unwrap();
            lose_next(&scene, OpCode::Create2, ReplyInStall);
            let given_up = join();
            scene.sleep(100).await;
            drop(given_up);
            let _next = (!is_plain).then(join);
            scene.sleep(8_000).await;
            if is_plain {
                scene.client.create("/g/me", "address").ephemeral().await.unwrap();
            }
            let created = scene.created("/g/me").unwrap();

            scene.sleep(60_000).await;

            assert_eq!(scene.created("/g/me"), Some(created));
        });
    }
}

#[test]
fn a_kept_node_whose_repeat_was_refused_is_swept_after_its_removal() {
    for mode in [KeptMode::Ephemeral, KeptMode::EphemeralSequential] {
        run_short(async |scene| {
            with_late(&scene, OpCode::Create2, async {
                let kept = KeptNode::new(&scene.client, "/n").unwrap().mode(mode).keep();
                scene.sleep(1).await;
                scene.refuse_all(&[OpCode::Create2], ErrorCode::QuotaExceeded);
                assert_eq!(kept.established().await.unwrap_err().code(), Some(ErrorCode::QuotaExceeded));
                kept.remove().await.unwrap();
            })
            .await;

            assert_eq!((scene.sent(OpCode::Delete), scene.ephemerals()), (1, vec![]), "{mode:?}");
        });
    }
}

#[test]
fn a_kept_node_that_has_failed_for_a_foreign_one_notices_its_late_create() {
    run_short(async |scene| {
        let kept = with_late(&scene, OpCode::Create2, async {
            let kept = KeptNode::new(&scene.client, "/n").unwrap().on_foreign(OnForeign::Fail).keep();
            scene.sleep(1).await;
            scene.other.create("/n", b"").ephemeral().await.unwrap();
            assert_eq!(kept.established().await.unwrap_err().code(), Some(ErrorCode::NodeExists));
            scene.other.delete("/n").await.unwrap();
            kept
        })
        .await;

        assert_eq!((kept.presence().is_some(), scene.ephemerals()), (true, vec!["/n".into()]));
    });
}
