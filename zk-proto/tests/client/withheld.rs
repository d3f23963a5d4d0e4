//! Recipes recover from watch events that a server withholds.
//!
//! A server sends no event for a node that the client may not read (a *hidden* node). For example,
//! a barrier is hidden and then deleted. A waiter that relied on its watch would wait forever. So
//! recipes periodically *check* their nodes with `exists`.
//!
//! These tests cover special cases, throttled servers and the cost of checks. The basic case for
//! each recipe is in `every_recipe::withheld_events`.
//!
//! Tests in which a request is refused allow twice `MAX_DETECTION_MS`, for the retry.

use crate::{
    hidden_nodes::{CHECK_INTERVAL_MS, DELIVERY_MS, MAX_DETECTION_MS, default_builder, run_on, run_on_3_8_and_3_9},
    prelude::*,
};

impl TestEnv {
    async fn create_app_with_children(&self, children: usize) {
        self.other_client.create("/app", b"").await.unwrap();
        for number in 0..children {
            self.other_client.create(&format!("/app/{number}"), b"").await.unwrap();
        }
    }
}

#[test]
fn a_semaphore_is_acquired_after_its_maximum_was_raised_while_hidden() {
    run_on_3_8_and_3_9(async |env| {
        env.other_client.create("/max", &1_i32.to_be_bytes()).await.unwrap();
        let semaphore = Semaphore::new(&env.client, "/a", Maximum::Node("/max".into())).unwrap();
        let raise = async |owner: &Client| _ = owner.set_data("/max", &2_i32.to_be_bytes()).await.unwrap();

        assert_eq!(env.assert_notices(semaphore.acquire_many(2), raise).await.unwrap().len(), 2);
    });
}

#[test]
fn a_worker_takes_an_item_that_was_put_while_hidden() {
    run_on_3_8_and_3_9(async |env| {
        let queue = WorkQueue::new(&env.client, "/a").unwrap();
        let put = async |owner: &Client| _ = WorkQueue::new(owner, "/a").unwrap().put(b"item").await.unwrap();

        assert_eq!(env.assert_notices(queue.take(), put).await.unwrap().item().data(), "item");
    });
}

#[test]
fn a_worker_forgets_a_cached_item_that_was_deleted_while_hidden() {
    for configure in [|queue| queue, |queue: WorkQueue| queue.divert_after(5)] {
        run(async |env| {
            let queue = configure(WorkQueue::new(&env.client, "/a").unwrap().keep_list_above(0));
            assert_eq!(queue.put_all(&[b"1", b"2", b"3"]).await, Ok(Put::Done));
            // The second take caches the child list.
            for _ in 0..2 {
                assert_eq!(queue.take().await.unwrap().ack().await, Ok(Settled::Done));
            }
            let last = format!("/a/entries/{}", env.children("/a/entries")[0]);
            env.other_client.set_acl(&last, &[Acl::anyone(Perms::ADMIN)]).await.unwrap();
            env.other_client.delete(&last).await.unwrap();

            assert!(queue.try_take().await.unwrap().is_none());
        });
    }
}

#[test]
fn a_busy_consumer_of_a_long_queue_finds_an_item_that_was_hidden_at_first() {
    run_on_3_8_and_3_9(async |env| {
        let [consumer, producer] =
            [&env.client, &env.other_client].map(|client| PriorityQueue::new(client, "/a").unwrap());
        // Above 100 items, a consumer caches the child list, and relies on events to update it. The
        // first takes fill that cache.
        for _ in 0..200 {
            _ = producer.put(5, b"later").await.unwrap();
        }
        for _ in 0..3 {
            _ = consumer.take().await.unwrap();
        }
        // Priority 1 comes before 5. `creator_all` hides the urgent item, so the consumer gets no
        // event for it, and `unhide` fires none either. The consumer must still take the item
        // within `MAX_DETECTION_MS`, ahead of the backlog.
        _ = producer.acl(&Acl::creator_all()).put(1, b"urgent").await.unwrap();
        let urgent = env.acls_by_path().into_keys().find(|path| env.data(path).unwrap().ends_with(b"urgent")).unwrap();
        env.unhide(&urgent).await;

        for _ in 0..10 {
            env.sleep_ms(MAX_DETECTION_MS / 10).await;
            _ = consumer.take().await.unwrap();
        }

        assert_eq!(env.data(&urgent), None);
    });
}

