//! Caches keep working when every read of one node causes a disconnect.
//!
//! Each test runs in a [`Scene`]: clients and an in-memory server, in virtual time.
//!
//! `scene.client` is under test, and `scene.other` is free of faults. `scene.faults()` has one
//! entry for each disconnect, so a bound on its length shows that the cache backs off.

use crate::prelude::*;

const BAD_NODE: &str = "/t/50";
const DATA_READS: &[OpCode] = &[OpCode::GetData];
const CHILD_READS: &[OpCode] = &[OpCode::GetChildren, OpCode::GetChildren2];

/// Creates 102 nodes. Any of `ops` on [`BAD_NODE`] then causes a disconnect.
async fn prepare(scene: &Scene, ops: &'static [OpCode]) {
    let children = (0..100).map(|number| Op::create(format!("/t/{number}"), b"large"));
    scene.other.multi().create("/t", b"").ops(children).create("/t/50/below", b"").await.unwrap();
    scene.set_fault_filter(|_, request| {
        (ops.contains(&request.op) && request.path.as_deref() == Some(BAD_NODE)).then_some(Fault::Lose(Lost::Reply))
    });
}

#[test]
fn a_tree_cache_reports_the_node_serves_the_others_and_backs_off() {
    // Of the 102 nodes, the cache misses the child of `BAD_NODE`. If data reads fail, it misses
    // `BAD_NODE` too.
    for (ops, readable) in [(DATA_READS, 100), (CHILD_READS, 101)] {
        for configure in [|builder| builder, TreeCacheBuilder::watch_each_node] {
            run(async |scene| {
                prepare(&scene, ops).await;
                let cache = configure(TreeCache::builder(&scene.client, "/t").unwrap()).start();

                let view = cache.synced().await.unwrap();
                assert_eq!((view.len(), view.errors().len()), (readable, 1));
                assert!(matches!(view.errors()[BAD_NODE], Error::LostRepeatedly { .. }));

                for _ in 0..30 {
                    scene.other.set_data(BAD_NODE, b"other").await.unwrap();
                    scene.sleep_ms(10_000).await;
                }
                assert!(scene.faults().len() <= 40, "{} connections in 300 s", scene.faults().len());

                scene.clear_fault_filter();
                scene.sleep_ms(600_000).await;
                assert_eq!((cache.snapshot().len(), cache.snapshot().errors().len()), (102, 0));
            });
        }
    }
}

#[test]
fn a_tree_cache_notices_at_once_that_the_node_has_shrunk_or_is_gone() {
    let shrink = vec![Op::set_data(BAD_NODE, b"", None)];
    let delete = vec![Op::delete("/t/50/below", None), Op::delete(BAD_NODE, None)];
    for (repair, nodes) in [(shrink, 102), (delete, 100)] {
        run(async |scene| {
            prepare(&scene, DATA_READS).await;
            let cache = TreeCache::new(&scene.client, "/t").unwrap();
            cache.synced().await.unwrap();

            scene.clear_fault_filter();
            scene.other.multi().ops(repair).await.unwrap();
            scene.sleep_ms(1).await;

            assert_eq!((cache.snapshot().len(), cache.snapshot().errors().len()), (nodes, 0));
        });
    }
}

#[test]
fn a_node_cache_reports_the_error_and_backs_off() {
    run(async |scene| {
        prepare(&scene, DATA_READS).await;
        let [bad, harmless] = [BAD_NODE, "/t/1"].map(|path| NodeCache::new(&scene.client, path).unwrap());

        scene.sleep_ms(300_000).await;
        assert!(matches!(bad.current().trouble, Some(Error::LostRepeatedly { .. })));
        assert_eq!(harmless.current().data().unwrap(), "large");
        assert!(scene.faults().len() <= 20, "{} connections in 300 s", scene.faults().len());

        scene.clear_fault_filter();
        scene.sleep_ms(65_000).await;
        assert!(!bad.current().is_stale);
        assert_eq!(bad.current().trouble, None);
    });
}
