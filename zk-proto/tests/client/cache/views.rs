//! What caches show, and how many reads they need: after reconnects, in bursts of changes, and
//! without read permission.
//!
//! For example, one of 200 large nodes changes during an outage. The cache's view is stale from the
//! disconnect on. After the reconnect, the cache compares all 200 `Stat`s, and reads only the
//! changed node. After this *resync*, the view is no longer stale, which `cache.synced()` awaits.
//!
//! Tests of permissions run on two versions, because the in-memory 3.9 checks the ACL for `exists`
//! and the in-memory 3.8 does not. Real servers check it since 3.8.4 and 3.9.2.
//!
//! An ACL change causes no event, so caches check their nodes periodically. These checks are on
//! under `run_on_3_8_and_3_9`, and off under `run`.

use crate::{
    prelude::*,
    support::{
        hidden_nodes::run_on_3_8_and_3_9,
        views::{child_paths, create_children},
    },
};

const NO_AUTH: ErrorKind = ErrorKind::Server(ErrorCode::NoAuth);

/// Gives the caches ample time to receive events and read the changed nodes.
async fn let_caches_catch_up(env: &TestEnv) {
    env.wait_for_retries().await;
}

#[derive(Debug, PartialEq)]
struct Reads {
    get_data: usize,
    exists: usize,
}

/// Returns how many `getData` and `exists` requests `env.client` sends during `change` and the
/// following second. That second lets the client reconnect, and its caches catch up.
async fn count_reads(env: &TestEnv, change: impl IntoFuture) -> Reads {
    let get_data_before = env.sent_count(OpCode::GetData);
    let exists_before = env.sent_count(OpCode::Exists);
    change.await;
    env.sleep_ms(1_000).await;
    Reads {
        get_data: env.sent_count(OpCode::GetData) - get_data_before,
        exists: env.sent_count(OpCode::Exists) - exists_before,
    }
}

#[test]
fn a_resync_rereads_only_changed_or_small_nodes() {
    #[derive(Debug)]
    struct Case {
        nodes: usize,
        bytes: usize,
        expected: Reads,
    }
    // One node changes during the outage. The cache checks a large node with `exists`, and reads
    // its data only if the `Stat` differs. Up to 128 bytes, that would save little traffic, so it
    // simply rereads the data.
    let cases = [
        Case { nodes: 20, bytes: 1_000, expected: Reads { get_data: 1, exists: 20 } },
        Case { nodes: 200, bytes: 1_000, expected: Reads { get_data: 1, exists: 200 } },
        Case { nodes: 200, bytes: 128, expected: Reads { get_data: 200, exists: 0 } },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { nodes, bytes, expected } = case;
        run(async |env| {
            create_children(&env, nodes, bytes).await;
            let cache = ChildrenCache::new(&env.client, "/t").unwrap();
            cache.synced().await.unwrap();

            let counted =
                count_reads(&env, env.while_disconnected(env.other_client.set_data("/t/1", vec![b'y'; bytes]))).await;
            // This later change shows that the watches still work after the resync.
            env.other_client.set_data("/t/2", b"watched").await.unwrap();
            let_caches_catch_up(&env).await;

            assert_eq!(counted, expected);
            let data = ["0", "1", "2"].map(|name| cache.get(name).unwrap().unwrap().data.clone());
            assert_eq!(data, [vec![b'x'; bytes], vec![b'y'; bytes], b"watched".to_vec()]);
        });
    }
}

#[test]
fn reads_of_small_nodes_are_batched_after_a_reconnect() {
    run(async |env| {
        create_children(&env, 200, 1_000).await;
        // The program declares that no node exceeds 1,000 bytes, which enables batched reads.
        let cache = TreeCache::new(&env.client.with_small_nodes(1_000), "/t").unwrap();
        cache.synced().await.unwrap();
        let before = env.requests().len();

        env.drop_connection().await;
        cache.synced().await.unwrap();

        // A loose bound: without batching, there would be over 200 requests.
        assert!(env.requests().len() - before < 20, "{:?}", env.requests());
    });
}

