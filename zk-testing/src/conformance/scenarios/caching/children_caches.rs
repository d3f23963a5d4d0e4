//! Caches of a node's children.

use std::time::Duration;

use zk_proto::{
    AuthInfo,
    client::{Client, Error},
    code::ErrorCode,
    recipes::{CacheEvent, CacheEvents, ChildrenCache, ChildrenView},
    record::Acl,
};

use crate::conformance::{TestContext, in_time, wait_until};

/// Waits for the next event, and returns it as text.
async fn next_event(events: &mut CacheEvents) -> String {
    match in_time(events.next()).await.expect("there is more to come") {
        CacheEvent::Added { path, node } => format!("+{path}={}", String::from_utf8_lossy(&node.data)),
        CacheEvent::Updated { path, node, .. } => format!("*{path}={}", String::from_utf8_lossy(&node.data)),
        CacheEvent::Removed { path, .. } => format!("-{path}"),
        CacheEvent::Synced { .. } => "synced".to_owned(),
        CacheEvent::Stale => "stale".to_owned(),
        other => format!("{other:?}"),
    }
}

async fn expect_events<const N: usize>(events: &mut CacheEvents, expected: [&str; N]) {
    for expected in expected {
        assert_eq!(next_event(events).await, expected);
    }
}

/// Waits until the cache shows exactly these children, and is not stale.
async fn wait_for_children<const N: usize>(cache: &ChildrenCache, names: [&str; N]) -> ChildrenView {
    let mut view = cache.snapshot();
    while view.is_stale() || !view.names().eq(names) {
        view = in_time(cache.changed(&view)).await.unwrap();
    }
    view
}

pub async fn children_are_followed_with_their_data_and_in_their_order(context: TestContext) {
    let (client, other) = (context.client().await, context.client().await);
    other.create("/parent", b"").await.unwrap();
    other.create("/parent/a", b"1").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();
    let mut events = cache.events();
    expect_events(&mut events, ["+/parent/a=1", "synced"]).await;

    other.create("/parent/b", b"2").await.unwrap();
    expect_events(&mut events, ["+/parent/b=2"]).await;
    other.set_data("/parent/a", b"3").await.unwrap();
    expect_events(&mut events, ["*/parent/a=3"]).await;
    other.create("/parent/b/below", b"").await.unwrap();
    other.set_data("/parent", b"of no interest").await.unwrap();
    other.delete("/parent/a").await.unwrap();
    expect_events(&mut events, ["-/parent/a"]).await;

    let view = cache.snapshot();
    assert_eq!(view.names().collect::<Vec<_>>(), ["b"]);
    assert_eq!(view.get("b").unwrap().data, "2");
    assert_eq!((cache.get("b").unwrap().stat.version, cache.get("a")), (0, None));
    assert!(ChildrenCache::new(&client, "/parent/").is_err(), "no path");
}

pub async fn a_recreated_child_is_reported_as_removed_and_added(context: TestContext) {
    let line = context.line();
    let (client, other) = (context.connect(&line.through).await, context.client().await);
    other.create("/parent", b"").await.unwrap();
    other.create("/parent/a", b"old").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();
    let mut events = cache.events();
    expect_events(&mut events, ["+/parent/a=old", "synced"]).await;

    line.sever();
    expect_events(&mut events, ["stale"]).await;
    other.delete("/parent/a").await.unwrap();
    other.create("/parent/a", b"new").await.unwrap();
    assert_eq!(cache.get("a").unwrap().data, "old", "it shows what it has");
    line.mend();

    expect_events(&mut events, ["-/parent/a", "+/parent/a=new", "synced"]).await;
    other.multi().delete("/parent/a", None).create("/parent/a", b"newer").await.unwrap();
    expect_events(&mut events, ["-/parent/a", "+/parent/a=newer"]).await;
}

pub async fn a_missing_parent_is_awaited_and_not_created(context: TestContext) {
    let (client, other) = (context.client().await, context.client().await);
    let cache = ChildrenCache::new(&client, "/above/parent").unwrap();
    let mut events = cache.events();
    expect_events(&mut events, ["synced"]).await;
    assert!(!cache.snapshot().has_parent());

    for round in ["1", "2"] {
        _ = other.create("/above", b"").await;
        other.create("/above/parent", b"").await.unwrap();
        other.create("/above/parent/a", round.as_bytes()).await.unwrap();
        expect_events(&mut events, [&*format!("+/above/parent/a={round}")]).await;
        assert!(cache.snapshot().has_parent());
        other.delete("/above/parent/a").await.unwrap();
        other.delete("/above/parent").await.unwrap();
        expect_events(&mut events, ["-/above/parent/a"]).await;
        let mut view = cache.snapshot();
        while view.has_parent() {
            view = in_time(cache.changed(&view)).await.unwrap();
        }
    }
    assert_eq!(other.exists("/above/parent").await.unwrap(), None);
}

