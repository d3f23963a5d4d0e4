//! Warnings about two misuses of lock guards:
//!
//! * After a disconnect, a program acquires a lock again but keeps the old guard, so it waits for
//!   itself. In the warning, a "once doubted" guard is one that has survived a disconnect.
//! * Work passed to `run` or `lead` outlives the lock or the leader's term, because the work blocks
//!   or its future is not polled. The warning comes after a grace period of 1 s.

use super::{SESSION_MILLIS, record_recipes};
use crate::prelude::*;

/// Waits 12 s, which is well beyond the grace period for dropping the work of a lost guard.
async fn wait_out_grace_period(env: &TestEnv) {
    env.wait_for_retries().await;
}

fn own_guard_warning(path: &str) -> String {
    format!("WARN acquire waits behind this client's once doubted guard; if its work has ended, drop it path={path:?}")
}

fn assert_warns_of_own_guard<T>(paths: &[&str], acquire: impl AsyncFn(&Client) -> T) {
    record_recipes(async |env, recorder| {
        let _held = acquire(&env.client).await;
        env.while_disconnected(env.sleep_ms(10)).await;
        // Let the client reconnect and confirm the guard.
        env.wait_for_retries().await;
        let waits = async {
            zip(acquire(&env.client), acquire(&env.client)).await;
            panic!("acquired although the old guard still holds");
        };
        let checks = async {
            env.sleep_ms(SESSION_MILLIS - 1).await;
            assert_eq!(recorder.take_matching("acquire waits"), [""; 0]);
            env.sleep_ms(2).await;
            let expected = Vec::from_iter(paths.iter().copied().map(own_guard_warning));
            assert_eq!(recorder.take_matching("acquire waits"), expected);
            env.sleep_ms(5 * SESSION_MILLIS).await;
            assert_eq!(recorder.take_matching("acquire waits"), [""; 0]);
        };

        smol::future::or(Box::pin(waits), checks).await;
    });
}

#[test]
fn an_acquire_blocked_by_its_clients_old_guard_warns_once_after_a_session_timeout() {
    assert_warns_of_own_guard(&["/app/a"], async |client| Lock::new(client, "/a").unwrap().acquire().await.unwrap());
    assert_warns_of_own_guard(&["/app/a"], async |client| RwLock::new(client, "/a").unwrap().write().await.unwrap());
    assert_warns_of_own_guard(&["/app/a", "/app/b"], async |client| {
        MultiLock::new(client, ["/a", "/b"]).unwrap().acquire().await.unwrap()
    });
    // The guard takes both leases, so further acquires wait. Lease nodes are children of `leases`.
    assert_warns_of_own_guard(&["/app/a/leases"], async |client| {
        Semaphore::new(client, "/a", 2).unwrap().acquire_many(2).await.unwrap()
    });
}

/// Unlike a disconnect, this doubt wakes none of the waiter's own requests or watches.
#[test]
fn an_acquire_warns_when_refused_reads_put_the_guard_ahead_in_doubt() {
    record_recipes(async |env, recorder| {
        let lock = Lock::new(&env.client, "/a").unwrap();
        let held = lock.acquire().await.unwrap();
        let mut waiters = Vec::new();
        for lock in [Lock::new(&env.other_client, "/app/a").unwrap(), lock] {
            waiters.push(env.spawn(async move { lock.acquire().await }));
            env.sleep_ms(1).await;
        }

        // The write makes the holder read its node again.
        env.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        env.client.set_data(held.path(), b"").await.unwrap();
        assert_matches!(held.changed(LockStatus::Held).await, LockStatus::InDoubt { .. });
        env.clear_fault_filter();
        env.sleep_ms(SESSION_MILLIS + 1).await;

        assert_eq!(recorder.take_matching("acquire waits"), [own_guard_warning("/app/a")]);
    });
}

/// Checks that an old guard causes no warning once its node is deleted, because it blocks no
/// acquire any more. `end_guard` runs while the holder is offline, and must lead to that deletion.
fn assert_no_warning_after(end_guard: impl AsyncFnOnce(&TestEnv, &mut Option<LockGuard>)) {
    record_recipes(async |env, recorder| {
        let lock = Lock::new(&env.client, "/a").unwrap();
        let mut held = Some(lock.acquire().await.unwrap());
        let rival = Lock::new(&env.other_client, "/app/a").unwrap();
        // The task is never awaited, so it keeps the rival's guard until the test ends.
        let _rival = env.spawn(async move { rival.acquire().await.unwrap() });
        env.sleep_ms(1).await;
        env.while_disconnected(end_guard(&env, &mut held)).await;

        // The client reconnects and the rival gets the lock, so this call waits for the rival.
        let waited = lock.acquire_within(Duration::from_millis(5 * SESSION_MILLIS)).or_none().await.unwrap();

        assert!(waited.is_none());
        assert_eq!(recorder.take_matching("acquire waits"), [""; 0]);
    });
}

