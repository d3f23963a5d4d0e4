//! Locks during [outages](crate::support::outages), most of which the session survives.

use crate::{prelude::*, support::outages::run_until_idle};

#[test]
fn a_guard_survives_if_the_server_is_back_shortly_before_its_deadline() {
    run_with_short_session(async |env| {
        let guard = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
        // Reconnect delays are random, so try many outages. Each leaves the client only 300 ms to
        // reconnect and confirm its session.
        for _ in 0..40 {
            let until_shortly_before_deadline = async {
                let deadline = guard.valid_until().unwrap();
                env.other_client.sleep_until(deadline - Duration::from_millis(300)).await.unwrap();
            };
            env.while_disconnected(until_shortly_before_deadline).await;
            // Go past both the old deadline and the session timeout, which is 2.5 s later.
            env.sleep_ms(3_000).await;

            assert_eq!(guard.status(), LockStatus::Held);
        }
    });
}

#[test]
fn reacquiring_after_a_presumed_loss_waits_for_the_session_timeout() {
    run_with_short_session(async |env| {
        let lock = Lock::new(&env.client, "/l").unwrap();
        let guard = lock.acquire().await.unwrap();
        assert_eq!(env.while_disconnected(guard.lost()).await, Loss::Presumed);

        // `guard` still exists, but `lost()` has returned, so the client will delete its node.
        let took = timed(&env, async { assert_eq!(lock.acquire().await.unwrap().session(), guard.session()) }).await;

        // The rest of the session timeout: 10 s - 7.5 s.
        assert_eq!(took, SECOND * 5 / 2);
        assert_eq!(env.client.last_lapse(), Some(Lapse::Disconnected));
    });
}

#[test]
fn a_waiter_fails_a_session_timeout_after_its_clients_guard_is_lost_and_deletes_nothing() {
    run_with_short_session(async |env| {
        let lock = Lock::new(&env.client.chroot("/app").unwrap(), "/l").unwrap();
        env.client.create("/app", b"").await.unwrap();
        let guard = lock.acquire().await.unwrap();
        let waiter = env.spawn({
            let lock = lock.clone();
            async move { lock.acquire().await }
        });
        env.sleep_ms(60_000).await;
        assert!(!waiter.is_finished(), "a held guard is no reason to fail");

        env.while_disconnected(env.sleep_ms(8_000)).await;
        assert_eq!(guard.status(), LockStatus::Lost(Loss::Presumed));
        let _other = Lock::new(&env.client, "/l2").unwrap().acquire().await.unwrap();

        assert_eq!(*waiter.await.unwrap_err().kind(), ErrorKind::LostGuard);
        env.sleep_ms(60_000).await;
        assert_eq!(env.children("/app/l").len(), 1);
        drop(guard);
        assert!(lock.acquire().await.is_ok());
    });
}

#[test]
fn a_guard_that_returns_its_loss_long_after_the_outage_deletes_its_node() {
    run_with_short_session(async |env| {
        env.client.create("/l", b"").await.unwrap();
        let guard = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
        env.while_disconnected(env.sleep_ms(8_000)).await;
        env.sleep_ms(60_000).await;
        assert_eq!(env.children("/l").len(), 1);

        assert_eq!(guard.lost().await, Loss::Presumed);
        env.sleep_ms(100).await;

        assert_eq!(env.children("/l").len(), 0);
    });
}

#[test]
fn a_guard_lost_while_the_driver_is_blocked_reports_a_late_confirmation() {
    // The session survives the shorter pause, and expires during the longer one.
    for (blocked_ms, checks_while_blocked) in [(8_000, true), (8_000, false), (30_000, true), (30_000, false)] {
        run_with_short_session(async |env| {
            let guard = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
            run_until_idle(&env).await;
            env.block_driver();
            env.sleep_ms(blocked_ms).await;
            let status = || (guard.status(), env.client.last_lapse());
            // `Late` blames no server. It means only that the session was not confirmed in time,
            // here because the client itself did not run.
            let expected = (LockStatus::Lost(Loss::Presumed), Some(Lapse::Late));

            if checks_while_blocked {
                assert_eq!(status(), expected);
            }
            env.unblock_driver();
            env.wait_for_retries().await;

            assert_eq!(status(), expected);
            assert_eq!(env.client.metrics().locks_lost, 1);
        });
    }
}

/// `or` polls `lost()` before the work. The driver is blocked and cannot announce the loss, so
/// `lost()` must itself notice that the deadline has passed, before the work resumes.
#[test]
fn lost_wins_the_race_against_the_work_even_if_the_driver_is_blocked() {
    run_with_short_session(async |env| {
        let guard = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
        let work = async {
            env.block_driver();
            env.sleep_ms(30_000).await;
            panic!("the work has taken a step after the loss");
        };

        assert_eq!(smol::future::or(guard.lost(), work).await, Loss::Presumed);
    });
}

/// The lock is granted in one session, but the program gets the guard only during an outage of the
/// next session. The guard must report that its own session is over, and not a presumed loss.
#[test]
fn a_guard_of_an_ended_session_keeps_that_cause_during_an_outage_of_the_next_session() {
    run_with_short_session(async |env| {
        // With the parent in place, one poll sends all the requests that the acquire needs.
        env.other_client.create("/l", b"").await.unwrap();
        let lock = Lock::new(&env.client, "/l").unwrap();
        let mut acquire = Box::pin(lock.acquire());
        // The replies that grant the lock arrive, but the program does not poll the call.
        assert!(poll_once(&mut acquire).await.is_none());
        env.wait_for_retries().await;
        env.expire(&env.client);
        // The client starts a new session, and then has an outage of well over 7.5 s.
        env.sleep_ms(3_000).await;
        env.cut_network();
        env.sleep_ms(20_000).await;

        let guard =
            poll_once(&mut acquire).await.expect("the acquire should complete from its earlier replies").unwrap();
        // The cause must not change to `Presumed` as the outage continues.
        env.sleep_ms(1_000).await;

        assert_eq!(guard.status(), LockStatus::Lost(Loss::SessionOver));
    });
}

#[test]
fn a_guard_that_is_lost_on_an_open_connection_says_why() {
    run_with_short_session(async |env| {
        let guard = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
        env.refuse_all(&[OpCode::Sync], ErrorCode::ThrottledOp);

        assert_eq!(guard.lost().await, Loss::Presumed);

        assert_eq!(env.client.last_lapse(), Some(Lapse::Throttled));
        // `last_loss` is about connections, and none was lost.
        assert_eq!(env.client.last_loss(), None);
    });
}

/// Such a guard computes its first status itself, because its task has not run yet.
#[test]
fn a_guard_that_is_returned_during_an_outage_reports_how_long_it_is_valid() {
    run_with_short_session(async |env| {
        ensure_path(&env.other_client, "/l", None).await.unwrap();
        let lock = Lock::new(&env.client, "/l").unwrap();
        let mut acquire = Box::pin(lock.acquire());
        while env.sent_count(OpCode::GetChildren) + env.sent_count(OpCode::GetChildren2) == 0 {
            assert!(poll_once(&mut acquire).await.is_none());
            run_until_idle(&env).await;
        }
        env.cut_network();
        run_until_idle(&env).await;

        let guard = acquire.await.unwrap();

        let State::Suspended { valid_until, .. } = env.client.state() else { panic!("{:?}", env.client.state()) };
        assert!(valid_until > env.now() + 7 * SECOND);
        assert_eq!(guard.status(), LockStatus::InDoubt { valid_until });
    });
}
