//! All event streams are fused `Stream`s.

use futures_util::{StreamExt, stream::FusedStream};
use zk_proto::recipes::discovery::{Discovery, ServiceEvent, ServiceInstance};

use crate::prelude::*;

/// Closes the client, and checks that the stream yields its remaining events, and then only `None`.
fn assert_is_fused<S: FusedStream + Unpin>(subscribe: impl AsyncFnOnce(&Client) -> S) {
    run(async |env| {
        let mut stream = subscribe(&env.client).await;
        env.sleep_ms(100).await;
        env.client.close().await.unwrap();

        let mut events = 0;
        loop {
            assert!(!stream.is_terminated());
            let Some(_) = stream.next().await else { break };
            events += 1;
        }

        assert!(events > 0);
        for _ in 0..3 {
            assert!(stream.is_terminated());
            assert!(matches!(poll_once(stream.next()).await, Some(None)));
        }
    });
}

#[test]
fn each_stream_keeps_returning_none_after_the_client_has_ended() {
    assert_is_fused(async |client| client.states());
    assert_is_fused(async |client| client.add_watch("/a", AddWatchMode::Persistent).await.unwrap().into_stream());
    assert_is_fused(async |client| {
        let mut events = Group::new(client, "/a").unwrap().members().unwrap().events();
        assert_eq!(events.next().await, Some(GroupEvent::Synced));
        events
    });
    assert_is_fused(async |client| {
        let mut events = Discovery::new(client, "/a").unwrap().directory("db").unwrap().events();
        assert_eq!(events.next().await, Some(ServiceEvent::Synced));
        events
    });
    assert_is_fused(async |client| {
        let mut events = TreeCache::new(client, "/a").unwrap().events();
        assert_matches!(events.next().await, Some(CacheEvent::Synced { .. }));
        events
    });
}

#[test]
fn a_waiting_stream_is_woken_by_a_change() {
    run(async |env| {
        let joins = Group::new(&env.client, "/group").unwrap().members().unwrap().events();
        let joined = env.spawn(joins.any(async |event| matches!(event, GroupEvent::Joined(_))));
        let additions = Discovery::new(&env.client, "/services").unwrap().directory("db").unwrap().events();
        let added = env.spawn(additions.any(async |event| matches!(event, ServiceEvent::Added(_))));
        env.sleep_ms(1_000).await;
        assert!(!joined.is_finished() && !added.is_finished());

        let _member = Group::new(&env.other_client, "/group").unwrap().join("ann", "").unwrap();
        let discovery = Discovery::new(&env.other_client, "/services").unwrap();
        let _instance = discovery.register(&ServiceInstance::new("db", "one")).unwrap();

        assert!(joined.await && added.await);
    });
}
