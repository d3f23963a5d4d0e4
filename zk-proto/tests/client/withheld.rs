//! Recipes recover from watch events that a server withholds.
//!
//! A server sends no event for a node that the client may not read (a *hidden* node), and a
//! throttled server may not set a watch at all. So recipes periodically check their nodes with
//! `exists`. These tests cover special cases and the cost of those checks;
//! `every_recipe::withheld_events` has the basic case for each recipe.
//!
//! The *first* client, `scene.client`, is under test. The *second*, `scene.other`, has the
//! credentials to use hidden nodes.

use std::pin::pin;

use crate::prelude::*;

/// The default milliseconds between two checks of a client: a sixth of the session timeout.
const CHECK_INTERVAL_MS: u64 = 1_667;

/// The documented time in which a recipe notices a withheld change, if its client watches up to
/// four nodes.
pub(crate) const DETECTION_MS: u64 = 5 * CHECK_INTERVAL_MS;

/// Long enough for requests and events to arrive, and much shorter than a check interval.
pub(crate) const MOMENT_MS: u64 = 10;

fn defaults() -> Builder {
    Builder::new("server").unwrap()
}

fn owner() -> AuthInfo {
    AuthInfo::digest("owner", "secret")
}

/// Runs a script in which the second client may use hidden nodes.
fn run_on(version: Version, builder: Builder, script: impl AsyncFn(&Scene)) {
    let script = async |scene: Scene| {
        scene.connect().await;
        scene.other.add_auth(owner()).await.unwrap();
        script(&scene).await;
    };
    run_unconnected(version, |_| builder, script);
}

/// Runs a script on a server that allows every `exists`, and on one that checks the ACL.
pub(crate) fn on_3_8_and_3_9(script: impl AsyncFn(&Scene)) {
    run_on(Version::V3_8, defaults(), &script);
    run_on(Version::V3_9, defaults(), &script);
}

impl Scene {
    /// Takes all permissions on a node from the first client.
    pub(crate) async fn hide(&self, path: &str) {
        self.other.set_acl(path, &Acl::creator_all()).await.unwrap();
    }

    /// Undoes `hide`.
    pub(crate) async fn show(&self, path: &str) {
        self.other.set_acl(path, &Acl::open()).await.unwrap();
    }

    async fn delete_hidden(&self, path: &str) {
        self.hide(path).await;
        self.other.delete(path).await.unwrap();
    }

    /// Hides all nodes, runs `change` with a client whose new nodes are hidden too, and then shows
    /// all nodes again.
    pub(crate) async fn change_without_events(&self, change: impl AsyncFnOnce(&Client)) {
        for path in self.acls().keys() {
            self.hide(path).await;
        }
        change(&self.new_client_with(|builder| builder.auth(owner()).default_acl(&Acl::creator_all()))).await;
        self.sleep_ms(MOMENT_MS).await;
        for path in self.acls().keys() {
            self.show(path).await;
        }
    }

    /// Starts `waiter`, and makes `change` without events. Asserts that the waiter still completes,
    /// and returns its result.
    pub(crate) async fn assert_notices<T>(
        &self,
        waiter: impl Future<Output = T>,
        change: impl AsyncFnOnce(&Client),
    ) -> T {
        let mut waiter = pin!(waiter);
        assert!(self.within(MOMENT_MS, &mut waiter).await.is_none(), "it has to wait");
        self.change_without_events(change).await;
        assert!(self.within(MOMENT_MS, &mut waiter).await.is_none(), "the event was withheld");
        self.within(DETECTION_MS, waiter).await.expect("it notices the change")
    }

    /// Returns the output of `future`, or `None` if it takes longer than `millis`.
    async fn within<T>(&self, millis: u64, future: impl Future<Output = T>) -> Option<T> {
        self.other.timeout(Duration::from_millis(millis), future).await.ok()
    }

    /// Creates `/app` with numbered children.
    async fn fill(&self, children: usize) {
        self.other.create("/app", b"").await.unwrap();
        for number in 0..children {
            self.other.create(&format!("/app/{number}"), b"").await.unwrap();
        }
    }
}

