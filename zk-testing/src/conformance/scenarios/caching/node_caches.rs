//! Conformance scenarios for [`NodeCache`], which follows the data of one node.

use std::time::Duration;

use zk_proto::{
    AuthInfo,
    client::{Client, ErrorKind},
    code::ErrorCode,
    recipes::{NodeCache, NodeState, NodeView},
    record::Acl,
    session::{End, Sent},
};

use crate::conformance::{TestContext, wait_until, with_timeout};

async fn wait_for_fresh_view(cache: &NodeCache) -> NodeView {
    with_timeout(cache.when(|view| (!view.is_stale).then(|| view.clone()))).await.unwrap()
}

/// Waits until the cache shows `data`. `None` waits until it shows that the node is absent.
async fn wait_for_data(cache: &NodeCache, data: Option<&str>) -> NodeView {
    let is_met = |view: &NodeView| match (&view.node, data) {
        (NodeState::Absent, None) => true,
        (NodeState::Present { data: cached, .. }, Some(expected)) => cached == expected,
        _ => false,
    };
    with_timeout(cache.when(|view| is_met(view).then(|| view.clone()))).await.unwrap()
}

pub async fn a_node_is_followed_through_deletions_and_creations(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    let cache = NodeCache::new(&client, "/node").unwrap();
    // The first read may or may not have been answered yet.
    match cache.snapshot() {
        Ok(view) => assert_eq!(view.node, NodeState::Absent),
        Err(error) => assert_eq!(*error.kind(), ErrorKind::NotLoaded),
    }

    let mut view = wait_for_fresh_view(&cache).await;
    assert_eq!(view.node, NodeState::Absent);
    let mut reported = Vec::new();
    for round in 0..3 {
        for data in [format!("{round}.0"), format!("{round}.1")] {
            if other.create("/node", data.as_bytes()).await.is_err() {
                other.set_data("/node", data.as_bytes()).await.unwrap();
            }
            view = with_timeout(cache.changed(&view)).await.unwrap();
            reported.push(view.data().cloned());
        }
        other.delete("/node").await.unwrap();
        view = with_timeout(cache.changed(&view)).await.unwrap();
        reported.push(view.data().cloned());
    }

    // "-" stands for a deleted node.
    let expected = ["0.0", "0.1", "-", "1.0", "1.1", "-", "2.0", "2.1", "-"];
    let reported: Vec<_> = reported.iter().map(|data| data.as_deref().unwrap_or(b"-")).collect();
    assert_eq!(reported, expected.map(str::as_bytes));
    assert_eq!(other.exists("/node").await.unwrap(), None, "the cache must not create the node");
    assert!(NodeCache::new(&client, "node").is_err(), "the path is invalid");
}

pub async fn an_unreadable_node_shows_the_error_until_it_is_readable(context: TestContext) {
    let servers = context.servers();
    let owner = with_timeout(context.builder(&servers).auth(AuthInfo::digest("owner", "")).connect()).await.unwrap();
    let client = context.client().await;
    owner.create("/mine", b"secret").acl(&Acl::creator_all()).await.unwrap();
    let cache = NodeCache::new(&client, "/mine").unwrap();

    let no_auth = Err(ErrorKind::Server(ErrorCode::NoAuth).into());
    assert_eq!(with_timeout(cache.synced()).await, no_auth);
    assert_eq!(cache.snapshot(), no_auth);

    // An ACL change fires no watch, so the cache must retry the read by itself.
    owner.set_acl("/mine", &Acl::open()).await.unwrap();

    wait_until(|| cache.snapshot().is_ok()).await;
    let view = wait_for_data(&cache, Some("secret")).await;
    assert!(!view.is_stale);
    assert_eq!(view.trouble, None);
}

/// Dropping the last clone of a cache must remove its watch from the server, even for an absent
/// node.
pub async fn a_dropped_cache_leaves_no_watch(context: TestContext) {
    let client = context.client().await;
    let session = client.session().unwrap();
    client.create("/node", b"").await.unwrap();
    let cache = NodeCache::new(&client, "/node").unwrap();
    let absent = NodeCache::new(&client, "/absent").unwrap();
    wait_for_fresh_view(&cache).await;
    wait_for_fresh_view(&absent).await;
    client.set_data("/node", b"1").await.unwrap();
    wait_for_data(&cache, Some("1")).await;
    let paths = [format!("{}/absent", context.chroot()), format!("{}/node", context.chroot())];
    assert_eq!(context.watched_paths(session), paths);

    // The clone keeps the watch on `/node` alive.
    let clone = cache.clone();
    drop((cache, absent));
    wait_until(|| context.watched_paths(session) == paths[1..]).await;
    client.set_data("/node", b"2").await.unwrap();
    wait_for_data(&clone, Some("2")).await;
    drop(clone);

    wait_until(|| context.watched_paths(session).is_empty()).await;
}

pub async fn a_cache_keeps_its_last_view_when_its_client_ends(context: TestContext) {
    // `close` waits this long for background tasks. A cache must not make it wait.
    let builder = context.builder(&context.servers()).close_timeout(Duration::from_hours(1));
    let client = with_timeout(builder.connect()).await.unwrap();
    client.create("/node", b"last").await.unwrap();
    let cache = NodeCache::new(&client, "/node").unwrap();
    wait_for_fresh_view(&cache).await;
    // The node never has this data, so only the end of the client can end this wait.
    let waiting = context.spawn({
        let cache = cache.clone();
        async move { cache.when(|view| (view.data()? == "never").then_some(())).await }
    });

    with_timeout(Client::close(&client)).await.unwrap();

    assert_eq!(with_timeout(waiting).await, Err(ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into()));
    assert_eq!(cache.snapshot().unwrap().data().unwrap(), "last");
    assert!(cache.snapshot().unwrap().is_stale);
}