#[test]
fn a_node_cache_reads_large_data_again_only_if_it_differs() {
    run(async |env| {
        create_children(&env, 1, 1_000).await;
        let cache = NodeCache::new(&env.client, "/t/0").unwrap();
        let first = cache.synced().await.unwrap();

        assert_eq!(count_reads(&env, env.drop_connection()).await, Reads { get_data: 0, exists: 1 });
        assert_eq!(cache.snapshot().unwrap(), first);
        // Here, `count_reads` only serves to wait until the cache has caught up.
        count_reads(&env, env.while_disconnected(env.other_client.set_data("/t/0", b"new"))).await;
        assert_eq!(cache.snapshot().unwrap().data().unwrap(), "new");
    });
}

/// A restored server reuses zxids, so the two writes below differ only in their data and `mtime`.
/// The caches notice because they compare the timestamps too.
#[test]
fn a_resync_notices_a_restore_that_uses_the_same_zxids_and_versions() {
    run(async |env| {
        create_children(&env, 1, 1_000).await;
        let tree = TreeCache::new(&env.client, "/t").unwrap();
        let node = NodeCache::new(&env.client, "/t/0").unwrap();
        let backup = env.backup();
        let first = vec![b'1'; 1_000];
        let second = vec![b'2'; 1_000];
        // Opening a session uses a zxid too. Both writes come from a new client, so that they get
        // the same zxid.
        let writer = env.new_client();
        let lost = writer.set_data("/t/0", first).await.unwrap();
        let_caches_catch_up(&env).await;

        env.restore(backup);
        let kept = env.new_client().set_data("/t/0", second.clone()).await.unwrap();
        env.let_old_clients_reconnect();
        env.sleep_ms(10_000).await;

        assert_eq!((lost.mzxid, lost.version), (kept.mzxid, kept.version));
        assert_eq!([&tree.get("/t/0").unwrap().unwrap().data, node.snapshot().unwrap().data().unwrap()], [&second; 2]);
    });
}

#[test]
fn a_resync_notices_that_a_node_has_become_unreadable() {
    run_on_3_8_and_3_9(async |env| {
        create_children(env, 1, 1_000).await;
        let cache = TreeCache::new(&env.client, "/t").unwrap();
        cache.synced().await.unwrap();

        env.while_disconnected(env.hide_by_acl("/t/0")).await;

        assert_eq!(cache.synced().await.unwrap().get("/t/0"), Err(NO_AUTH.into()));
    });
}

#[test]
fn in_a_burst_a_change_costs_one_read_and_deletions_cost_at_most_one() {
    run(async |env| {
        create_children(&env, 3_000, 1).await;
        let tree = TreeCache::new(&env.client, "/t").unwrap();
        let children_cache = ChildrenCache::new(&env.client, "/t").unwrap();
        let tree_view = tree.synced().await.unwrap();
        let children_view = children_cache.synced().await.unwrap();
        // On a view, `synced()` returns the zxid of the last resync.
        let last_resync_zxids = (tree_view.synced(), children_view.synced());

        let sets = env.other_client.multi().ops(child_paths(2_000).map(|path| Op::set_data(path, b"y", None)));
        // Each of the two caches reads each changed node.
        assert_eq!(count_reads(&env, sets).await, Reads { get_data: 2 * 2_000, exists: 0 });
        assert_eq!(
            tree.snapshot().unwrap().iter().filter(|(_, node)| node.as_ref().unwrap().data == "y").count(),
            2_000
        );
        let deletes = env.other_client.multi().ops(child_paths(2_000).map(|path| Op::delete(path, None)));
        // The tree cache needs no read for a deletion. The children cache must keep a child that
        // the same transaction has recreated, so it waits for all events of the transaction. They
        // arrive before the reply to any later read, so one read is enough for all 2,000 deletions.
        assert_eq!(count_reads(&env, deletes).await, Reads { get_data: 1, exists: 0 });

        // The remaining 1,000 children, and the root.
        assert_eq!(tree.snapshot().unwrap().len(), 1_001);
        assert_eq!(children_cache.snapshot().unwrap().len(), 1_000);
        assert_eq!(
            (tree.snapshot().unwrap().synced(), children_cache.snapshot().unwrap().synced()),
            last_resync_zxids,
            "a burst caused a resync"
        );
    });
}