#[test]
fn a_semaphore_is_acquired_after_its_maximum_was_raised_while_hidden() {
    on_3_8_and_3_9(async |scene| {
        scene.other.create("/max", &1_i32.to_be_bytes()).await.unwrap();
        let semaphore = Semaphore::new(&scene.client, "/a", Maximum::Node("/max".into())).unwrap();
        let raise = async |owner: &Client| _ = owner.set_data("/max", &2_i32.to_be_bytes()).await.unwrap();

        assert_eq!(scene.assert_notices(semaphore.acquire_many(2), raise).await.unwrap().len(), 2);
    });
}

#[test]
fn a_worker_takes_an_item_that_was_put_while_hidden() {
    on_3_8_and_3_9(async |scene| {
        let queue = WorkQueue::new(&scene.client, "/a").unwrap();
        let put = async |owner: &Client| _ = WorkQueue::new(owner, "/a").unwrap().put(b"item").await.unwrap();

        assert_eq!(scene.assert_notices(queue.take(), put).await.unwrap().item().data(), "item");
    });
}

#[test]
fn a_busy_consumer_of_a_long_queue_finds_an_item_that_was_hidden_at_first() {
    on_3_8_and_3_9(async |scene| {
        let [consumer, producer] = [&scene.client, &scene.other].map(|one| PriorityQueue::new(one, "/a").unwrap());
        for _ in 0..200 {
            _ = producer.put(5, b"later").await.unwrap();
        }
        for _ in 0..3 {
            _ = consumer.take().await.unwrap();
        }
        // The urgent item is created hidden, and shown afterwards. The consumer must take it within
        // `DETECTION_MS`, ahead of the backlog.
        _ = producer.acl(&Acl::creator_all()).put(1, b"urgent").await.unwrap();
        let urgent = scene.acls().into_keys().find(|path| scene.data(path).unwrap().ends_with(b"urgent")).unwrap();
        scene.show(&urgent).await;

        for _ in 0..10 {
            scene.sleep_ms(DETECTION_MS / 10).await;
            _ = consumer.take().await.unwrap();
        }

        assert_eq!(scene.data(&urgent), None);
    });
}

/// Sets the barrier `/a`, and lets the first client begin to wait. If the wait fails, it returns
/// the server's error code, or `None` for an error that has no code.
async fn wait_at_barrier(scene: &Scene) -> impl Future<Output = Result<(), Option<ErrorCode>>> + Unpin {
    Barrier::new(&scene.other, "/a").unwrap().set().await.unwrap();
    let barrier = Barrier::new(&scene.client, "/a").unwrap();
    let mut wait = Box::pin(async move { barrier.wait().await.map_err(|error| error.code()) });
    assert_eq!(scene.within(MOMENT_MS, &mut wait).await, None);
    wait
}

#[test]
fn a_wait_survives_one_denied_check_and_fails_after_the_second() {
    run_on(Version::V3_9, defaults(), async |scene| {
        let mut wait = wait_at_barrier(scene).await;
        let before = scene.sent_count(OpCode::Exists);

        scene.hide("/a").await;
        while scene.sent_count(OpCode::Exists) == before {
            assert_eq!(scene.within(MOMENT_MS, &mut wait).await, None);
        }
        scene.show("/a").await;
        assert_eq!(scene.within(3 * DETECTION_MS, &mut wait).await, None);
        scene.hide("/a").await;

        assert_eq!(scene.within(2 * DETECTION_MS, wait).await, Some(Err(Some(ErrorCode::NoAuth))));
    });
}

