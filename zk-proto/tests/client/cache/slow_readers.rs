//! Consumers that read cache events more slowly than they change.
//!
//! A cache's event stream works in *passes*. A pass reports each changed node before any node gets
//! another turn, so no node can starve another. A new stream's first pass reports every cached node
//! as `Added`, and ends with `Synced`.

use crate::prelude::*;

/// `/t/b` changes before every read, so it always has an event pending. The stream must still reach
/// `Synced`, and later report the single changes of `/t/a` and `/t/c`.
#[test]
fn a_busy_node_does_not_starve_the_events_of_others() {
    let set = vec![Op::set_data("/t/b", b"", None)];
    let replace = vec![Op::delete("/t/b", None), Op::create("/t/b", b"")];
    for change in [set, replace] {
        run(async |env| {
            let nodes = ["/t", "/t/a", "/t/b", "/t/c"].map(|path| Op::create(path, b""));
            env.other_client.multi().ops(nodes).await.unwrap();
            let cache = ChildrenCache::new(&env.client, "/t").unwrap();
            cache.synced().await.unwrap();
            let mut events = cache.events();
            // Reads four events, enough for one pass, and changes `/t/b` before each.
            let mut read_slowly = async || {
                let mut read = Vec::new();
                for _ in 0..4 {
                    env.other_client.multi().ops(change.clone()).await.unwrap();
                    env.sleep_ms(100).await;
                    read.extend(events.next().await);
                }
                read
            };

            let first = read_slowly().await;
            env.other_client.multi().delete("/t/a", None).set_data("/t/c", b"", None).await.unwrap();
            let second = read_slowly().await;

            assert_matches!(first[3], CacheEvent::Synced { .. }, "{first:?}");
            let names: Vec<_> = second.iter().filter_map(CacheEvent::name).collect();
            assert!(names.contains(&"a") && names.contains(&"c"), "{second:?}");
        });
    }
}

#[test]
fn an_event_has_the_latest_data_even_if_it_changed_during_the_pass() {
    run(async |env| {
        env.other_client.create("/t/a", b"old").parents().await.unwrap();
        let cache = TreeCache::new(&env.client, "/t").unwrap();
        cache.synced().await.unwrap();
        let mut events = cache.events();
        events.next().await; // begins the first pass, with `Added` for `/t`

        env.other_client.set_data("/t/a", b"new").await.unwrap();
        env.wait_for_retries().await; // long enough for the cache to read the new data

        // The stream has not reported `/t/a` yet. So its `Added` has the new data, and no `Updated`
        // needs to follow.
        assert_matches!(events.next().await, Some(CacheEvent::Added { node, .. }) if node.data == "new");
        assert_matches!(events.next().await, Some(CacheEvent::Synced { .. }));
        assert_eq!(poll_once(events.next()).await, None);
    });
}

/// A stream that is never read must not accumulate deleted nodes, or its memory would grow without
/// limit. All streams of a cache share the same `Arc`s, so the reference counts reveal a leak.
#[test]
fn a_stalled_reader_keeps_nothing_of_a_node_that_came_and_went() {
    run(async |env| {
        let cache = TreeCache::new(&env.client, "/t").unwrap();
        let _stalled = cache.events();
        let mut events = cache.events();
        assert_matches!(events.next().await, Some(CacheEvent::Synced { .. }));

        env.other_client.create("/t", b"").await.unwrap();
        let Some(CacheEvent::Added { path, node }) = events.next().await else { panic!("expected an `Added` event") };
        env.other_client.delete("/t").await.unwrap();
        assert_matches!(events.next().await, Some(CacheEvent::Removed { .. }));

        assert_eq!((Arc::strong_count(&path), Arc::strong_count(&node)), (1, 1));
    });
}

#[test]
fn a_pass_that_ends_without_a_connection_does_not_say_synced() {
    run(async |env| {
        env.other_client.create("/t", b"").await.unwrap();
        let cache = TreeCache::new(&env.client, "/t").unwrap();
        cache.synced().await.unwrap();
        let mut events = cache.events();
        events.next().await; // begins the first pass, with `Added` for `/t`

        // The next event would be `Synced`, but a disconnected cache must not report that. It does
        // not report `Stale` either, because a stream already counts as stale until its first
        // `Synced`. So the stream stays pending.
        assert_eq!(env.while_disconnected(poll_once(events.next())).await, None);

        assert_matches!(events.next().await, Some(CacheEvent::Synced { .. }));
    });
}

#[test]
fn an_event_stream_keeps_its_cache_running_until_it_is_dropped() {
    run(async |env| {
        env.other_client.create("/t", b"").await.unwrap();
        let mut events = ChildrenCache::new(&env.client, "/t").unwrap().events();
        assert_matches!(events.next().await, Some(CacheEvent::Synced { .. }));
        env.wait_for_retries().await;

        env.other_client.create("/t/a", b"").await.unwrap();
        assert_eq!(events.next().await.unwrap().name(), Some("a"));

        drop(events);
        env.wait_for_retries().await;
        assert_eq!(env.server().watches().len(), 0);
    });
}