/// An empty view would hide that the permission is missing.
#[test]
fn views_fail_until_they_may_read_their_root() {
    run_on_3_8_and_3_9(async |env| {
        create_children(env, 3, 1).await;
        env.hide_by_acl("/t").await;
        let tree = TreeCache::new(&env.client, "/t").unwrap();
        let children_cache = ChildrenCache::new(&env.client, "/t").unwrap();
        let map = SharedMap::new(&env.client, "/t", Utf8).unwrap();
        let members = Group::new(&env.client, "/t").unwrap().members().unwrap();
        let sizes = async || {
            [
                // A tree view includes its root.
                tree.synced().await.map(|view| view.len() - 1),
                children_cache.settled(SECOND).await.map(|view| view.len()),
                map.synced().await.map(|view| view.iter().count()),
                members.synced().await.map(|view| view.len()),
            ]
            .map(|size| size.map_err(|error| error.kind().clone()))
        };

        assert_eq!(sizes().await, [const { Err(NO_AUTH) }; 4]);
        assert_eq!([map.current().err(), tree.snapshot().err()], [Some(NO_AUTH.into()), Some(NO_AUTH.into())]);
        env.unhide("/t").await;
        // An ACL change causes no event. A cache retries a denied read, at first within 1 s.
        env.sleep_ms(3_000).await;
        assert_eq!(sizes().await, [const { Ok(3) }; 4]);

        env.hide_by_acl("/t").await;
        // Long enough for the periodic checks of all four caches to find the root unreadable.
        env.sleep_ms(60_000).await;
        assert_eq!(sizes().await, [const { Err(NO_AUTH) }; 4]);
        assert!(map.current().unwrap().is_stale() && children_cache.snapshot().unwrap().len() == 3);
        env.other_client.create("/t/new", b"x").await.unwrap();
        env.unhide("/t").await;
        // The back-off has grown by now, but never exceeds 64 s.
        env.sleep_ms(70_000).await;
        assert_eq!(sizes().await, [const { Ok(4) }; 4]);
    });
}

/// Each of the apps `/t/a`, `/t/b` and `/t/c` has a *pointer*: the node `current`, whose data names
/// one of its siblings. App by app, the writer creates `v2`, points to it, and deletes `v1`. So on
/// the server, no pointer ever dangles.
///
/// The cache must preserve that, although it delays some changes:
///
/// 1. `/t/a/v1` is deleted. Any new node may be its replacement, so the cache delays the removal
///    until it has read the new nodes.
/// 2. The cache reads the new `/t/b/v2`, and hides it, to show it together with the removal.
/// 3. `/t/b/current` becomes "v2". The cache shows data updates at once, so it must now show
///    `/t/b/v2` too.
#[test]
fn a_fresh_view_never_shows_a_dangling_pointer() {
    run(async |env| {
        let apps = ["/t/a", "/t/b", "/t/c"];
        for app in apps {
            env.other_client.create(&format!("{app}/v1"), b"").parents().await.unwrap();
            env.other_client.create(&format!("{app}/current"), b"v1").await.unwrap();
        }
        let cache = TreeCache::new(&env.client, "/t").unwrap();
        let mut view = cache.synced().await.unwrap();
        // Replies arrive one at a time, so that the loop below sees the intermediate views.
        env.limit_replies_per_second(100);

        for app in apps {
            env.other_client.create(&format!("{app}/v2"), b"").await.unwrap();
            env.other_client.set_data(&format!("{app}/current"), b"v2").await.unwrap();
            env.other_client.delete(&format!("{app}/v1")).await.unwrap();
        }

        while apps.iter().any(|app| view.get(&format!("{app}/v1")).unwrap().is_some()) {
            view = cache.changed(&view).await.unwrap();
            for app in apps {
                let version = String::from_utf8_lossy(&view.get(&format!("{app}/current")).unwrap().unwrap().data);
                assert!(
                    !view.is_stale() && view.get(&format!("{app}/{version}")).unwrap().is_some(),
                    "{app} lacks {version}"
                );
            }
        }
    });
}