#[test]
fn a_cache_finds_a_change_whose_replayed_event_was_withheld() {
    for (version, is_withheld) in [(Version::V3_8, false), (Version::V3_9, true)] {
        run_on(version, defaults(), async |scene| {
            scene.other.create("/a", b"old").await.unwrap();
            scene.other.create("/b", b"old").await.unwrap();
            let cache = NodeCache::new(&scene.client, "/a").unwrap();
            let (_, _, mut watch) = scene.client.get_data("/b").watch().await.unwrap();
            scene.sleep_ms(MOMENT_MS).await;

            scene
                .offline(async {
                    for path in ["/a", "/b"] {
                        scene.hide(path).await;
                        scene.other.set_data(path, b"new").await.unwrap();
                    }
                })
                .await;
            assert_eq!(scene.within(DETECTION_MS, watch.next()).await.is_none(), is_withheld);
            scene.show("/a").await;
            scene.sleep_ms(2 * DETECTION_MS).await;

            assert_eq!(cache.current().data().unwrap(), "new");
        });
    }
}

#[test]
fn a_throttled_check_is_made_again() {
    on_3_8_and_3_9(async |scene| {
        let wait = wait_at_barrier(scene).await;

        scene.delete_hidden("/a").await;
        scene.server().throttle_request(OpCode::Exists);

        assert_eq!(scene.within(2 * DETECTION_MS, wait).await, Some(Ok(())));
    });
}

/// How a tree cache watches its nodes.
#[derive(Clone, Copy, PartialEq)]
enum Watches {
    Recursive,
    PerNode,
}

/// Returns a synced cache of `/app`.
async fn tree_cache(scene: &Scene, watches: Watches) -> TreeCache {
    let builder = TreeCache::builder(&scene.client, "/app").unwrap();
    let cache = if watches == Watches::PerNode { builder.watch_each_node().start() } else { builder.start() };
    scene.within(1_000, cache.synced()).await.unwrap().unwrap();
    assert_current(&cache, scene);
    cache
}

/// Asserts that a cache has the server's nodes, is not stale, and reports no errors.
#[track_caller]
fn assert_current(cache: &TreeCache, scene: &Scene) {
    let view = cache.snapshot();
    let shown: Vec<_> = view.iter().map(|(path, node)| (path.to_owned(), node.stat.mzxid)).collect();
    let mut nodes: Vec<_> = scene.server().dump("/app").into_iter().map(|node| (node.path, node.stat.mzxid)).collect();
    nodes.sort();
    assert_eq!(shown, nodes);
    assert!(!view.is_stale() && view.errors().is_empty(), "{view:?}");
}

#[test]
fn a_tree_cache_finds_nodes_that_were_deleted_created_and_changed_while_hidden() {
    for watches in [Watches::Recursive, Watches::PerNode] {
        on_3_8_and_3_9(async |scene| {
            scene.fill(3).await;
            let cache = tree_cache(scene, watches).await;
            let change = async |owner: &Client| {
                owner.set_data("/app/0", b"new").await.unwrap();
                owner.create("/app/1/below", b"").await.unwrap();
                owner.delete("/app/2").await.unwrap();
                owner.create("/app/3/below", b"").parents().await.unwrap();
            };

            scene.change_without_events(change).await;
            assert_eq!(cache.children("/app"), ["0", "1", "2"], "the events were withheld");
            scene.sleep_ms(DETECTION_MS).await;

            assert_current(&cache, scene);
            scene.other.set_data("/app/0", b"newer").await.unwrap();
            scene.other.create("/app/4", b"").await.unwrap();
            scene.sleep_ms(MOMENT_MS).await;
            assert_current(&cache, scene);
        });
    }
}

#[test]
fn a_tree_cache_reports_a_node_as_long_as_it_is_hidden() {
    on_3_8_and_3_9(async |scene| {
        scene.fill(0).await;
        let cache = tree_cache(scene, Watches::Recursive).await;

        scene.other.create("/app/new", b"").acl(&Acl::creator_all()).await.unwrap();
        scene.sleep_ms(DETECTION_MS).await;
        assert_eq!(cache.snapshot().errors()["/app/new"].code(), Some(ErrorCode::NoAuth));
        scene.show("/app/new").await;
        scene.sleep_ms(DETECTION_MS).await;

        assert_current(&cache, scene);
    });
}

