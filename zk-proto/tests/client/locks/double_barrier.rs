//! Races between the members of a double barrier. A member is *paused* while the test does not poll
//! its future, as in a busy task.

use std::pin::pin;

use crate::prelude::*;

const LAYOUTS: [DoubleBarrierLayout; 2] = [DoubleBarrierLayout::Curator, DoubleBarrierLayout::Kazoo];

/// The node of a kazoo member whose random name is very low.
const KAZOO_MEMBER: &str = "/b/00000001000040008000000000000000";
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
    for our_layout in LAYOUTS {
        for their_layout in LAYOUTS {
            run(async |env| {
                let ours = barrier(&env.client, 2, our_layout);
                let mut entering = pin!(ours.enter_within(2 * SECOND).or_none());
                pause_in_last_read(&env, entering.as_mut()).await;
                let theirs = barrier(&env.other_client, 2, their_layout).enter().await.unwrap();

                let mut leaving = pin!(entering.await.unwrap().expect("the member was counted").leave());

                assert!(is_waiting(&env, &mut leaving).await, "{our_layout:?} beside {their_layout:?}");
                assert_eq!(zip(leaving, theirs.leave()).await, (Ok(()), Ok(())));
            });
        }
    }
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
fn only_kazoos_layout_lets_a_waiting_member_in_after_a_brief_opening() {
    for layout in LAYOUTS {
        run(async |env| {
            let barrier = barrier(&env.client, 3, layout);
            let mut entering = pin!(barrier.enter_within(5 * SECOND).or_none());
            assert!(is_waiting(&env, &mut entering).await);

            open_briefly_as_kazoo(&env).await;

            assert_eq!(entering.await.unwrap().is_some(), layout == DoubleBarrierLayout::Kazoo);
        });
    }
}

/// Acts as a Curator member that opens the barrier, and leaves early (apache/curator#416).
#[test]
fn a_member_misses_the_round_when_curator_leaves_early() {
    run(async |env| {
        let barrier = barrier(&env.client, 2, DoubleBarrierLayout::Curator);
        let mut paused = pin!(barrier.enter());
        assert!(is_waiting(&env, &mut paused).await);

        let member = "/b/ffffffff-0000-4000-8000-000000000000";
        env.other_client.multi().create(member, b"").create(READY, b"").await.unwrap();
        env.other_client.multi().delete(member, None).delete(READY, None).await.unwrap();

        assert!(env.timeout_ms(600_000, paused).await.is_none());
    });
}

#[test]
fn a_member_sees_a_brief_opening_right_after_its_create() {
    for path_exists in [false, true] {
        run(async |env| {
            if path_exists {
                ensure_path(&env.other_client, "/b", None).await.unwrap();
            }
            let barrier = barrier(&env.client, 3, DoubleBarrierLayout::Kazoo);
            let mut entering = pin!(barrier.enter_within(SECOND).or_none());
            while env.children("/b").is_empty() {
                assert!(poll_once(&mut entering).await.is_none());
                env.sleep_ms(1).await;
            }

            open_briefly_as_kazoo(&env).await;

            assert_leaves_after_kazoo(&env, entering.await.unwrap().expect("the member was counted")).await;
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
/// Returns whether a paused member of that round, and the members that wait for it, hang.
async fn hangs_after_a_late_close(env: &TestEnv, before_round: impl AsyncFn()) -> bool {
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
    let next_round = barrier(&env.other_client, 3, layout);
    let mut paused = pin!(async { next_round.enter().await.unwrap().leave().await.unwrap() });
    assert!(is_waiting(env, &mut paused).await);
    let (second, third) = zip(next_round.enter(), next_round.enter()).await;
    env.server().end_stall(env.now());
    let mut leaving = pin!(zip(second.unwrap().leave(), third.unwrap().leave()));
    assert!(is_waiting(env, &mut leaving).await);

    env.timeout_ms(600_000, zip(paused, leaving)).await.is_none()
}

/// The new container repeats the versions of the old one, so the late write passes its check.
#[test]
fn a_member_hangs_when_curators_container_is_recreated() {
    run_with_short_session(async |env| {
        let create_as_curator = async || _ = env.other_client.create("/b", b"").container().await.unwrap();

        assert!(hangs_after_a_late_close(&env, create_as_curator).await);
    });
}

#[test]
fn a_late_close_does_not_end_the_next_round() {
    run_with_short_session(async |env| assert!(!hangs_after_a_late_close(&env, async || {}).await));
}
