//! A guard also ends one session timeout after the last request that a quorum has committed.
//!
//! The session timeout is 10 s, so a proof is due after 3.33 s, and ends after 9.58 s. Here a
//! server without a quorum throttles each proof. The simulator has one that stays silent instead.

use zk_proto::session::Lapse;

use crate::prelude::*;

/// Makes the server answer as a member of an ensemble.
fn elect_leader(env: &TestEnv) {
    env.server().begin_epoch();
}

fn stop_commits(env: &TestEnv) {
    env.refuse_all(&[OpCode::Multi], ErrorCode::ThrottledOp);
}

fn proofs(env: &TestEnv) -> usize {
    env.sent_count(OpCode::Multi)
}

async fn acquire(client: &Client) -> LockGuard {
    Lock::new(client, "/l").unwrap().acquire().await.unwrap()
}

#[test]
fn an_idle_holder_sends_three_proofs_per_timeout_until_it_releases() {
    run_with_short_session(async |env| {
        elect_leader(&env);
        // The release of a new path is a `multi`, as a proof is.
        env.client.create("/l", b"").await.unwrap();
        let guard = acquire(&env.client).await;
        let before = proofs(&env);

        env.sleep_ms(101_000).await;
        assert_eq!((proofs(&env) - before, guard.status()), (30, LockStatus::Held));

        guard.release().await.unwrap();
        env.sleep_ms(100_000).await;
        assert_eq!(proofs(&env) - before, 30);
    });
}

#[test]
fn a_standalone_server_and_keeper_get_no_proof() {
    for version in [Version::default(), Version::Keeper] {
        run_unconnected(
            version,
            |builder| builder.session_timeout(10 * SECOND),
            async |env| {
                if version == Version::Keeper {
                    // Keeper has no epochs, but its zxids can grow as large.
                    elect_leader(&env);
                }
                env.connect().await;
                let guard = acquire(&env.client).await;
                let before = proofs(&env);
                env.sleep_ms(100_000).await;
                assert_eq!((proofs(&env), guard.status()), (before, LockStatus::Held), "{version:?}");
            },
        );
    }
}

#[test]
fn a_holder_keeps_its_guard_while_a_standalone_server_grows_into_an_ensemble() {
    run_with_short_session(async |env| {
        let guard = acquire(&env.client).await;
        env.sleep_ms(60_000).await;
        let before = proofs(&env);

        elect_leader(&env);
        env.sleep_ms(20_000).await;

        assert_eq!((proofs(&env) - before, guard.status()), (6, LockStatus::Held));
    });
}

#[test]
fn only_a_successful_write_replaces_a_proof() {
    for (path, expected) in [("/n", 0), ("/missing", 6)] {
        run_with_short_session(async |env| {
            elect_leader(&env);
            env.client.create("/n", "").await.unwrap();
            let _guard = acquire(&env.client).await;
            let before = proofs(&env);
            for _ in 0..21 {
                env.sleep_ms(1_000).await;
                _ = env.client.set_data(path, "").await;
                _ = env.client.multi().set_data("/missing", "", None).await;
            }
            assert_eq!(proofs(&env) - before - 21, expected, "{path}");
        });
    }
}

#[test]
fn a_guard_ends_with_its_proof_although_syncs_and_handshakes_succeed() {
    run_with_short_session(async |env| {
        elect_leader(&env);
        let guard = acquire(&env.client).await;
        // Throttling has a cause of its own.
        env.refuse_all(&[OpCode::Multi], ErrorCode::SystemError);

        let lost_after = timed(&env, async {
            env.sleep_ms(8_000).await;
            env.drop_connection().await;
            assert_eq!(guard.lost().await, Loss::Presumed);
        });

        assert_eq!(lost_after.await.as_millis(), 9_583);
        assert_eq!(env.client.last_lapse(), Some(Lapse::NoQuorum));
    });
}

#[test]
fn a_larger_margin_also_ends_a_proof_earlier() {
    run_with(
        |builder| builder.session_timeout(10 * SECOND).validity_margin(4 * SECOND),
        async |env| {
            elect_leader(&env);
            let guard = acquire(&env.client).await;
            stop_commits(&env);
            assert_eq!(timed(&env, guard.lost()).await.as_millis(), 9_583 - 1_500);
        },
    );
}

