//! Races between the members of a double barrier. A member is *paused* while the test does not poll
//! its future, as in a busy task.

use std::pin::pin;

use crate::prelude::*;

const LAYOUTS: [DoubleBarrierLayout; 2] = [DoubleBarrierLayout::Curator, DoubleBarrierLayout::Kazoo];

/// The node of a kazoo member whose random name is very low.
const KAZOO_MEMBER: &str = "/b/00000001000040008000000000000000";
/// The node of a member that uses Curator or version 0.2 of this client.
const OLD_MEMBER: &str = "/b/ffffffff-0000-4000-8000-000000000000";
const READY: &str = "/b/ready";

fn barrier(client: &Client, members: usize, layout: DoubleBarrierLayout) -> DoubleBarrier {
    DoubleBarrier::new(client, "/b", members).unwrap().layout(layout)
}

/// Polls `future` for a second, and returns whether it is still pending.
async fn is_waiting(env: &TestEnv, future: impl Future) -> bool {
    env.timeout_ms(1_000, future).await.is_none()
}

/// Acts as a kazoo member that arrives last, and begins to leave before any other member can read.
async fn open_briefly_as_kazoo(env: &TestEnv) {
    env.other_client.create(KAZOO_MEMBER, b"").await.unwrap();
    env.other_client.multi().create(READY, b"").delete(READY, None).await.unwrap();
}

/// Acts as a member of version 0.2 that arrives last.
async fn open_as_old_version(env: &TestEnv) {
    env.other_client.create(OLD_MEMBER, b"").await.unwrap();
    env.other_client.multi().set_data("/b", b"", None).create(READY, b"").await.unwrap();
}

async fn assert_leaves_after_kazoo(env: &TestEnv, inside: DoubleBarrierGuard) {
    let name = inside.name().to_owned();
    let mut leaving = pin!(inside.leave());
    assert!(is_waiting(env, &mut leaving).await, "the member has left early");
    assert!(env.children("/b").contains(&name), "the member has deleted its node before kazoo");

    env.other_client.delete(KAZOO_MEMBER).await.unwrap();
    leaving.await.unwrap();
    assert!(env.children("/b").is_empty());
}

/// Pauses a member with a limit of 2 s, once it has sent the read that precedes its withdrawal.
async fn pause_in_last_read(env: &TestEnv, mut entering: Pin<&mut impl Future>) {
    assert!(is_waiting(env, &mut entering).await);
    env.sleep_ms(2_000).await;
    let lists = env.sent_count(OpCode::GetChildren2);
    assert!(poll_once(entering).await.is_none());
    env.sleep_ms(1).await;
    assert_eq!(env.sent_count(OpCode::GetChildren2), lists + 1);
}

#[test]
fn a_member_does_not_count_the_node_of_its_cancelled_enter() {
    for layout in LAYOUTS {
        for polls in 1..=4 {
            run(async |env| {
                ensure_path(&env.other_client, "/b", None).await.unwrap();
                let barrier = barrier(&env.client, 2, layout);
                let mut cancelled = Box::pin(barrier.enter());
                for _ in 0..polls {
                    env.sleep_ms(1).await;
                    assert!(poll_once(&mut cancelled).await.is_none());
                }
                // The old node outlives the first requests of the next call.
                let mut throttle = Some(Fault::Refuse(ErrorCode::ThrottledOp));
                env.set_fault_filter(move |_, request| throttle.take_if(|_| request.op == OpCode::Delete));
                drop(cancelled);

                let inside = barrier.enter_within(SECOND).or_none().await.unwrap();

                assert!(inside.is_none(), "{layout:?}, cancelled after {polls} polls");
            });
        }
    }
}

#[test]
fn a_member_waits_at_most_a_second_for_the_delete_of_its_old_node() {
    for layout in LAYOUTS {
        run(async |env| {
            let barrier = barrier(&env.client, 1, layout);
            let inside = barrier.enter().await.unwrap();
            env.refuse_all(&[OpCode::Delete], ErrorCode::ThrottledOp);
            drop(inside);

            let waited = timed(&env, async { barrier.enter().await.unwrap() }).await;

            assert_eq!(waited, SECOND, "{layout:?}");
        });
    }
}

/// The paused member resumes with the event of the opening, and a read that lacks the other member.
#[test]
fn a_member_that_is_paused_during_the_opening_does_not_leave_early() {
    for layout in LAYOUTS {
        run(async |env| {
            let ours = barrier(&env.client, 2, layout);
            let mut entering = pin!(ours.enter_within(2 * SECOND).or_none());
            pause_in_last_read(&env, entering.as_mut()).await;
            open_as_old_version(&env).await;

            let mut leaving = pin!(entering.await.unwrap().expect("the member was counted").leave());

            assert!(is_waiting(&env, &mut leaving).await, "{layout:?}");
            env.other_client.delete(OLD_MEMBER).await.unwrap();
            assert_eq!(leaving.await, Ok(()));
            assert!(env.children("/b").is_empty());
        });
    }
}

