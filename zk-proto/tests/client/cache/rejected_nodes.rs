//! A tree cache does not download the nodes that its `accept` filter rejects.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::prelude::*;

const BLOB_BYTES: usize = 50_000;

async fn create_tree(env: &TestEnv) {
    let blob = vec![1; BLOB_BYTES];
    let multi = env.other_client.multi().create("/t", b"").create("/t/blob", &blob);
    multi.create("/t/blob/setting", b"small").await.unwrap();
}

#[test]
fn a_rejected_node_is_not_downloaded_at_first_after_a_change_or_after_an_expiry() {
    for version in [Version::V3_4, Version::V3_9] {
        for configure in [|builder| builder, TreeCacheBuilder::watch_each_node] {
            let script = async |env: TestEnv| {
                env.connect().await;
                create_tree(&env).await;
                let builder = TreeCache::builder(&env.client, "/t").unwrap().accept(|path| path != "/t/blob");
                let cache = configure(builder).start();
                cache.synced().await.unwrap();

                env.other_client.set_data("/t/blob", vec![2; BLOB_BYTES]).await.unwrap();
                env.wait_for_retries().await;
                env.expire(&env.client);
                env.other_client.set_data("/t/blob", vec![3; BLOB_BYTES]).await.unwrap();
                env.wait_for_retries().await;

                let view = cache.synced().await.unwrap();
                assert_eq!(view.iter().map(|(path, _)| path).collect::<Vec<_>>(), ["/t", "/t/blob/setting"]);
                assert_eq!(view.get("/t/blob/setting").unwrap().unwrap().data, "small");
                let received = env.client.metrics().bytes_received;
                assert!(received < BLOB_BYTES as u64, "{received} bytes");
            };
            run_unconnected(version, |builder| builder, script);
        }
    }
}

#[test]
fn a_node_that_the_filter_accepts_while_its_stat_is_read_appears_with_its_data() {
    run(async |env| {
        create_tree(&env).await;
        let accepts_all = Arc::new(AtomicBool::new(false));
        let switch = accepts_all.clone();
        // The root is read with `getData`, so the first `exists` is that of the rejected node.
        env.set_fault_filter(move |_, request| {
            switch.fetch_or(request.op == OpCode::Exists, Ordering::Relaxed);
            None
        });
        let accept = move |path: &str| path != "/t/blob" || accepts_all.load(Ordering::Relaxed);

        let cache = TreeCache::builder(&env.client, "/t").unwrap().accept(accept).start();

        assert_eq!(cache.synced().await.unwrap().get("/t/blob").unwrap().unwrap().data.len(), BLOB_BYTES);
    });
}

#[test]
fn deleted_rejected_nodes_leave_no_watches_on_servers_that_cannot_remove_them() {
    for version in [Version::V3_4, Version::Keeper] {
        let script = async |env: TestEnv| {
            env.connect().await;
            env.other_client.create("/t", b"").await.unwrap();
            let cache = TreeCache::builder(&env.client, "/t").unwrap().accept(|path| path == "/t").start();
            cache.synced().await.unwrap();
            let watches = env.server().watches().len();

            for _ in 0..20 {
                let (path, _) = env.other_client.create("/t/lock-", b"").sequential().await.unwrap();
                env.sleep_ms(200).await;
                env.other_client.delete(&path).await.unwrap();
            }
            env.wait_for_retries().await;

            assert_eq!(env.server().watches().len(), watches, "{version:?}");
        };
        run_unconnected(version, |builder| builder, script);
    }
}

#[test]
fn the_filters_of_a_walk_and_of_a_tree_cache_add_up() {
    run(async |env| {
        for path in ["/t/a/x", "/t/b/x", "/t/c/x"] {
            ensure_path(&env.client, path, None).await.unwrap();
        }
        let except = |excluded: &'static str| move |path: &str| path != excluded;

        let mut walk = TreeWalk::new(&env.client, "/t").unwrap().filter(except("/t/a")).filter(except("/t/b"));
        let builder = TreeCache::builder(&env.client, "/t").unwrap();
        let builder = builder.accept(except("/t/a")).accept(except("/t/b"));
        let cache = builder.descend(except("/t/a")).descend(except("/t/b")).start();

        let mut walked = Vec::new();
        while let Some(node) = walk.next().await {
            walked.push(node.unwrap().path);
        }
        assert_eq!(walked, ["/t", "/t/c", "/t/c/x"]);
        let view = cache.synced().await.unwrap();
        let is_cached = |path: &&str| view.get(path).unwrap().is_some();
        assert_eq!(
            Vec::from_iter(["/t/a", "/t/a/x", "/t/b", "/t/b/x", "/t/c/x"].into_iter().filter(is_cached)),
            ["/t/c/x"]
        );
    });
}