#[test]
fn a_program_that_fences_can_turn_proofs_off() {
    run_with(
        |builder| builder.session_timeout(10 * SECOND).quorum_proofs(false),
        async |env| {
            elect_leader(&env);
            let guard = acquire(&env.client).await;
            let before = proofs(&env);
            env.sleep_ms(100_000).await;
            assert_eq!((proofs(&env), guard.status()), (before, LockStatus::Held));
        },
    );
}

#[test]
fn a_guard_survives_an_outage_of_5_s_whenever_it_begins() {
    for begins_ms in (0..3_400).step_by(111) {
        run_with_short_session(async |env| {
            elect_leader(&env);
            let guard = acquire(&env.client).await;
            env.sleep_ms(10_000 + begins_ms).await;

            env.while_disconnected(env.sleep_ms(5_000)).await;
            env.sleep_ms(10_000).await;

            assert_eq!(guard.status(), LockStatus::Held, "after {begins_ms} ms");
        });
    }
}

#[test]
fn a_waiter_gets_its_guard_only_with_a_proof() {
    for has_fast_handover in [false, true] {
        run_with_short_session(async |env| {
            elect_leader(&env);
            let holder = acquire(&env.other_client).await;
            let lock = Lock::new(&env.client, "/l").unwrap();
            let lock = if has_fast_handover { lock.fast_handover() } else { lock };
            let waiter = env.spawn(async move { lock.acquire().await.unwrap() });
            env.sleep_ms(60_000).await;
            assert_eq!(proofs(&env), 0, "a waiter sends no proof while it waits");

            stop_commits(&env);
            holder.release().await.unwrap();
            env.sleep_ms(20_000).await;
            assert!(!waiter.is_finished());

            env.clear_fault_filter();
            let guard = waiter.await;
            env.sleep_ms(20_000).await;
            assert_eq!(guard.status(), LockStatus::Held);
        });
    }
}

#[test]
fn waiters_that_wake_together_share_one_proof_and_lose_no_time() {
    run_with_short_session(async |env| {
        elect_leader(&env);
        let writer = RwLock::new(&env.other_client, "/l").unwrap().write().await.unwrap();
        let lock = RwLock::new(&env.client, "/l").unwrap();
        let read = |lock: RwLock| env.spawn(async move { lock.read().await.unwrap() });
        let readers: Vec<_> = (0..20).map(|_| read(lock.clone())).collect();
        env.sleep_ms(60_000).await;
        let before = proofs(&env);

        writer.release().await.unwrap();
        env.sleep_ms(1).await;

        assert!(readers.iter().all(|reader| reader.is_finished()));
        assert_eq!(proofs(&env) - before, 1);
    });
}

/// The write that has granted each of them is too old to be its proof.
#[test]
fn a_call_that_is_polled_late_still_returns_a_held_guard() {
    async fn polled_late<G>(env: &TestEnv, polls: usize, call: impl Future<Output = Result<G, Error>>) -> G {
        let mut call = Box::pin(call);
        for _ in 0..polls {
            if let Some(guard) = poll_once(&mut call).await {
                return guard.unwrap();
            }
            env.sleep_ms(1).await;
        }
        env.sleep_ms(30_000).await;
        call.await.unwrap()
    }
    for polls in 1..10 {
        run_with_short_session(async |env| {
            elect_leader(&env);
            let lock = Lock::new(&env.client, "/l").unwrap();
            let guard = polled_late(&env, polls, lock.acquire().into_future()).await;
            assert_eq!(guard.status(), LockStatus::Held, "{polls}");
            drop(guard);

            let semaphore = Semaphore::new(&env.client, "/s", 1).unwrap();
            let lease = polled_late(&env, polls, semaphore.acquire().into_future()).await;
            assert_eq!(lease.status(), LockStatus::Held, "{polls}");
            drop(lease);

            let queue = WorkQueue::new(&env.client, "/q").unwrap();
            queue.put(b"item").await.unwrap();
            let delivery = polled_late(&env, polls, queue.take().into_future()).await;
            assert_eq!(delivery.status(), LockStatus::Held, "{polls}");
        });
    }
}

#[test]
fn a_leader_leads_again_only_with_a_new_proof() {
    run_with_short_session(async |env| {
        elect_leader(&env);
        let candidate = LeaderLatch::new(&env.client, "/e").unwrap().campaign();
        let _term = candidate.gained().await.unwrap();

        stop_commits(&env);
        env.sleep_ms(9_600).await;
        for _ in 0..300 {
            assert!(!candidate.is_leading());
            env.sleep_ms(100).await;
        }

        env.clear_fault_filter();
        env.wait_for_retries().await;
        assert!(candidate.is_leading());
    });
}