/// Sets the barrier `/a`, and lets `env.client` begin to wait. If the wait fails, it returns
/// the server's error code, or `None` for an error that has no code.
async fn wait_at_barrier(env: &TestEnv) -> impl Future<Output = Result<(), Option<ErrorCode>>> + Unpin {
    Barrier::new(&env.other_client, "/a").unwrap().set().await.unwrap();
    let barrier = Barrier::new(&env.client, "/a").unwrap();
    let mut wait = Box::pin(async move { barrier.wait().await.map_err(|error| error.code()) });
    assert_eq!(env.timeout_ms(DELIVERY_MS, &mut wait).await, None);
    wait
}

#[test]
fn a_wait_fails_only_after_two_denied_checks_in_a_row() {
    // Since 3.8.4 and 3.9.2, a server checks the ACL for `exists`, and so denies the check itself.
    run_on(Version::V3_9, default_builder(), async |env| {
        let mut wait = wait_at_barrier(env).await;
        let before = env.sent_count(OpCode::Exists);

        // One denial is tolerated, so that a wait survives a brief change of the ACL.
        env.hide_by_acl("/a").await;
        while env.sent_count(OpCode::Exists) == before {
            assert_eq!(env.timeout_ms(DELIVERY_MS, &mut wait).await, None);
        }
        env.unhide("/a").await;
        assert_eq!(env.timeout_ms(3 * MAX_DETECTION_MS, &mut wait).await, None);
        // The successful checks have reset the count. It now takes two denials in a row.
        env.hide_by_acl("/a").await;

        let result = env.timeout_ms(2 * MAX_DETECTION_MS, wait).await.expect("the wait should end");
        assert_eq!(result, Err(Some(ErrorCode::NoAuth)));
    });
}

#[test]
fn a_cache_finds_a_change_whose_replayed_event_was_withheld() {
    // After a reconnect, the server replays the events that the client has missed. Both versions
    // filter live events by ACL, but only 3.9 filters replayed ones too.
    for (version, is_withheld) in [(Version::V3_8, false), (Version::V3_9, true)] {
        run_on(version, default_builder(), async |env| {
            env.other_client.create("/a", b"old").await.unwrap();
            env.other_client.create("/b", b"old").await.unwrap();
            let cache = NodeCache::new(&env.client, "/a").unwrap();
            // A plain watch has no checks, so `/b` shows whether the server withholds the event.
            let (_, _, mut watch) = env.client.get_data("/b").watch().await.unwrap();
            env.sleep_ms(DELIVERY_MS).await;

            env.while_disconnected(async {
                for path in ["/a", "/b"] {
                    env.hide_by_acl(path).await;
                    env.other_client.set_data(path, b"new").await.unwrap();
                }
            })
            .await;
            assert_eq!(env.timeout_ms(MAX_DETECTION_MS, watch.next()).await.is_none(), is_withheld);
            env.unhide("/a").await;
            env.sleep_ms(2 * MAX_DETECTION_MS).await;

            assert_eq!(cache.current().data().unwrap(), "new");
        });
    }
}

#[test]
fn a_throttled_check_is_retried() {
    run_on_3_8_and_3_9(async |env| {
        let wait = wait_at_barrier(env).await;

        env.delete_hidden("/a").await;
        env.server().throttle_request(OpCode::Exists);

        assert_eq!(env.timeout_ms(2 * MAX_DETECTION_MS, wait).await, Some(Ok(())));
    });
}

#[derive(Clone, Copy, PartialEq)]
enum Watches {
    Recursive,
    PerNode,
}

async fn tree_cache(env: &TestEnv, watches: Watches) -> TreeCache {
    let builder = TreeCache::builder(&env.client, "/app").unwrap();
    let cache = if watches == Watches::PerNode { builder.watch_each_node().start() } else { builder.start() };
    env.timeout_ms(1_000, cache.synced()).await.unwrap().unwrap();
    assert_current(&cache, env);
    cache
}