pub async fn a_cache_becomes_complete_although_children_vanish_while_it_reads(context: TestContext) {
    let (client, other) = (context.client().await, context.client().await);
    other.create("/parent", b"").await.unwrap();
    for _ in 0..20 {
        for name in 0..10 {
            other.create(&format!("/parent/{name}"), b"").await.unwrap();
        }
        let cache = ChildrenCache::new(&client, "/parent").unwrap();
        let deleted: Vec<_> = (0..10).map(|name| other.delete(&format!("/parent/{name}")).send()).collect();

        in_time(cache.synced()).await.unwrap();

        for deleted in deleted {
            in_time(deleted).await.unwrap();
        }
        wait_for_children(&cache, []).await;
    }
}

pub async fn a_cache_survives_the_session_and_loses_its_ephemeral_children(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    client.create("/parent", b"").await.unwrap();
    client.create("/parent/mine", b"").ephemeral().await.unwrap();
    client.create("/parent/kept", b"").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();
    let mut events = cache.events();
    expect_events(&mut events, ["+/parent/kept=", "+/parent/mine=", "synced"]).await;

    line.expire(&client).await;
    line.mend();

    expect_events(&mut events, ["stale", "-/parent/mine", "synced"]).await;
    client.create("/parent/again", b"").ephemeral().await.unwrap();
    expect_events(&mut events, ["+/parent/again="]).await;
}

pub async fn a_slow_reader_gets_the_newest_state_of_each_child(context: TestContext) {
    let client = context.client().await;
    client.create("/parent", b"").await.unwrap();
    client.create("/parent/gone", b"").await.unwrap();
    client.create("/parent/anew", b"old").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();
    let mut events = cache.events();
    expect_events(&mut events, ["+/parent/anew=old", "+/parent/gone=", "synced"]).await;

    client.delete("/parent/gone").await.unwrap();
    client.delete("/parent/anew").await.unwrap();
    client.create("/parent/anew", b"0").await.unwrap();
    for number in 1..=100 {
        client.set_data("/parent/anew", number.to_string().as_bytes()).await.unwrap();
        client.create("/parent/short", b"").await.unwrap();
        client.delete("/parent/short").await.unwrap();
    }
    while wait_for_children(&cache, ["anew"]).await.get("anew").unwrap().data != "100" {
        let view = cache.snapshot();
        in_time(cache.changed(&view)).await.unwrap();
    }

    expect_events(&mut events, ["-/parent/gone", "-/parent/anew", "+/parent/anew=100"]).await;
}

pub async fn children_count_as_settled_after_a_time_without_changes(context: TestContext) {
    let (client, other) = (context.client().await, context.client().await);
    client.create("/parent", b"").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();
    let writer = context.spawn(async move {
        for name in 0..100 {
            other.create(&format!("/parent/{name}"), b"").await.unwrap();
        }
    });

    let settled = in_time(cache.settled(Duration::from_millis(300))).await.unwrap();

    assert!(writer.is_finished());
    assert_eq!(settled.len(), 100);
}

pub async fn an_unreadable_child_is_left_out_and_does_not_delay_the_others(context: TestContext) {
    let servers = context.servers();
    let owner = in_time(context.builder(&servers).auth(AuthInfo::digest("owner", "")).connect()).await.unwrap();
    let client = context.client().await;
    owner.create("/parent", b"").await.unwrap();
    owner.create("/parent/mine", b"secret").acl(&Acl::creator_all()).await.unwrap();
    owner.create("/parent/open", b"").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();

    let view = wait_for_children(&cache, ["open"]).await;
    let troubles: Vec<_> = view.errors().collect();
    assert_eq!(troubles, [("/parent/mine", &Error::Server(ErrorCode::NoAuth))]);
    // There is no event when the node becomes readable.
    owner.set_acl("/parent/mine", &Acl::open()).await.unwrap();

    let view = wait_for_children(&cache, ["mine", "open"]).await;
    assert_eq!((view.get("mine").unwrap().data.as_ref(), view.errors().next()), (&b"secret"[..], None));
}

pub async fn a_cache_can_skip_the_data_of_children(context: TestContext) {
    let client = context.client().await;
    client.create("/parent", b"").await.unwrap();
    client.create("/parent/a", b"some").await.unwrap();
    let cache = ChildrenCache::without_data(&client, "/parent").unwrap();
    let mut events = cache.events();
    expect_events(&mut events, ["+/parent/a=", "synced"]).await;

    client.set_data("/parent/a", b"other").await.unwrap();

    expect_events(&mut events, ["*/parent/a="]).await;
    assert_eq!(cache.get("a").unwrap().stat.data_length, 5);
}

pub async fn a_dropped_cache_ends_its_events_and_leaves_no_watch(context: TestContext) {
    let client = context.client().await;
    let session = client.session().unwrap();
    client.create("/parent", b"").await.unwrap();
    client.create("/parent/a", b"").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();
    let absent = ChildrenCache::new(&client, "/absent").unwrap();
    wait_for_children(&cache, ["a"]).await;
    wait_for_children(&absent, []).await;
    let mut events = cache.events();
    expect_events(&mut events, ["+/parent/a=", "synced"]).await;

    drop((cache, absent));

    expect_events(&mut events, ["stale"]).await;
    assert_eq!(in_time(events.next()).await, None);
    wait_until(|| context.watched_paths(session).is_empty()).await;
    // Watches on lists of children are not counted there. They would fire here, and the cache would
    // read again.
    client.create("/parent/b", b"").await.unwrap();
    in_time(Client::close(&client)).await;
}