#[test]
fn the_barrier_opens_when_a_paused_member_answers() {
    for our_layout in LAYOUTS {
        for their_layout in LAYOUTS {
            run(async |env| {
                let (ours, theirs) = (barrier(&env.client, 2, our_layout), barrier(&env.other_client, 2, their_layout));
                let (mut paused, mut last) = (pin!(ours.enter()), pin!(theirs.enter()));
                assert!(is_waiting(&env, &mut paused).await);
                assert!(is_waiting(&env, &mut last).await);

                let (ours, theirs) = zip(paused, last).await;

                assert_eq!(zip(ours.unwrap().leave(), theirs.unwrap().leave()).await, (Ok(()), Ok(())));
                assert!(env.children("/b").is_empty());
            });
        }
    }
}

/// A member that is never polled again stands for a crashed process.
#[test]
fn an_answer_to_an_earlier_roll_call_does_not_count() {
    run(async |env| {
        let barrier = barrier(&env.client, 3, DoubleBarrierLayout::Curator);
        let [mut slow, mut crashed, mut caller, mut restarted] = [(); 4].map(|()| Box::pin(barrier.enter()));
        for member in [&mut slow, &mut crashed, &mut caller] {
            assert!(is_waiting(&env, member).await);
        }
        // This member answers, and then crashes.
        assert!(is_waiting(&env, &mut crashed).await);
        drop(slow);

        assert!(is_waiting(&env, zip(&mut caller, &mut restarted)).await);

        assert_eq!(env.data(READY), None);
    });
}

#[test]
fn another_member_calls_the_roll_when_the_caller_gives_up() {
    run(async |env| {
        let barrier = barrier(&env.client, 2, DoubleBarrierLayout::Curator);
        let [mut first, mut second, mut caller] = [(); 3].map(|()| Box::pin(barrier.enter()));
        for member in [&mut first, &mut second, &mut caller] {
            assert!(is_waiting(&env, member).await);
        }
        let mut waiting = pin!(zip(first, second));
        assert!(is_waiting(&env, &mut waiting).await);

        drop(caller);

        assert_matches!(env.timeout_ms(1_000, waiting).await, Some((Ok(_), Ok(_))));
    });
}

#[test]
fn a_caller_that_gets_no_answer_withdraws_at_its_limit() {
    run(async |env| {
        let barrier = barrier(&env.client, 2, DoubleBarrierLayout::Curator);
        let mut paused = pin!(barrier.enter());
        assert!(is_waiting(&env, &mut paused).await);

        let took =
            timed(&env, async { assert!(barrier.enter_within(SECOND).or_none().await.unwrap().is_none()) }).await;

        assert_eq!((took, env.children("/b").len()), (SECOND, 1));
    });
}

#[test]
fn a_node_of_another_library_or_version_counts_without_an_answer() {
    for foreign in [OLD_MEMBER, KAZOO_MEMBER] {
        run(async |env| {
            ensure_path(&env.other_client, foreign, None).await.unwrap();
            let barrier = barrier(&env.client, 3, DoubleBarrierLayout::Curator);
            let [mut crashed, mut restarted] = [(); 2].map(|()| Box::pin(barrier.enter()));
            assert!(is_waiting(&env, &mut crashed).await);
            assert!(is_waiting(&env, &mut restarted).await, "the crashed member has counted");

            assert_matches!(zip(restarted, barrier.enter()).await, (Ok(_), Ok(_)));
        });
    }
}

/// Curator may have counted any node, and creates `ready` without checking the barrier's version.
#[test]
fn members_keep_their_nodes_when_curator_opens_during_a_roll_call() {
    run(async |env| {
        ensure_path(&env.other_client, OLD_MEMBER, None).await.unwrap();
        let barrier = barrier(&env.client, 3, DoubleBarrierLayout::Curator);
        let [mut paused, mut caller] = [(); 2].map(|()| Box::pin(barrier.enter()));
        assert!(is_waiting(&env, &mut paused).await);
        assert!(is_waiting(&env, &mut caller).await);
        let counted = env.children("/b");

        env.other_client.create(READY, b"").await.unwrap();

        let (first, second) = zip(paused, caller).await;
        assert!(
            [first, second]
                .into_iter()
                .all(|inside| counted.iter().any(|name| name == inside.as_ref().unwrap().name()))
        );
    });
}

#[test]
fn members_that_arrive_together_send_a_constant_number_of_requests_each() {
    const MEMBERS: usize = 100;
    run(async |env| {
        ensure_path(&env.other_client, "/b", None).await.unwrap();
        let barrier = barrier(&env.client, MEMBERS, DoubleBarrierLayout::Curator);
        let enter = |barrier: DoubleBarrier| env.spawn(async move { barrier.enter().await.unwrap() });
        let mut inside = Vec::new();

        for member in Vec::from_iter(std::iter::repeat_n(barrier, MEMBERS).map(enter)) {
            inside.push(member.await);
        }

        assert!(env.requests().len() < 20 * MEMBERS, "{} requests", env.requests().len());
    });
}