#[track_caller]
fn assert_current(cache: &TreeCache, env: &TestEnv) {
    let view = cache.snapshot();
    let shown: Vec<_> = view.iter().map(|(path, node)| (path.to_owned(), node.stat.mzxid)).collect();
    let mut nodes: Vec<_> = env.server().dump("/app").into_iter().map(|node| (node.path, node.stat.mzxid)).collect();
    nodes.sort();
    assert_eq!(shown, nodes);
    assert!(!view.is_stale() && view.errors().is_empty(), "{view:?}");
}

#[test]
fn a_tree_cache_finds_nodes_that_were_deleted_created_and_changed_while_hidden() {
    for watches in [Watches::Recursive, Watches::PerNode] {
        run_on_3_8_and_3_9(async |env| {
            env.create_app_with_children(3).await;
            let cache = tree_cache(env, watches).await;
            let change = async |owner: &Client| {
                owner.set_data("/app/0", b"new").await.unwrap();
                owner.create("/app/1/below", b"").await.unwrap();
                owner.delete("/app/2").await.unwrap();
                owner.create("/app/3/below", b"").parents().await.unwrap();
            };

            env.change_without_events(change).await;
            assert_eq!(cache.children("/app"), ["0", "1", "2"], "the events were withheld");
            // The cache has only four nodes to check, `/app` and its three children, so it must
            // find all changes within `MAX_DETECTION_MS`.
            env.sleep_ms(MAX_DETECTION_MS).await;

            assert_current(&cache, env);
            // The watches must work again too. The next sleep is far shorter than a check interval,
            // so the cache needs events to learn of these two changes in time.
            env.other_client.set_data("/app/0", b"newer").await.unwrap();
            env.other_client.create("/app/4", b"").await.unwrap();
            env.sleep_ms(DELIVERY_MS).await;
            assert_current(&cache, env);
        });
    }
}

#[test]
fn a_tree_cache_reports_a_node_as_long_as_it_is_hidden() {
    run_on_3_8_and_3_9(async |env| {
        env.create_app_with_children(0).await;
        let cache = tree_cache(env, Watches::Recursive).await;

        env.other_client.create("/app/new", b"").acl(&Acl::creator_all()).await.unwrap();
        env.sleep_ms(MAX_DETECTION_MS).await;
        assert_eq!(cache.snapshot().errors()["/app/new"].code(), Some(ErrorCode::NoAuth));
        env.unhide("/app/new").await;
        env.sleep_ms(MAX_DETECTION_MS).await;

        assert_current(&cache, env);
    });
}

#[test]
fn a_large_cache_finds_a_change_of_its_last_node_within_its_bound() {
    run_on_3_8_and_3_9(async |env| {
        env.create_app_with_children(199).await;
        let cache = ChildrenCache::new(&env.client, "/app").unwrap();
        cache.synced().await.unwrap();

        // The cache checks children in lexicographic order, in which "99" comes last.
        env.change_without_events(async |owner| _ = owner.set_data("/app/99", b"new").await.unwrap()).await;
        // One interval for the pause before the first check, and one for each of the 200 nodes.
        env.sleep_ms(CHECK_INTERVAL_MS * (1 + 200)).await;

        assert_eq!(cache.get("99").unwrap().data, "new");
    });
}

/// After a reconnect, the cache gets no events until the server accepts `SetWatches2`. A cache that
/// reported itself as current before then could show old data.
#[test]
fn a_tree_cache_is_stale_until_a_busy_server_has_set_its_watch_again() {
    run(async |env| {
        env.create_app_with_children(0).await;
        let cache = tree_cache(&env, Watches::Recursive).await;

        // Each call makes the server refuse one request, so the fourth attempt succeeds.
        (0..3).for_each(|_| env.server().throttle_request(OpCode::SetWatches2));
        env.drop_connection().await;
        for refusals in 1..=3 {
            while env.sent_count(OpCode::SetWatches2) < refusals {
                env.sleep_ms(DELIVERY_MS).await;
            }
            env.sleep_ms(DELIVERY_MS).await;
            assert!(cache.snapshot().is_stale());
        }
        env.other_client.set_data("/app", b"new").await.unwrap();
        env.timeout_ms(1_000, cache.synced()).await.unwrap().unwrap();

        assert_current(&cache, &env);
    });
}