#[test]
fn a_large_cache_finds_a_change_of_its_last_node_within_its_bound() {
    on_3_8_and_3_9(async |scene| {
        scene.fill(199).await;
        let cache = ChildrenCache::new(&scene.client, "/app").unwrap();
        cache.synced().await.unwrap();

        // The last one in the order of names.
        scene.change_without_events(async |owner| _ = owner.set_data("/app/99", b"new").await.unwrap()).await;
        // The bound is one interval for each of the 200 nodes, plus one.
        scene.sleep_ms(CHECK_INTERVAL_MS * (1 + 200)).await;

        assert_eq!(cache.get("99").unwrap().data, "new");
    });
}

#[test]
fn a_tree_cache_is_stale_until_a_busy_server_has_set_its_watch_again() {
    run(async |scene| {
        scene.fill(0).await;
        let cache = tree_cache(&scene, Watches::Recursive).await;

        (0..3).for_each(|_| scene.server().throttle_request(OpCode::SetWatches2));
        scene.drop_connection().await;
        for refusals in 1..=3 {
            while scene.sent_count(OpCode::SetWatches2) < refusals {
                scene.sleep_ms(MOMENT_MS).await;
            }
            scene.sleep_ms(MOMENT_MS).await;
            assert!(cache.snapshot().is_stale());
        }
        scene.other.set_data("/app", b"new").await.unwrap();
        scene.within(1_000, cache.synced()).await.unwrap().unwrap();

        assert_current(&cache, &scene);
    });
}

#[test]
fn a_cache_repeats_throttled_reads_with_back_off_and_is_stale_meanwhile() {
    for watches in [Watches::Recursive, Watches::PerNode] {
        run(async |scene| {
            scene.fill(0).await;
            scene.server().throttle_request(OpCode::GetData);
            let cache = tree_cache(&scene, watches).await;

            (0..7).for_each(|_| scene.server().throttle_request(OpCode::GetData));
            scene.other.set_data("/app", b"new").await.unwrap();
            scene.sleep_ms(1_000).await;
            assert!(cache.snapshot().is_stale());
            scene.sleep_ms(4_000).await;

            assert_current(&cache, &scene);
        });
    }
}

/// Counts the `exists` requests during `millis`. Asserts that the only other requests are pings,
/// and `syncs` syncs.
async fn checks_in(millis: u64, syncs: u64, scene: &Scene) -> u64 {
    scene.sleep_ms(MOMENT_MS).await;
    let before = scene.requests().len();
    scene.sleep_ms(millis).await;
    let requests = scene.requests().split_off(before);
    let (checks, others): (Vec<_>, Vec<_>) =
        requests.iter().map(|request| request.op).partition(|op| *op == OpCode::Exists);
    assert_eq!(others, vec![OpCode::Sync; usize::try_from(syncs).unwrap()]);
    checks.len() as u64
}

async fn hold_locks(scene: &Scene, count: u64) -> Vec<LockGuard> {
    let mut guards = Vec::new();
    for lock in 0..count {
        guards.push(Lock::new(&scene.client, &format!("/lock-{lock}")).unwrap().acquire().await.unwrap());
    }
    guards
}

/// Starts caches that watch 200 nodes in all.
async fn watch_many(scene: &Scene) -> (TreeCache, Vec<NodeCache>) {
    scene.fill(99).await;
    let nodes = (0..100).map(|number| NodeCache::new(&scene.client, &format!("/app/{number}")).unwrap());
    (TreeCache::new(&scene.client, "/app").unwrap(), nodes.collect())
}

