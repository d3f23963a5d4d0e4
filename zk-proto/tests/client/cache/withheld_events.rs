//! Caches recover from [withheld events](crate::support::withheld_events) and throttled requests.

use crate::{
    prelude::*,
    support::{
        hidden_nodes::{CHECK_INTERVAL_MS, DELIVERY_MS, MAX_DETECTION_MS, default_builder, run_on, run_on_3_8_and_3_9},
        withheld_events::{count_checks, watch_200_nodes},
    },
};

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
            let (_, _, watch) = env.client.get_data("/b").watch().await.unwrap();
            env.sleep_ms(DELIVERY_MS).await;

            env.while_disconnected(async {
                for path in ["/a", "/b"] {
                    env.hide_by_acl(path).await;
                    env.other_client.set_data(path, b"new").await.unwrap();
                }
            })
            .await;
            assert_eq!(env.timeout_ms(MAX_DETECTION_MS, watch.changed()).await.is_none(), is_withheld);
            env.unhide("/a").await;
            env.sleep_ms(2 * MAX_DETECTION_MS).await;

            assert_eq!(cache.snapshot().unwrap().data().unwrap(), "new");
        });
    }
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
    let view = cache.snapshot().unwrap();
    let shown: Vec<_> = view.iter().map(|(path, node)| (path.to_owned(), node.unwrap().stat.mzxid)).collect();
    let mut nodes: Vec<_> = env.server().dump("/app").into_iter().map(|node| (node.path, node.stat.mzxid)).collect();
    nodes.sort();
    assert_eq!(shown, nodes);
    assert!(!view.is_stale(), "{view:?}");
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
            assert_eq!(cache.children("/app").unwrap(), ["0", "1", "2"], "the events were withheld");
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
        assert_eq!(cache.get("/app/new").unwrap_err().code(), Some(ErrorCode::NoAuth));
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

        assert_eq!(cache.get("99").unwrap().unwrap().data, "new");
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
            assert!(cache.snapshot().unwrap().is_stale());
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
            assert!(cache.snapshot().unwrap().is_stale());
            env.sleep_ms(4_000).await;

            assert_current(&cache, &env);
        });
    }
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

#[test]
fn a_throttled_read_does_not_inherit_the_back_off_of_denied_reads() {
    run(async |env| {
        env.other_client.create("/a", b"").await.unwrap();
        env.forbid("/a", Perms::READ).await;
        let cache = NodeCache::new(&env.client, "/a").unwrap();
        env.sleep_ms(300_000).await;
        env.allow_everything("/a").await;
        let mut throttle = Some(Fault::Refuse(ErrorCode::ThrottledOp));
        env.set_fault_filter(move |_, request| throttle.take_if(|_| request.op == OpCode::GetData));

        let wait = timed(&env, async { cache.caught_up().await.unwrap() }).await;

        assert_eq!(env.faults().len(), 1);
        assert!(wait < 3 * SECOND, "{wait:?}");
    });
}

#[test]
fn throttling_does_not_reset_the_back_off_of_denied_reads() {
    run(async |env| {
        let mut errors = [ErrorCode::NoAuth, ErrorCode::ThrottledOp].into_iter().cycle();
        env.set_fault_filter(move |_, request| {
            (request.op == OpCode::GetData).then(|| Fault::Refuse(errors.next().unwrap()))
        });
        env.other_client.create("/a", b"").await.unwrap();

        let _cache = NodeCache::new(&env.client, "/a").unwrap();
        env.sleep_ms(600_000).await;

        let reads = env.sent_count(OpCode::GetData);
        assert!((10..=60).contains(&reads), "{reads}");
    });
}