/// A cache keeps showing a deleted node until it has read the new nodes, which may replace it. It
/// normally waits at most 1 s. Giving up during an outage would leave the view with neither node.
#[test]
fn a_removal_that_waits_for_an_addition_is_not_applied_during_an_outage() {
    #[derive(Debug, PartialEq)]
    struct Shown {
        old: bool,
        new: bool,
    }
    run(async |env| {
        env.other_client.create("/t/old", b"").parents().await.unwrap();
        let cache = TreeCache::new(&env.client, "/t").unwrap();
        cache.synced().await.unwrap();
        let shown =
            || Shown { old: cache.get("/t/old").unwrap().is_some(), new: cache.get("/t/new").unwrap().is_some() };
        // The removal of `/t/old` waits only if the cache already knows of `/t/new`, whose event
        // comes later. So the transaction begins by creating `/t/first`: the cache handles changes
        // in order, and all three events arrive while it reads that node. The removal then waits
        // for the read of `/t/new`, which the server never answers.
        env.set_fault_filter(|_, request| (request.path.as_deref() == Some("/t/new")).then_some(Fault::StopAnswering));
        env.other_client.multi().create("/t/first", b"").delete("/t/old", None).create("/t/new", b"").await.unwrap();
        env.sleep_ms(100).await;

        let in_outage = env.while_disconnected(async {
            env.sleep_ms(5_000).await;
            env.clear_fault_filter();
            shown()
        });

        assert_eq!(in_outage.await, Shown { old: true, new: false });
        cache.synced().await.unwrap();
        assert_eq!(shown(), Shown { old: false, new: true });
    });
}

/// Each node causes two events. The children cache uses `other_client`, so that `count_reads` does
/// not count its reads.
#[test]
fn replacing_a_tree_in_one_transaction_costs_one_read_per_node_and_hides_no_child() {
    run(async |env| {
        create_children(&env, 300, 1).await;
        let tree = TreeCache::new(&env.client, "/t").unwrap();
        let children_cache = ChildrenCache::new(&env.other_client, "/t").unwrap();
        tree.synced().await.unwrap();
        let mut view = children_cache.synced().await.unwrap();
        let deletes = child_paths(300).chain(["/t".into()]).map(|path| Op::delete(path, None));
        let swap = env
            .other_client
            .multi()
            .ops(deletes)
            .create("/t", b"")
            .ops(child_paths(300).map(|path| Op::create(path, b"y")));

        let reads = count_reads(&env, async {
            swap.await.unwrap();
            while view.iter().any(|(_, node)| node.as_ref().unwrap().data != "y") {
                view = children_cache.changed(&view).await.unwrap();
                assert_eq!(view.len(), 300);
            }
        })
        .await;

        // The root and its children.
        assert_eq!(reads.get_data, 301);
        assert_eq!(tree.snapshot().unwrap().iter().filter(|(_, node)| node.as_ref().unwrap().data == "y").count(), 300);
    });
}

#[test]
fn a_children_cache_stays_fresh_when_it_switches_to_one_watch() {
    run(async |env| {
        create_children(&env, 100, 1).await;
        let cache = ChildrenCache::new(&env.client, "/t").unwrap();
        let before = cache.synced().await.unwrap();

        env.other_client.create("/t/new", b"").await.unwrap();
        let_caches_catch_up(&env).await;

        // An unchanged zxid shows that there was no resync, so the view was never stale.
        assert_eq!((cache.snapshot().unwrap().len(), cache.snapshot().unwrap().synced()), (101, before.synced()));
        assert_eq!(env.server().watches().len(), 1);
    });
}

/// A recursive watch also reports grandchildren, which this cache does not need. It tolerates 1,000
/// such events a minute, plus one for each child: 1,150 here.
#[test]
fn a_large_children_cache_watches_each_child_only_while_grandchildren_are_busy() {
    run(async |env| {
        create_children(&env, 150, 1).await;
        env.other_client.create("/t/0/below", b"").await.unwrap();
        let cache = ChildrenCache::new(&env.client, "/t").unwrap();
        cache.synced().await.unwrap();
        // The server has 1 watch if it is recursive, or 151 for the parent and each child.
        let watches_after = async |changes, millis| {
            env.other_client.multi().ops((0..changes).map(|_| Op::set_data("/t/0/below", b"", None))).await.unwrap();
            env.sleep_ms(millis).await;
            env.server().watches().len()
        };

        // 1,000 events a minute stay below the limit.
        for _ in 0..5 {
            assert_eq!(watches_after(500, 30_000).await, 1);
        }
        // 1,200 exceed it, so the cache gives up the recursive watch for 60 s.
        assert_eq!(watches_after(1_200, 1_000).await, 151);
        assert_eq!(watches_after(1, 60_000).await, 1);
        // The second time, it does so for 120 s.
        assert_eq!(watches_after(1_200, 100_000).await, 151, "the second fallback should last 120 s");
        assert_eq!(watches_after(1, 30_000).await, 1);
    });
}

