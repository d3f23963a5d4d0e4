//! Caches keep working when every read of one node causes a disconnect, as an oversized node may.
//!
//! `env.faults()` has one entry for each disconnect, so a bound on its length shows that the cache
//! backs off.
//!
//! The client resends a lost read, because the cause may be a rolling restart. Only after at least
//! six disconnects does the read fail, with `LostRepeatedly`.
//!
//! A tree cache then reads only the node's `Stat`. It retries the full read when the node has
//! shrunk, or after a back-off. Each back-off doubles the one before, and jitter shortens it by up
//! to half.

use super::unreadable_nodes::unreadable_paths;
use crate::prelude::*;

const BAD_NODE: &str = "/t/50";
const DATA_READS: &[OpCode] = &[OpCode::GetData];
const CHILD_READS: &[OpCode] = &[OpCode::GetChildren, OpCode::GetChildren2];

/// Creates 102 nodes: `/t`, its 100 children, and a child of [`BAD_NODE`]. Any of `ops` on
/// `BAD_NODE` then causes a disconnect.
async fn prepare(env: &TestEnv, ops: &'static [OpCode]) {
    let children = (0..100).map(|number| Op::create(format!("/t/{number}"), b"large"));
    env.other_client.multi().create("/t", b"").ops(children).create("/t/50/below", b"").await.unwrap();
    env.set_fault_filter(|_, request| {
        (ops.contains(&request.op) && request.path.as_deref() == Some(BAD_NODE))
            .then_some(Fault::Disconnect(Lost::Reply))
    });
}

#[test]
fn a_tree_cache_reports_the_node_serves_the_others_and_backs_off() {
    for ops in [DATA_READS, CHILD_READS] {
        // Tests the default, one recursive watch, and then separate watches on each node.
        for configure in [|builder| builder, TreeCacheBuilder::watch_each_node] {
            run(async |env| {
                prepare(&env, ops).await;
                let cache = configure(TreeCache::builder(&env.client, "/t").unwrap()).start();

                let view = cache.synced().await.unwrap();
                // Of the 102 nodes, the cache misses the child of `BAD_NODE`.
                assert_eq!((view.len(), unreadable_paths(&view)), (101, vec![BAD_NODE]));
                assert_matches!(view.get(BAD_NODE).unwrap_err().kind(), ErrorKind::LostRepeatedly { .. });

                // These writes must not trigger retries, because the size stays at five bytes.
                for _ in 0..30 {
                    env.other_client.set_data(BAD_NODE, b"other").await.unwrap();
                    env.sleep_ms(10_000).await;
                }
                // The back-offs last at least 15, 30, 60, 120 and 240 s, so at most five attempts
                // fit into 300 s. Each causes six or seven disconnects: 5 × 7 = 35, and the rest is
                // slack.
                assert!(env.faults().len() <= 40, "{} disconnects in 300 s", env.faults().len());

                env.clear_fault_filter();
                // Longer than the fifth back-off, which is at most 480 s.
                env.sleep_ms(600_000).await;
                let view = cache.snapshot().unwrap();
                assert_eq!((view.len(), unreadable_paths(&view)), (102, vec![]));
            });
        }
    }
}

#[test]
fn a_tree_cache_notices_at_once_that_the_node_has_shrunk_or_is_gone() {
    let shrink = vec![Op::set_data(BAD_NODE, b"", None)];
    let delete = vec![Op::delete("/t/50/below", None), Op::delete(BAD_NODE, None)];
    for (repair, nodes) in [(shrink, 102), (delete, 100)] {
        run(async |env| {
            prepare(&env, DATA_READS).await;
            let cache = TreeCache::new(&env.client, "/t").unwrap();
            cache.synced().await.unwrap();

            env.clear_fault_filter();
            env.other_client.multi().ops(repair).await.unwrap();
            // Far shorter than the back-off, so only the watch event can trigger the recovery.
            env.sleep_ms(1).await;

            let view = cache.snapshot().unwrap();
            assert_eq!((view.len(), unreadable_paths(&view)), (nodes, vec![]));
        });
    }
}

#[test]
fn a_node_cache_reports_the_error_and_backs_off() {
    run(async |env| {
        prepare(&env, DATA_READS).await;
        let [bad, harmless] = [BAD_NODE, "/t/1"].map(|path| NodeCache::new(&env.client, path).unwrap());

        env.sleep_ms(300_000).await;
        assert_matches!(bad.snapshot().unwrap_err().kind(), ErrorKind::LostRepeatedly { .. });
        assert_eq!(harmless.snapshot().unwrap().data().unwrap(), "large");
        // The first error takes six disconnects. A node cache keeps its count of lost reads between
        // retries, so each retry causes only one more. The back-off grows from 1 s to 64 s, so at
        // most 14 retries fit into 300 s.
        assert!(env.faults().len() <= 6 + 14, "{} disconnects in 300 s", env.faults().len());

        env.clear_fault_filter();
        // Just over the longest back-off.
        env.sleep_ms(65_000).await;
        assert!(!bad.snapshot().unwrap().is_stale);
        assert_eq!(bad.snapshot().unwrap().trouble, None);
    });
}
