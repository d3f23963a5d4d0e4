//! Each loss of a guard or term is logged and counted once, also if the program notices it first.

use std::assert_matches;

use super::{SESSION_MILLIS, record_recipes};
use crate::{prelude::*, support::outages::run_until_idle};

/// Pauses the whole process for longer than guards stay valid. The session survives.
async fn pause(env: &TestEnv) {
    run_until_idle(env).await;
    env.block_for(Duration::from_millis(SESSION_MILLIS * 4 / 5));
}

async fn take_an_item(client: &Client) -> Delivery {
    let queue = WorkQueue::new(client, "/a").unwrap();
    assert_eq!(queue.put(b"").await, Ok(()));
    queue.take().await.unwrap()
}

/// What a holder does right after it has found its loss.
#[derive(Clone, Copy, Debug)]
enum Reaction {
    Keep,
    Drop,
    Release,
    Close,
}

const REACTIONS: [Reaction; 4] = [Reaction::Keep, Reaction::Drop, Reaction::Release, Reaction::Close];

/// Lets a holder find its loss after a pause, and react in each way before the driver runs.
fn assert_one_loss_after_a_pause<H>(
    message: &str,
    acquire: impl AsyncFn(&Client) -> H,
    is_lost: impl AsyncFn(&H) -> bool,
    release: impl AsyncFn(H),
) {
    for reaction in REACTIONS {
        record_recipes(async |env, recorder| {
            let holder = acquire(&env.client).await;
            pause(&env).await;
            recorder.take();

            assert!(is_lost(&holder).await);
            assert_eq!(recorder.take(), [""; 0], "a getter that logs would hang behind a blocked writer");
            match reaction {
                Reaction::Keep => {}
                Reaction::Drop => drop(holder),
                Reaction::Release => release(holder).await,
                Reaction::Close => env.client.close().await.unwrap(),
            }
            env.wait_for_retries().await;

            let metrics = env.client.metrics();
            assert_eq!(metrics.locks_lost + metrics.leaderships_lost, 1, "{reaction:?}");
            recorder.assert_one_warning(&[message, "path=\"/app/a/", "cause=Presumed"]);
        });
    }
}

#[test]
fn a_lock_that_its_holder_finds_lost_is_logged_once() {
    let acquire = async |client: &Client| Lock::new(client, "/a").unwrap().acquire().await.unwrap();
    let release = async |guard: LockGuard| guard.release().await.unwrap();

    assert_one_loss_after_a_pause("lock lost", acquire, async |guard| guard.status() != LockStatus::Held, release);
    assert_one_loss_after_a_pause("lock lost", acquire, async |guard| guard.valid_until().is_none(), release);
    assert_one_loss_after_a_pause("lock lost", acquire, async |guard| guard.run(async {}).await.is_err(), release);
}

#[test]
fn a_lease_that_its_holder_finds_lost_is_logged_once() {
    assert_one_loss_after_a_pause(
        "lock lost",
        async |client| Semaphore::new(client, "/a", 2).unwrap().acquire().await.unwrap(),
        async |lease| lease.status() != LockStatus::Held,
        async |lease| lease.release().await.unwrap(),
    );
}

#[test]
fn a_claim_that_its_worker_finds_lost_is_logged_once() {
    assert_one_loss_after_a_pause(
        "lock lost",
        take_an_item,
        async |delivery| delivery.status() != LockStatus::Held,
        async |delivery| assert_eq!(delivery.ack().await, Ok(())),
    );
}

#[test]
fn a_term_that_its_leader_finds_lost_is_not_logged_as_given_up() {
    let lead = async |client: &Client| {
        let candidate = LeaderLatch::new(client, "/a").unwrap().campaign();
        _ = candidate.gained().await.unwrap();
        candidate
    };
    assert_one_loss_after_a_pause(
        "leadership lost",
        lead,
        async |candidate| !candidate.is_leading(),
        async |candidate| candidate.withdraw(),
    );
}

