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