#[test]
fn a_member_that_is_paused_during_a_brief_opening_enters_and_waits_for_kazoo() {
    run(async |env| {
        let barrier = barrier(&env.client, 2, DoubleBarrierLayout::Kazoo);
        let mut entering = pin!(barrier.enter_within(2 * SECOND).or_none());
        pause_in_last_read(&env, entering.as_mut()).await;

        open_briefly_as_kazoo(&env).await;
        env.sleep_ms(1).await;

        assert_leaves_after_kazoo(&env, entering.await.unwrap().expect("the member was counted")).await;
    });
}

/// The third member has already left, so ours cannot open the barrier again.
#[test]
fn on_keeper_only_kazoos_layout_lets_a_waiting_member_in_after_a_brief_opening() {
    for version in [Version::V3_9, Version::Keeper, Version::Keeper26] {
        for layout in LAYOUTS {
            run_unconnected(version, with_open_nodes, async |env| {
                env.connect().await;
                let barrier = barrier(&env.client, 3, layout);
                let mut entering = pin!(barrier.enter_within(5 * SECOND).or_none());
                assert!(is_waiting(&env, &mut entering).await);

                open_briefly_as_kazoo(&env).await;

                let enters = version == Version::V3_9 || layout == DoubleBarrierLayout::Kazoo;
                assert_eq!(entering.await.unwrap().is_some(), enters, "{layout:?} on {version:?}");
            });
        }
    }
}

/// Acts as a Curator member that opens the barrier, and leaves early (apache/curator#416).
#[test]
fn a_member_passes_although_curator_leaves_early() {
    run(async |env| {
        let barrier = barrier(&env.client, 2, DoubleBarrierLayout::Curator);
        let mut paused = pin!(barrier.enter());
        assert!(is_waiting(&env, &mut paused).await);

        env.other_client.multi().create(OLD_MEMBER, b"").create(READY, b"").await.unwrap();
        env.other_client.multi().delete(OLD_MEMBER, None).delete(READY, None).await.unwrap();

        assert_eq!(paused.await.unwrap().leave().await, Ok(()));
        assert!(env.children("/b").is_empty());
    });
}

#[test]
fn a_member_sees_a_brief_opening_right_after_its_create() {
    for (layout, path_exists) in LAYOUTS.into_iter().flat_map(|layout| [(layout, false), (layout, true)]) {
        run(async |env| {
            if path_exists {
                ensure_path(&env.other_client, "/b", None).await.unwrap();
            }
            let barrier = barrier(&env.client, 3, layout);
            let mut entering = pin!(barrier.enter_within(SECOND).or_none());
            while env.children("/b").is_empty() {
                assert!(poll_once(&mut entering).await.is_none());
                env.sleep_ms(1).await;
            }

            open_briefly_as_kazoo(&env).await;

            let inside = entering.await.unwrap().expect("the member was counted");
            if layout == DoubleBarrierLayout::Kazoo {
                assert_leaves_after_kazoo(&env, inside).await;
            }
        });
    }
}

#[test]
fn a_latecomer_leaves_after_kazoo_even_if_ready_is_gone() {
    run(async |env| {
        for path in [KAZOO_MEMBER, READY] {
            ensure_path(&env.other_client, path, None).await.unwrap();
        }
        let inside = barrier(&env.client, 1, DoubleBarrierLayout::Kazoo).enter().await.unwrap();

        env.other_client.delete(READY).await.unwrap();

        assert_leaves_after_kazoo(&env, inside).await;
    });
}

/// A stalled server holds back the write that closes one round, and applies it during the next.
/// Returns whether that closes the barrier while members are inside.
async fn is_closed_by_a_late_write(env: &TestEnv, before_round: impl AsyncFn()) -> bool {
    before_round().await;
    let layout = DoubleBarrierLayout::default();
    // The dropped guard leaves `ready` behind, so the next member closes that round.
    drop(barrier(&env.other_client, 1, layout).enter().await.unwrap());
    env.sleep_ms(5_000).await;
    env.disconnect_at_next(OpCode::Multi, Lost::RequestHeldByStall);
    assert!(barrier(&env.client, 3, layout).enter_within(SECOND).or_none().await.unwrap().is_none());
    // The server deletes empty containers every 10 s.
    env.sleep_ms(5_000).await;

    before_round().await;
    // Like the first round, this one opens with a single write.
    let _inside = barrier(&env.other_client, 1, layout).enter().await.unwrap();
    env.server().end_stall(env.now());
    env.sleep_ms(1_000).await;

    env.data(READY).is_none()
}

/// The new container repeats the versions of the old one, so the late write has the right one.
#[test]
fn a_late_close_does_not_end_a_round_in_curators_recreated_container() {
    run_with_short_session(async |env| {
        let create_as_curator = async || _ = env.other_client.create("/b", b"").container().await.unwrap();

        assert!(!is_closed_by_a_late_write(&env, create_as_curator).await);
    });
}

#[test]
fn a_late_close_does_not_end_the_next_round() {
    run_with_short_session(async |env| assert!(!is_closed_by_a_late_write(&env, async || {}).await));
}