#[test]
fn an_acquire_does_not_warn_of_a_guard_whose_node_is_gone() {
    assert_no_warning_after(async |_, held| *held = None);
    // Once `lost` has told the program of the loss, the client deletes the node too.
    assert_no_warning_after(async |_, held| _ = held.as_ref().unwrap().lost().await);
    // The session expires, and the server deletes the node.
    assert_no_warning_after(async |env, _| env.sleep_ms(2 * SESSION_MILLIS).await);
}

#[test]
fn work_that_outlives_its_term_is_traced() {
    for is_polled in [true, false] {
        record_recipes(async |env, recorder| {
            let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();
            let path = format!("/app{}", candidate.gained().await.unwrap().path());
            let mut leading = Box::pin(candidate.lead(|_| std::future::pending::<()>()));
            assert!(poll_once(&mut leading).await.is_none());

            // Deleting the leader's node ends its term. `lead` can drop its work only if it is
            // polled.
            env.other_client.delete(&path).await.unwrap();
            if is_polled {
                assert_eq!((&mut leading).await, Ok(LeadOutcome::Lost(LeadershipLoss::Removed)));
            }
            wait_out_grace_period(&env).await;

            let warning = format!("WARN `lead` cannot stop its work: it blocks, or is not polled path={path:?}");
            let expected = if is_polled { vec![] } else { vec![warning] };
            assert_eq!(recorder.take_matching("`lead`"), expected);
        });
    }
}

#[test]
fn work_that_ends_within_the_grace_period_is_not_traced() {
    record_recipes(async |env, recorder| {
        let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();
        let path = format!("/app{}", candidate.gained().await.unwrap().path());
        let mut leading = Box::pin(candidate.lead(|_| std::future::pending::<()>()));
        assert!(poll_once(&mut leading).await.is_none());

        env.other_client.delete(&path).await.unwrap();
        env.sleep_ms(100).await;
        assert_eq!(leading.await, Ok(LeadOutcome::Lost(LeadershipLoss::Removed)));
        wait_out_grace_period(&env).await;

        assert_eq!(recorder.take_matching("`lead`"), [""; 0]);
    });
}

fn late_work_warning(guard: &LockGuard) -> String {
    format!("WARN `run` cannot stop its work: it blocks, or is not polled path=\"/app{}\"", guard.path())
}

#[test]
fn work_that_outlives_its_guard_is_traced() {
    for is_polled in [true, false] {
        record_recipes(async |env, recorder| {
            let lock = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
            let locks = MultiLock::new(&env.client, ["/b", "/c"]).unwrap().acquire().await.unwrap();
            let mut running = Box::pin(lock.run(locks.run(std::future::pending::<()>())));
            assert!(poll_once(&mut running).await.is_none());
            // A second `run` on the same guard finishes. That must not suppress the warning for
            // `running`.
            lock.run(env.sleep_ms(1)).await.unwrap();

            // Deleting their nodes loses `/a` and `/c`. `/b` stays held, and must log no warning.
            let lost = [&lock, locks.get("/c").unwrap()];
            for guard in lost {
                env.client.delete(guard.path()).await.unwrap();
                env.sleep_ms(1).await;
            }
            // Only 2 ms of the grace period have passed, so a poll still drops the work in time.
            if is_polled {
                assert!((&mut running).await.is_err());
            }
            wait_out_grace_period(&env).await;

            let expected = if is_polled { vec![] } else { lost.map(late_work_warning).to_vec() };
            assert_eq!(recorder.take_matching("`run`"), expected);
        });
    }
}

#[test]
fn work_that_blocks_the_driver_until_after_the_loss_is_traced_once_for_each_guard() {
    record_recipes(async |env, recorder| {
        let lock = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        let locks = MultiLock::new(&env.client, ["/b"]).unwrap().acquire().await.unwrap();
        // A whole session timeout passes while no task runs, so both guards are lost.
        let work = async { env.block_for(Duration::from_millis(SESSION_MILLIS)) };

        // `run` can stop work only at an `.await` that has to wait. This work has none, so each
        // `run` returns `Ok` despite the loss. `lock` wraps the work twice, but must warn only
        // once.
        assert_eq!(locks.run(lock.run(lock.run(work))).await, Ok(Ok(Ok(()))));

        assert_eq!(recorder.take_matching("`run`"), [&lock, locks.get("/b").unwrap()].map(late_work_warning));
    });
}
