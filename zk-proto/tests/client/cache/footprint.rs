//! The memory that caches keep alive, and the copies that they make.

use crate::{
    prelude::*,
    support::footprint::{count_copies, pinned_after_large_read, pinned_bytes},
};

#[test]
fn caches_keep_only_the_data_alive() {
    for data_bytes in [100, 600_000] {
        let of_node_cache = pinned_after_large_read(data_bytes, async |client| {
            NodeCache::new(client, "/a").unwrap().when(|view| view.data().cloned()).await.unwrap()
        });
        let of_tree_cache = pinned_after_large_read(data_bytes, async |client| {
            TreeCache::new(client, "/a").unwrap().synced().await.unwrap().get("/a").unwrap().unwrap().data.clone()
        });
        for pinned in [of_node_cache, of_tree_cache] {
            assert!((data_bytes..data_bytes + 100).contains(&pinned), "{pinned} bytes for {data_bytes}");
        }
    }
}

/// Unlike a plain read, a cache copies large data too. It keeps the data for long, and a slice
/// would keep the whole read buffer alive.
#[test]
fn a_cache_copies_data_once() {
    for data_bytes in [60_000, 70_000] {
        let (mut server, client) = ScriptedServer::connected();
        let cache = NodeCache::new(&client, "/a").unwrap();
        server.run_until_idle();

        let copies = count_copies(&mut server, data_bytes, || {
            assert_eq!(cache.snapshot().unwrap().data().unwrap().len(), data_bytes)
        });

        assert_eq!(copies, 1, "{data_bytes} bytes");
    }
}

#[test]
fn a_cache_of_one_node_does_not_grow_with_its_updates() {
    let pinned_after = |updates| {
        pinned_bytes(run(async |env| {
            env.other_client.create("/a", b"").await.unwrap();
            let cache = TreeCache::new(&env.client, "/a").unwrap();
            for _ in 0..updates {
                env.other_client.set_data("/a", b"new").await.unwrap();
                env.sleep_ms(1).await;
            }
            assert_eq!(cache.get("/a").unwrap().unwrap().stat.version, updates);
            cache
        }))
    };

    let growth = pinned_after(500).saturating_sub(pinned_after(50));

    assert!(growth < 4096, "{growth} bytes");
}
