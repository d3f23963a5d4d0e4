//! The cost and timing of the checks for [withheld events](crate::support::withheld_events).
//!
//! A client's recipes take turns: each lock has its own turn, and all caches share one. For
//! example, with two locks and any number of caches, each lock is checked every three intervals.
//!
//! A recipe also pauses for up to half an interval before it queues for its turn. So if a node is
//! checked every `n` turns, the tests allow `n + 1` intervals to detect a change.

use crate::{
    prelude::*,
    support::{
        fault_injection::with_faults_and_rechecks,
        hidden_nodes::{CHECK_INTERVAL_MS, MAX_DETECTION_MS, default_builder, run_on, run_on_3_8_and_3_9},
        withheld_events::{count_checks, wait_at_barrier, watch_200_nodes},
    },
};

/// A server withholds watch events for nodes that the client may not read, so recipes recheck their
/// nodes periodically. This turns the rechecks on (every 8 s), so that they get faults too.
#[test]
fn periodic_rechecks_recover_from_faults() {
    with_faults_and_rechecks(Duration::from_secs(8), async |env| {
        env.other_client.create("/a/b", b"first").parents().await.unwrap();
        let node = NodeCache::new(&env.client, "/a/b").unwrap();
        let tree = TreeCache::new(&env.client, "/a").unwrap();
        let lock = Lock::new(&env.client, "/lock").unwrap();
        let held = env.retry_once(async || lock.acquire().await).await;
        let release = async {
            env.wait_for_retries().await;
            env.other_client.set_data("/a/b", b"second").await.unwrap();
            assert_eq!(held.status(), LockStatus::Held);
            drop(held);
        };
        // A second contender waits during those 12 s, so that a waiter's recheck gets faults too.
        drop(zip(env.retry_once(async || lock.acquire().await), release).await);
        env.wait_for_retries().await;
        assert_eq!([node.snapshot().unwrap().data().unwrap(), &tree.get("/a/b").unwrap().unwrap().data], ["second"; 2]);
    });
}

async fn hold_locks(env: &TestEnv, count: u64) -> Vec<LockGuard> {
    let mut guards = Vec::new();
    for lock in 0..count {
        guards.push(Lock::new(&env.client, &format!("/lock-{lock}")).unwrap().acquire().await.unwrap());
    }
    guards
}

#[test]
fn an_idle_client_sends_few_requests_whatever_it_holds_and_watches() {
    #[derive(Debug)]
    struct Case {
        timeout_secs: u64,
        locks: u64,
        has_caches: bool,
        syncs: u64,
        max_checks_and_pings: u64,
    }
    // The test measures for `PERIODS` session timeouts. All counts are per session timeout:
    //
    // * A client with locks sends 8 syncs, to verify that its server still reaches the leader.
    // * A client without recipes sends 4 pings. Checks keep the session alive, and so replace them.
    // * A client sends at most 6 checks, one per interval. With a single lock it sends at most 5,
    //   because no other recipe uses the time in which that lock pauses.
    const PINGS_WITHOUT_RECIPES: u64 = 4;
    const PERIODS: u64 = 20;
    let cases = [
        Case { timeout_secs: 10, locks: 1, has_caches: false, syncs: 8, max_checks_and_pings: 5 },
        Case { timeout_secs: 10, locks: 0, has_caches: true, syncs: 0, max_checks_and_pings: 6 },
        Case { timeout_secs: 10, locks: 20, has_caches: true, syncs: 8, max_checks_and_pings: 6 },
        Case { timeout_secs: 30, locks: 20, has_caches: true, syncs: 8, max_checks_and_pings: 6 },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { timeout_secs, locks, has_caches, syncs, max_checks_and_pings } = case;
        run_on(Version::V3_9, default_builder().session_timeout(Duration::from_secs(timeout_secs)), async |env| {
            let _caches = if has_caches { Some(watch_200_nodes(env).await) } else { None };
            let _guards = hold_locks(env, locks).await;
            let pings_before = env.client.metrics().heartbeats.count();

            let checks = count_checks(env, PERIODS * timeout_secs * 1_000, PERIODS * syncs).await;

            let pings = env.client.metrics().heartbeats.count() - pings_before;
            // Checks replace pings, so they must be at least as frequent as pings would be.
            assert!(checks >= PERIODS * PINGS_WITHOUT_RECIPES, "{checks} checks");
            assert!(checks + pings <= PERIODS * max_checks_and_pings, "{checks} checks, {pings} pings");
        });
    }
}

#[test]
fn detection_takes_one_more_interval_per_lock_and_one_for_all_caches() {
    for (locks, has_caches) in [(1, false), (1, true), (5, true)] {
        run_on_3_8_and_3_9(async |env| {
            let _caches = if has_caches { Some(watch_200_nodes(env).await) } else { None };
            for round in 0..10 {
                let guards = hold_locks(env, locks).await;
                // Each round waits 4/3 of an interval longer. The whole interval varies whose turn
                // it is at the deletion, and the extra third varies the moment within that turn.
                env.sleep_ms(CHECK_INTERVAL_MS * round * 4 / 3).await;

                env.delete_hidden(guards[0].path()).await;

                // The pause, a turn for each lock, and one turn for all caches.
                let intervals = 1 + locks + u64::from(has_caches);
                assert_eq!(env.timeout_ms(CHECK_INTERVAL_MS * intervals, guards[0].lost()).await, Some(Loss::Removed));
            }
        });
    }
}

#[test]
fn lock_checks_do_not_starve_cache_checks() {
    run_on_3_8_and_3_9(async |env| {
        let _guards = hold_locks(env, 5).await;
        let cache = NodeCache::new(&env.client, "/node").unwrap();
        // Any time will do that lets the recipes take several turns each.
        env.sleep_ms(60_000).await;

        // The node is created hidden, so only a check can find it.
        env.other_client.create("/node", b"").acl(&Acl::creator_all()).await.unwrap();
        env.unhide("/node").await;
        // One interval for each of the five locks, one for the cache, and one for its pause.
        env.sleep_ms(CHECK_INTERVAL_MS * 7).await;

        assert!(cache.snapshot().unwrap().data().is_some());
    });
}

/// The recipes of one client take turns to check. If a dropped cache or an unpolled wait kept its
/// turn, the second wait would not notice the deletion in time.
#[test]
fn recipes_that_are_dropped_or_not_polled_delay_no_other_check() {
    run_on_3_8_and_3_9(async |env| {
        let caches = watch_200_nodes(env).await;
        let mut forgotten = wait_at_barrier(env).await;
        // Lets this wait take part in the checks for a while. It is never polled again.
        env.timeout_ms(MAX_DETECTION_MS, &mut forgotten).await;
        drop(caches);
        let wait = wait_at_barrier(env).await;

        env.delete_hidden("/a").await;

        assert_eq!(env.timeout_ms(MAX_DETECTION_MS, wait).await, Some(Ok(())));
    });
}
