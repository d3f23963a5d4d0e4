//! A cache shows the removal of a node together with the new nodes that may replace it.
//!
//! For example, a writer creates `/t/new` and deletes `/t/old`. The cache needs a read before it
//! can show `/t/new`. If it dropped `/t/old` at once, a view could have neither node. So the
//! removal waits for that read. After a second, the cache shows the removal anyway, in a view
//! marked stale.
//!
//! `limit_replies_per_second` slows the cache's reads, so that it learns of a removal before it has
//! read the new nodes.

use crate::{prelude::*, support::hidden_nodes::run_on_3_8_and_3_9};

async fn create_old_node_with_siblings(env: &TestEnv, siblings: usize) {
    let siblings = (0..siblings).map(|number| Op::create(format!("/t/other-{number}"), b""));
    env.other_client.multi().create("/t", b"").create("/t/old", b"").ops(siblings).await.unwrap();
}

async fn synced_children_cache(env: &TestEnv, siblings: usize) -> (ChildrenCache, ChildrenView) {
    create_old_node_with_siblings(env, siblings).await;
    let cache = ChildrenCache::new(&env.client, "/t").unwrap();
    let view = cache.synced().await.unwrap();
    (cache, view)
}

#[test]
fn a_children_cache_publishes_a_removal_with_the_known_additions() {
    // With more than 100 children, the cache switches from one-shot watches to a recursive watch.
    for siblings in [0, 200] {
        run(async |env| {
            let (cache, before) = synced_children_cache(&env, siblings).await;
            env.limit_replies_per_second(50);

            env.other_client.multi().delete("/t/old", None).create("/t/a", b"").create("/t/b", b"").await.unwrap();
            let view = cache.changed(&before).await.unwrap();

            assert!(view.get("old").unwrap().is_none());
            assert!(view.get("a").unwrap().is_some());
            assert!(view.get("b").unwrap().is_some());
            assert!(!view.is_stale());
        });
    }
}

#[test]
fn no_view_of_a_tree_lacks_both_a_node_and_its_successor() {
    for configure in [|builder| builder, TreeCacheBuilder::watch_each_node] {
        run(async |env| {
            create_old_node_with_siblings(&env, 0).await;
            let cache = configure(TreeCache::builder(&env.client, "/t").unwrap()).start();
            let mut view = cache.synced().await.unwrap();
            env.limit_replies_per_second(50);

            // The successor is two levels down. The first view without `/t/old` must have it, so
            // waiting only for the read of `/t/zone` would not be enough.
            env.other_client.create("/t/zone/new", b"").parents().await.unwrap();
            env.other_client.delete("/t/old").await.unwrap();
            while view.get("/t/old").unwrap().is_some() {
                view = cache.changed(&view).await.unwrap();
            }

            assert!(view.get("/t/zone/new").unwrap().is_some() && !view.is_stale(), "{view:?}");
        });
    }
}

#[test]
fn a_root_that_one_transaction_replaces_is_absent_until_it_is_read_again() {
    run(async |env| {
        env.other_client.create("/t", b"old").await.unwrap();
        let cache = TreeCache::new(&env.client, "/t").unwrap();
        let before = cache.synced().await.unwrap();
        env.limit_replies_per_second(50);

        env.other_client.multi().delete("/t", None).create("/t", b"new").await.unwrap();

        assert!(cache.changed(&before).await.unwrap().get("/t").unwrap().is_none());
        assert_eq!(cache.caught_up().await.unwrap().get("/t").unwrap().unwrap().data, "new");
    });
}

#[test]
fn an_unreadable_new_node_holds_back_no_removal() {
    // A cache also checks nodes with `exists`. For an unreadable node, that succeeds on the
    // in-memory 3.8 and fails on 3.9. The view must be the same on both.
    run_on_3_8_and_3_9(async |env| {
        let (cache, _) = synced_children_cache(env, 0).await;

        // Only `other_client` passes this ACL. The two writes are pipelined, so that the cache
        // learns of the removal while it still has to read the new node.
        let new_node = env.other_client.create("/t/new", b"").acl(&Acl::creator_all()).send();
        env.other_client.delete("/t/old").await.unwrap();
        new_node.await.unwrap();
        // Far less than the 1 s after which the removal would be published anyway.
        env.sleep_ms(100).await;

        let view = cache.snapshot().unwrap();
        assert_eq!(Vec::from_iter(view.names()), ["new"]);
        assert_eq!(view.get("new").unwrap_err().code(), Some(ErrorCode::NoAuth));
        assert!(!view.is_stale());
    });
}

#[test]
fn a_removal_waits_a_second_for_slow_new_nodes_and_then_the_view_is_stale() {
    run(async |env| {
        let (cache, before) = synced_children_cache(&env, 0).await;
        env.limit_replies_per_second(20);
        let began = env.now();

        // Reading 60 nodes at this rate takes 3 s.
        let new_nodes = (0..60).map(|number| Op::create(format!("/t/{number}"), b""));
        env.other_client.multi().ops(new_nodes).delete("/t/old", None).await.unwrap();
        let view = cache.changed(&before).await.unwrap();

        assert_eq!(env.now().saturating_since(began).as_secs(), 1);
        assert!(view.get("old").unwrap().is_none() && view.is_stale());
        assert_eq!(cache.synced().await.unwrap().len(), 60);
    });
}

/// A removal waits only for the new nodes that are known when its wait begins. Later ones do not
/// prolong the wait, so it never reaches the 1 s limit that makes a view stale.
#[test]
fn steady_changes_neither_hold_back_a_removal_nor_make_the_view_stale() {
    // Any step in the middle of the run would do.
    const REMOVAL_STEP: usize = 100;
    // Each step creates a node, which is deleted `lifetime_steps` later. A node that lives for 5 ms
    // is gone before the cache can read it. One that lives for 20 × 25 ms is read.
    for (lifetime_steps, step_ms) in [(1, 5), (20, 25)] {
        run(async |env| {
            let (cache, _) = synced_children_cache(&env, 0).await;
            env.limit_replies_per_second(200);

            for number in 0..300 {
                env.other_client.create(&format!("/t/{number}"), b"").await.unwrap();
                if number >= lifetime_steps {
                    env.other_client.delete(&format!("/t/{}", number - lifetime_steps)).await.unwrap();
                }
                if number == REMOVAL_STEP {
                    env.other_client.delete("/t/old").await.unwrap();
                }
                env.sleep_ms(step_ms).await;

                assert!(!cache.snapshot().unwrap().is_stale());
                // 30 steps sleep for at most 750 ms, less than the 1 s that a removal may wait.
                if number >= REMOVAL_STEP + 30 {
                    assert!(cache.get("old").unwrap().is_none());
                }
            }
        });
    }
}