#[test]
fn a_leader_that_has_recovered_from_a_loss_gives_up_without_a_warning() {
    record_recipes(async |env, recorder| {
        let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();
        let term = candidate.gained().await.unwrap().clone();
        pause(&env).await;
        assert!(!candidate.is_leading());
        env.wait_for_retries().await;
        assert_eq!(candidate.leadership().term(), Some(&term));
        recorder.take();

        drop(candidate);

        let lines = recorder.take_above_debug(&env).await;
        assert_matches!(&lines[..], [line] if line.starts_with("INFO leadership given up"), "{lines:?}");
        assert_eq!(env.client.metrics().leaderships_lost, 1);
    });
}

#[test]
fn a_claim_that_an_ack_finds_lost_is_logged_once() {
    for (is_expired, cause) in [(false, "cause=Removed"), (true, "cause=SessionOver")] {
        for has_driver_noticed in [false, true] {
            record_recipes(async |env, recorder| {
                let delivery = take_an_item(&env.client).await;
                run_until_idle(&env).await;
                env.block_driver();
                if is_expired {
                    env.expire(&env.client);
                } else {
                    env.other_client.delete(&format!("/app{}", delivery.claim())).await.unwrap();
                }
                env.unblock_driver();
                if has_driver_noticed {
                    env.wait_for_retries().await;
                }

                assert_eq!(delivery.ack().await, Err(ErrorKind::NotHeld.into()));

                env.wait_for_retries().await;
                recorder.assert_one_warning(&["lock lost", cause]);
                assert_eq!(env.client.metrics().locks_lost, 1);
            });
        }
    }
}

#[test]
fn a_guard_that_is_checked_after_a_close_logs_no_loss() {
    record_recipes(async |env, recorder| {
        let guard = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();

        let (_, loss) = zip(env.client.close(), guard.lost()).await;

        assert_eq!(loss, Loss::SessionOver);
        assert_eq!(recorder.take_above_debug(&env).await, [""; 0]);
    });
}

#[test]
fn a_guard_is_lost_and_logged_when_a_failed_login_ends_its_client() {
    record_recipes(async |env, recorder| {
        let guard = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        run_until_idle(&env).await;

        env.client.add_auth(AuthInfo::new("unknown-scheme", b"secret")).await.unwrap_err();
        run_until_idle(&env).await;

        recorder.assert_one_warning(&["lock lost", "cause=SessionOver"]);
        assert_eq!(env.client.metrics().locks_lost, 1);
        // The cause must not become `Presumed` when the guard's validity has passed.
        env.sleep_ms(2 * SESSION_MILLIS).await;
        assert_eq!(guard.status(), LockStatus::Lost(Loss::SessionOver));
    });
}

#[test]
fn a_candidate_gains_leadership_only_once_its_node_is_confirmed() {
    for on_suspend in [OnSuspend::GiveUpNow, OnSuspend::UntilPresumedLost, OnSuspend::UntilExpired] {
        record_recipes(async |env, recorder| {
            env.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
            let candidate = LeaderLatch::new(&env.client, "/a").unwrap().on_suspend(on_suspend).campaign();
            env.wait_for_retries().await;
            assert_eq!(env.children("/app/a").len(), 1);
            assert!(!candidate.is_leading(), "{on_suspend:?}");
            assert_eq!(recorder.take_matching("leadership"), [""; 0]);

            env.clear_fault_filter();
            _ = candidate.gained().await.unwrap();
            if on_suspend != OnSuspend::GiveUpNow {
                // The guard's status changes twice, but the candidate keeps leading.
                env.while_disconnected(env.sleep_ms(10)).await;
            }

            let lines = recorder.take_above_debug(&env).await;
            assert_matches!(&lines[..], [line] if line.starts_with("INFO leadership gained"), "{lines:?}");
        });
    }
}