#[test]
fn a_cache_repeats_throttled_reads_with_back_off_and_is_stale_meanwhile() {
    for watches in [Watches::Recursive, Watches::PerNode] {
        run(async |env| {
            env.create_app_with_children(0).await;
            // The initial load must survive a throttled read too.
            env.server().throttle_request(OpCode::GetData);
            let cache = tree_cache(&env, watches).await;

            // The back-off doubles from 20 ms up to 1 s, and jitter takes off up to half. So seven
            // delays add up to more than 1 s, and less than 5 s.
            (0..7).for_each(|_| env.server().throttle_request(OpCode::GetData));
            env.other_client.set_data("/app", b"new").await.unwrap();
            env.sleep_ms(1_000).await;
            assert!(cache.snapshot().is_stale());
            env.sleep_ms(4_000).await;

            assert_current(&cache, &env);
        });
    }
}

// The remaining tests cover how often a client checks, and in which order.
//
// Its recipes take turns: each lock has its own turn, and all caches share one. For example, with
// two locks and any number of caches, each lock is checked every three intervals.
//
// A recipe also pauses for up to half an interval before it queues for its turn. So if a node is
// checked every `n` turns, the tests allow `n + 1` intervals to detect a change.

/// Lets the setup's requests arrive, then returns the number of checks in the next `millis` ms.
///
/// Asserts that the only other requests in that time, apart from pings, are the expected syncs.
async fn count_checks(env: &TestEnv, millis: u64, expected_syncs: u64) -> u64 {
    env.sleep_ms(DELIVERY_MS).await;
    let before = env.requests().len();
    env.sleep_ms(millis).await;
    let requests = env.requests().split_off(before);
    let (checks, others): (Vec<_>, Vec<_>) =
        requests.iter().map(|request| request.op).partition(|op| *op == OpCode::Exists);
    assert_eq!(others, vec![OpCode::Sync; usize::try_from(expected_syncs).unwrap()]);
    checks.len() as u64
}

async fn hold_locks(env: &TestEnv, count: u64) -> Vec<LockGuard> {
    let mut guards = Vec::new();
    for lock in 0..count {
        guards.push(Lock::new(&env.client, &format!("/lock-{lock}")).unwrap().acquire().await.unwrap());
    }
    guards
}

/// Gives the client 200 nodes to check: 100 in a tree cache (`/app` and 99 children), and one in
/// each of 100 node caches. `/app/99` does not exist, but a cache checks a missing node too.
async fn watch_200_nodes(env: &TestEnv) -> (TreeCache, Vec<NodeCache>) {
    env.create_app_with_children(99).await;
    let nodes = (0..100).map(|number| NodeCache::new(&env.client, &format!("/app/{number}")).unwrap());
    (TreeCache::new(&env.client, "/app").unwrap(), nodes.collect())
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

        assert!(cache.current().data().is_some());
    });
}

#[test]
fn the_recheck_interval_is_configurable_with_a_lower_bound() {
    // By default, a client sends one check per interval. If the program sets `recheck_interval`,
    // the client may send up to 32. The test counts checks for 10 s, so each expected range ends at
    // the following maximum, and leaves some slack below it:
    // * `None` turns the checks off.
    // * 8 s allows 32 × 10 / 8 = 40.
    // * Zero is raised to 100 ms, which allows 32 × 100 = 3,200.
    for (interval, expected) in [
        (None, 0..=0),
        (Some(Duration::MAX), 0..=0),
        (Some(Duration::from_secs(8)), 38..=40),
        (Some(Duration::ZERO), 2_500..=3_200),
    ] {
        run_on(Version::V3_9, default_builder().recheck_interval(interval), async |env| {
            let _caches = watch_200_nodes(env).await;
            // Recipes pause before their first check. Skip that, to measure the steady rate.
            env.sleep_ms(8_000).await;

            let checks = count_checks(env, 10_000, 0).await;

            assert!(expected.contains(&checks), "{checks} with {interval:?}");
        });
    }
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
