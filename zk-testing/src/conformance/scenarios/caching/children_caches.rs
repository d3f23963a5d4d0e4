//! Conformance scenarios for [`ChildrenCache`]. Events are written as in `tree_caches`.

use zk_proto::{
    AuthInfo,
    client::{Client, ErrorKind},
    code::ErrorCode,
    recipes::{ChildrenCache, ChildrenView},
    record::Acl,
};

use super::tree_caches::expect_events;
use crate::conformance::{SHORT_TIMEOUT, TestContext, wait_for_snapshot, wait_until, with_timeout};

async fn wait_for_children<const N: usize>(cache: &ChildrenCache, names: [&str; N]) -> ChildrenView {
    let mut view = with_timeout(cache.synced()).await.unwrap();
    while view.is_stale() || !view.names().eq(names) {
        view = with_timeout(cache.changed(&view)).await.unwrap();
    }
    view
}

pub async fn children_are_followed_with_their_data_and_in_their_order(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    other.create("/parent", b"").await.unwrap();
    other.create("/parent/a", b"1").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();
    let mut events = cache.events();
    expect_events(&mut events, ["+/parent/a=1", "synced"]).await;

    other.create("/parent/b", b"2").await.unwrap();
    expect_events(&mut events, ["+/parent/b=2"]).await;
    other.set_data("/parent/a", b"3").await.unwrap();
    expect_events(&mut events, ["*/parent/a=3"]).await;
    // Neither a grandchild nor the parent's own data causes an event.
    other.create("/parent/b/below", b"").await.unwrap();
    other.set_data("/parent", b"of no interest").await.unwrap();
    other.delete("/parent/a").await.unwrap();
    expect_events(&mut events, ["-/parent/a"]).await;

    let view = cache.snapshot().unwrap();
    assert_eq!(view.names().collect::<Vec<_>>(), ["b"]);
    assert_eq!(view.get("b").unwrap().unwrap().data, "2");
    assert_eq!(cache.get("b").unwrap().unwrap().stat.version, 0);
    assert_eq!(cache.get("a"), Ok(None));
    assert!(ChildrenCache::new(&client, "/parent/").is_err(), "the path is invalid");
}

pub async fn a_slow_reader_gets_the_newest_state_of_each_child(context: TestContext) {
    let client = context.client().await;
    client.create("/parent", b"").await.unwrap();
    client.create("/parent/gone", b"").await.unwrap();
    client.create("/parent/anew", b"old").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();
    let mut events = cache.events();
    expect_events(&mut events, ["+/parent/anew=old", "+/parent/gone=", "synced"]).await;

    // While `events` is not read, `gone` is deleted, `anew` is recreated and updated, and `short`
    // is created and deleted many times. Only the net changes must be reported.
    client.delete("/parent/gone").await.unwrap();
    client.delete("/parent/anew").await.unwrap();
    client.create("/parent/anew", b"0").await.unwrap();
    for number in 1..=100 {
        client.set_data("/parent/anew", number.to_string().as_bytes()).await.unwrap();
        client.create("/parent/short", b"").await.unwrap();
        client.delete("/parent/short").await.unwrap();
    }
    // Wait until the cache has seen the last update.
    loop {
        let view = wait_for_children(&cache, ["anew"]).await;
        if view.get("anew").unwrap().unwrap().data == "100" {
            break;
        }
        with_timeout(cache.changed(&view)).await.unwrap();
    }

    // The recreated `anew` is a different node, so it is removed and added, not updated.
    expect_events(&mut events, ["-/parent/gone", "-/parent/anew", "+/parent/anew=100"]).await;
}

pub async fn children_count_as_settled_after_a_time_without_changes(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    client.create("/parent", b"").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();
    let writer = context.spawn(async move {
        for name in 0..100 {
            other.create(&format!("/parent/{name}"), b"").await.unwrap();
        }
    });

    // Each create takes far less than the quiet period, so that ends only after the last one.
    let settled = with_timeout(cache.settled(SHORT_TIMEOUT)).await.unwrap();

    assert!(writer.is_finished());
    assert_eq!(settled.len(), 100);
}

pub async fn an_unreadable_child_is_an_error_and_does_not_delay_the_others(context: TestContext) {
    let servers = context.servers();
    let owner = with_timeout(context.builder(&servers).auth(AuthInfo::digest("owner", "")).connect()).await.unwrap();
    let client = context.client().await;
    owner.create("/parent", b"").await.unwrap();
    owner.create("/parent/mine", b"secret").acl(&Acl::creator_all()).await.unwrap();
    owner.create("/parent/open", b"").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();

    let view = wait_for_children(&cache, ["mine", "open"]).await;
    assert_eq!(view.get("mine"), Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
    assert!(view.get("open").unwrap().is_some());

    // An ACL change fires no watch, so the cache must retry the read by itself.
    owner.set_acl("/parent/mine", &Acl::open()).await.unwrap();
    let is_readable = |view: &ChildrenView| view.get("mine").is_ok();
    let view = wait_for_snapshot(view, async |view| cache.changed(view).await.unwrap(), is_readable).await;
    assert_eq!(view.get("mine").unwrap().unwrap().data.as_ref(), &b"secret"[..]);
    assert!(view.iter().all(|(_, child)| child.is_ok()));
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
    assert_eq!(cache.get("a").unwrap().unwrap().stat.data_length, 5, "expected the length of `other`");
}

pub async fn a_cache_runs_until_its_events_are_dropped_and_leaves_no_watch(context: TestContext) {
    let client = context.client().await;
    let session = client.session().unwrap();
    client.create("/parent", b"").await.unwrap();
    client.create("/parent/a", b"").await.unwrap();
    let cache = ChildrenCache::new(&client, "/parent").unwrap();
    let absent = ChildrenCache::new(&client, "/absent").unwrap();
    wait_for_children(&cache, ["a"]).await;
    assert!(!wait_for_children(&absent, []).await.has_parent());
    assert_eq!(client.exists("/absent").await.unwrap(), None, "a cache creates no node");
    let mut events = cache.events();
    expect_events(&mut events, ["+/parent/a=", "synced"]).await;

    drop((cache, absent));

    // The stream keeps its cache running.
    client.set_data("/parent/a", b"1").await.unwrap();
    expect_events(&mut events, ["*/parent/a=1"]).await;
    drop(events);
    wait_until(|| context.watched_paths(session).is_empty()).await;
    // `watched_paths` cannot show a leftover child watch. So make a change that would fire one, and
    // check at least that the client still works and closes.
    client.create("/parent/b", b"").await.unwrap();
    with_timeout(Client::close(&client)).await.unwrap();
}