#[test]
fn an_idle_client_sends_few_requests_whatever_it_holds_and_watches() {
    #[derive(Debug)]
    struct Case {
        timeout_secs: u64,
        locks: u64,
        has_caches: bool,
    }
    let cases = [
        Case { timeout_secs: 10, locks: 1, has_caches: false },
        Case { timeout_secs: 10, locks: 0, has_caches: true },
        Case { timeout_secs: 10, locks: 20, has_caches: true },
        Case { timeout_secs: 30, locks: 20, has_caches: true },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { timeout_secs, locks, has_caches } = case;
        run_on(Version::V3_9, defaults().session_timeout(Duration::from_secs(timeout_secs)), async |scene| {
            let _caches = if has_caches { Some(watch_many(scene).await) } else { None };
            let _guards = hold_locks(scene, locks).await;
            let pings_before = scene.client.metrics().heartbeats.count();
            // Observe for 20 session timeouts. A client that holds locks also sends regular syncs.
            let timeouts = 20;
            let syncs_per_timeout = if locks > 0 { 8 } else { 0 };
            let idle_pings_per_timeout = 4;

            let checks = checks_in(timeouts * timeout_secs * 1_000, timeouts * syncs_per_timeout, scene).await;

            let pings = scene.client.metrics().heartbeats.count() - pings_before;
            let requests = checks + pings;
            // Checks replace pings, so the total is at most 1.5 times that of a client without
            // recipes.
            let heartbeats = timeouts * idle_pings_per_timeout;
            let max_requests = if has_caches { heartbeats * 3 / 2 } else { heartbeats * 5 / 4 };
            assert!(checks >= heartbeats && requests <= max_requests, "{checks} of {requests} with {locks} locks");
        });
    }
}

#[test]
fn detection_takes_one_more_interval_per_lock_and_one_for_all_caches() {
    for (locks, has_caches) in [(1, false), (1, true), (5, true)] {
        on_3_8_and_3_9(async |scene| {
            let _caches = if has_caches { Some(watch_many(scene).await) } else { None };
            for round in 0..10 {
                let guards = hold_locks(scene, locks).await;
                // Vary where in the cycle of checks the deletion falls.
                scene.sleep_ms(CHECK_INTERVAL_MS * round * 4 / 3).await;

                scene.delete_hidden(guards[0].path()).await;

                let intervals = 1 + locks + u64::from(has_caches);
                assert_eq!(scene.within(CHECK_INTERVAL_MS * intervals, guards[0].lost()).await, Some(Loss::Removed));
            }
        });
    }
}

#[test]
fn lock_checks_do_not_starve_cache_checks() {
    on_3_8_and_3_9(async |scene| {
        let _guards = hold_locks(scene, 5).await;
        let cache = NodeCache::new(&scene.client, "/node").unwrap();
        scene.sleep_ms(60_000).await;

        scene.other.create("/node", b"").acl(&Acl::creator_all()).await.unwrap();
        scene.show("/node").await;
        // One interval for each of the five locks, one for the cache, and one more.
        scene.sleep_ms(CHECK_INTERVAL_MS * 7).await;

        assert!(cache.current().data().is_some());
    });
}

#[test]
fn the_recheck_interval_is_configurable_with_a_lower_bound() {
    // The expected checks in 10 s. A client checks up to 32 nodes in each configured interval, and
    // raises the interval to at least 100 ms.
    for (interval, expected) in [
        (None, 0..=0),
        (Some(Duration::MAX), 0..=0),
        (Some(Duration::from_secs(8)), 38..=40),
        (Some(Duration::ZERO), 2_500..=3_200),
    ] {
        run_on(Version::V3_9, defaults().recheck_interval(interval), async |scene| {
            let _caches = watch_many(scene).await;
            scene.sleep_ms(8_000).await;

            let syncs = 0;
            let checks = checks_in(10_000, syncs, scene).await;

            assert!(expected.contains(&checks), "{checks} with {interval:?}");
        });
    }
}

#[test]
fn recipes_that_are_dropped_or_not_polled_delay_no_other_check() {
    on_3_8_and_3_9(async |scene| {
        let caches = watch_many(scene).await;
        let mut forgotten = wait_at_barrier(scene).await;
        scene.within(DETECTION_MS, &mut forgotten).await;
        drop(caches);
        let wait = wait_at_barrier(scene).await;

        scene.delete_hidden("/a").await;

        assert_eq!(scene.within(DETECTION_MS, wait).await, Some(Ok(())));
    });
}
