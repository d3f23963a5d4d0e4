//! How long caches take to load, and how long that delays other calls.

use crate::{prelude::*, support::load::create_tree};

#[test]
fn loading_caches_and_a_walk_delay_a_call_by_about_one_window() {
    run_with_short_session(async |env| {
        create_tree(&env, 500).await;
        env.limit_replies_per_second(100);
        let caches = [(); 5].map(|()| TreeCache::new(&env.client, "/t").unwrap());
        let mut walk = TreeWalk::new(&env.client, "/t").unwrap();
        let walk = env.spawn(async move { while walk.next().await.transpose().unwrap().is_some() {} });

        for _ in 0..10 {
            let took = timed(&env, env.client.exists("/")).await;
            // The caches and the walk have at least 30 s of reads to do, but the call should wait
            // only behind one window of them. That is 32 + 62 reads, which take about 1 s.
            assert!(took <= SECOND * 3 / 2, "{took:?}");
        }

        walk.await;
        for cache in caches {
            assert_eq!(cache.synced().await.unwrap().len(), 501);
        }
    });
}

#[cfg(feature = "test-hooks")]
#[tokio::test(start_paused = true)]
async fn a_cache_keeps_its_window_full() {
    let round_trip = Duration::from_millis(50);
    let cluster = zk_testing::tokio::Cluster::new();
    let client = cluster.connect().await.unwrap();
    let children = (0..10_000).map(|number| Op::create(format!("/t/{number}"), b""));
    client.multi().create("/t", b"").ops(children).await.unwrap();
    cluster.delay_replies(round_trip);
    let start = tokio::time::Instant::now();

    let view = TreeCache::new(&client, "/t").unwrap().synced().await.unwrap();

    assert_eq!(view.len(), 10_001);
    // The cache has at most 512 reads in flight, and takes seven round trips to get there.
    assert!(start.elapsed() < 29 * round_trip, "{:?}", start.elapsed());
}