/// The periodic checks visit one node every few seconds, beginning with the root, so a round over
/// 200 children takes many minutes. A view becomes stale if its root is unreadable, but not if only
/// a child is. To notice that in time, a cache checks the root early when it is denied a child.
#[test]
fn an_unreadable_child_makes_a_cache_check_its_root_early() {
    run_on_3_8_and_3_9(async |env| {
        create_children(env, 200, 1).await;
        let map = SharedMap::new(&env.client, "/t", Utf8).unwrap();
        let children_cache = ChildrenCache::new(&env.client, "/t").unwrap();
        // Let the periodic checks of both caches get past the root, and start on the children.
        env.sleep_ms(30_000).await;
        assert!(!map.current().unwrap().is_stale() && !children_cache.snapshot().unwrap().is_stale());

        for path in child_paths(200).chain(["/t".to_owned()]) {
            env.hide_by_acl(&path).await;
        }
        // Long enough for each cache to check a child, but far too short to finish the round.
        env.sleep_ms(15_000).await;

        assert!(map.current().unwrap().is_stale() && children_cache.snapshot().unwrap().is_stale());
    });
}

#[test]
fn holders_that_take_turns_lose_no_addition_to_cached_values() {
    const NODES: usize = 300;
    const TURNS: u8 = 3;
    run(async |env| {
        create_children(&env, NODES, 0).await;
        env.limit_replies_per_second(1_000);
        let take_turns = async |client: &Client| {
            let cache = TreeCache::new(client, "/t").unwrap();
            let lock = Lock::new(client, "/lock").unwrap();
            for _ in 0..TURNS {
                let guard = lock.acquire().await.unwrap();
                let view = cache.caught_up().await.unwrap();
                let append = |path: String| {
                    let longer = [&view.get(&path).unwrap().unwrap().data[..], b"x"].concat();
                    Op::set_data(path, longer, None)
                };
                guard.transaction().ops(child_paths(NODES).map(append)).await.unwrap();
                guard.release().await.unwrap();
            }
        };

        zip(take_turns(&env.client), take_turns(&env.other_client)).await;

        for path in child_paths(NODES) {
            assert_eq!(env.data(&path).unwrap().len(), 2 * usize::from(TURNS), "{path}");
        }
    });
}

#[test]
fn synced_waits_while_a_loaded_cache_reads_a_change_and_a_local_read_does_not() {
    run(async |env| {
        create_children(&env, 1, 1).await;
        let tree = TreeCache::new(&env.client, "/t").unwrap();
        let node = NodeCache::new(&env.client, "/t/0").unwrap();
        let_caches_catch_up(&env).await;
        env.limit_replies_per_second(100);

        env.client.set_data("/t/0", b"new").await.unwrap();

        assert_eq!(tree.get("/t/0").unwrap().unwrap().data, "x");
        assert_eq!(node.snapshot().unwrap().data().unwrap(), "x");
        let (tree_view, node_view) = zip(tree.synced(), node.synced()).await;
        assert_eq!(tree_view.unwrap().get("/t/0").unwrap().unwrap().data, "new");
        assert_eq!(node_view.unwrap().data().unwrap(), "new");
    });
}

#[test]
fn a_node_cache_is_synced_once_it_has_read_the_node_even_a_missing_one() {
    run(async |env| {
        let cache = NodeCache::new(&env.client, "/t").unwrap();
        assert_eq!(cache.snapshot(), Err(ErrorKind::NotLoaded.into()));
        assert_eq!(cache.synced().await.unwrap().node, NodeState::Absent);

        env.while_disconnected(env.other_client.create("/t", b"new")).await.unwrap();

        let view = cache.synced().await.unwrap();
        assert_eq!(view.data().unwrap(), "new");
        assert!(!view.is_stale());
    });
}

#[test]
fn new_credentials_make_a_cache_read_a_denied_child() {
    run_on_3_8_and_3_9(async |env| {
        env.other_client.create("/t/a", b"").parents().await.unwrap();
        env.hide_by_acl("/t/a").await;
        let cache = TreeCache::new(&env.client, "/t").unwrap();
        // Lets the back-off grow, so that only `add_auth` can explain a read within 100 ms.
        env.sleep_ms(120_000).await;
        env.unhide("/t/a").await;

        env.client.add_auth(AuthInfo::digest("new", "secret")).await.unwrap();
        env.sleep_ms(100).await;

        assert!(cache.get("/t/a").unwrap().is_some());
    });
}
