//! Caches of one node.

use std::time::Duration;

use zk_proto::{
    AuthInfo,
    client::{Client, Error},
    code::ErrorCode,
    recipes::{NodeCache, NodeState, NodeView},
    record::Acl,
    session::{End, Sent},
};

use crate::conformance::{TestContext, in_time, is_suspended, wait_for_state, wait_until};

/// Waits for a view that is not stale.
async fn current_view(cache: &NodeCache) -> NodeView {
    in_time(cache.when(|view| (!view.is_stale).then(|| view.clone()))).await.unwrap()
}

/// Waits for a view with this data, or of a missing node.
async fn wait_for_data(cache: &NodeCache, data: Option<&str>) -> NodeView {
    let is_it = |view: &NodeView| match (&view.node, data) {
        (NodeState::Absent, None) => true,
        (NodeState::Present { data, .. }, Some(expected)) => data == expected,
        _ => false,
    };
    in_time(cache.when(|view| is_it(view).then(|| view.clone()))).await.unwrap()
}

pub async fn a_node_is_followed_through_deletions_and_creations(context: TestContext) {
    let (client, other) = (context.client().await, context.client().await);
    let cache = NodeCache::new(&client, "/node").unwrap();
    assert!(!cache.current().is_initialized() || cache.current().node == NodeState::Absent);

    let mut view = current_view(&cache).await;
    assert_eq!(view.node, NodeState::Absent);
    let mut reported = Vec::new();
    for round in 0..3 {
        for data in [format!("{round}.0"), format!("{round}.1")] {
            match other.create("/node", data.as_bytes()).await {
                Ok(_) => {}
                Err(_) => _ = other.set_data("/node", data.as_bytes()).await.unwrap(),
            }
            view = in_time(cache.changed(&view)).await.unwrap();
            reported.push(view.data().cloned());
        }
        other.delete("/node").await.unwrap();
        view = in_time(cache.changed(&view)).await.unwrap();
        reported.push(view.data().cloned());
    }

    let expected = ["0.0", "0.1", "-", "1.0", "1.1", "-", "2.0", "2.1", "-"];
    let reported: Vec<_> = reported.iter().map(|data| data.as_deref().unwrap_or(b"-")).collect();
    assert_eq!(reported, expected.map(str::as_bytes));
    assert_eq!(other.exists("/node").await.unwrap(), None, "it creates nothing");
    assert!(NodeCache::new(&client, "node").is_err(), "no path");
}

pub async fn a_node_recreated_while_disconnected_is_another_one_at_any_version(context: TestContext) {
    let line = context.line();
    let (client, other) = (context.connect(&line.through).await, context.client().await);
    other.create("/node", b"old").await.unwrap();
    let cache = NodeCache::new(&client, "/node").unwrap();
    let before = current_view(&cache).await;

    line.sever();
    let stale = in_time(cache.changed(&before)).await.unwrap();
    assert_eq!((&stale.node, stale.is_stale), (&before.node, true), "it keeps its last view");
    other.delete("/node").await.unwrap();
    other.create("/node", b"new").await.unwrap();
    line.mend();

    let after = wait_for_data(&cache, Some("new")).await;
    assert_eq!(after.stat().unwrap().version, before.stat().unwrap().version);
    assert_ne!(after.node.revision(), before.node.revision());
    assert!(!after.is_stale);
}

pub async fn an_unchanged_node_is_not_reported_after_a_reconnect(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    client.create("/node", b"same").await.unwrap();
    let cache = NodeCache::new(&client, "/node").unwrap();
    let before = current_view(&cache).await;

    line.proxy.cut();
    let stale = in_time(cache.changed(&before)).await.unwrap();
    assert!(stale.is_stale && stale.node == before.node, "{stale:?}");
    assert_eq!(in_time(cache.changed(&stale)).await.unwrap(), before);
}

pub async fn a_node_is_followed_into_the_next_session(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    client.create("/node", b"mine").ephemeral().await.unwrap();
    let cache = NodeCache::new(&client, "/node").unwrap();
    wait_for_data(&cache, Some("mine")).await;

    line.expire(&client).await;
    line.mend();

    wait_for_data(&cache, None).await;
    client.create("/node", b"again").await.unwrap();
    wait_for_data(&cache, Some("again")).await;
}

pub async fn a_node_is_followed_before_there_is_a_server(context: TestContext) {
    let line = context.line();
    line.sever();
    let client = context.builder(&line.through).connect_lazy();
    let cache = NodeCache::new(&client, "/node").unwrap();
    context.client().await.create("/node", b"there").await.unwrap();
    assert_eq!(cache.current().node, NodeState::Unknown);

    line.mend();

    assert!(!wait_for_data(&cache, Some("there")).await.is_stale);
}

pub async fn an_unreadable_node_shows_the_error_until_it_is_readable(context: TestContext) {
    let servers = context.servers();
    let owner = in_time(context.builder(&servers).auth(AuthInfo::digest("owner", "")).connect()).await.unwrap();
    let client = context.client().await;
    owner.create("/mine", b"secret").acl(&Acl::creator_all()).await.unwrap();
    let cache = NodeCache::new(&client, "/mine").unwrap();

    let hidden = in_time(cache.when(|view| view.trouble.is_some().then(|| view.clone()))).await.unwrap();
    let trouble = Some(Error::Server(ErrorCode::NoAuth));
    assert_eq!((&hidden.node, hidden.is_stale, &hidden.trouble), (&NodeState::Unknown, true, &trouble));
    // There is no event when the node becomes readable.
    owner.set_acl("/mine", &Acl::open()).await.unwrap();

    let view = wait_for_data(&cache, Some("secret")).await;
    assert_eq!((view.is_stale, view.trouble), (false, None));
}

pub async fn a_dropped_cache_leaves_no_watch(context: TestContext) {
    let client = context.client().await;
    let session = client.session().unwrap();
    client.create("/node", b"").await.unwrap();
    let cache = NodeCache::new(&client, "/node").unwrap();
    let absent = NodeCache::new(&client, "/absent").unwrap();
    current_view(&cache).await;
    current_view(&absent).await;
    client.set_data("/node", b"1").await.unwrap();
    wait_for_data(&cache, Some("1")).await;
    let paths = [format!("{}/absent", context.chroot()), format!("{}/node", context.chroot())];
    assert_eq!(context.watched_paths(session), paths);

    let clone = cache.clone();
    drop((cache, absent));
    wait_until(|| context.watched_paths(session) == paths[1..]).await;
    client.set_data("/node", b"2").await.unwrap();
    wait_for_data(&clone, Some("2")).await;
    drop(clone);

    wait_until(|| context.watched_paths(session).is_empty()).await;
}

pub async fn a_cache_keeps_its_last_view_when_its_client_ends(context: TestContext) {
    // Closing gives work in the background this much time. A cache must not use it.
    let patient = context.builder(&context.servers()).close_timeout(Duration::from_secs(3600));
    let client = in_time(patient.connect()).await.unwrap();
    client.create("/node", b"last").await.unwrap();
    let cache = NodeCache::new(&client, "/node").unwrap();
    current_view(&cache).await;
    let waiting = context.spawn({
        let cache = cache.clone();
        async move { cache.when(|view| (view.data()? == "never").then_some(())).await }
    });

    in_time(Client::close(&client)).await;

    assert_eq!(in_time(waiting).await, Err(Error::Ended { end: End::Closed, sent: Sent::No }));
    assert_eq!(cache.current().data().unwrap(), "last");
    assert!(cache.current().is_stale);
}

pub async fn views_never_show_older_versions(context: TestContext) {
    const WRITES: usize = 200;
    let line = context.line();
    let (client, other) = (context.connect(&line.through).await, context.client().await);
    other.create("/node", b"0").await.unwrap();
    let cache = NodeCache::new(&client, "/node").unwrap();
    let mut states = client.states();
    let mut view = current_view(&cache).await;
    let writer = context.spawn(async move {
        for number in 1..=WRITES {
            other.set_data("/node", number.to_string().as_bytes()).await.unwrap();
        }
    });

    let mut seen = Vec::new();
    while view.data().unwrap() != WRITES.to_string().as_str() {
        if seen.len() == 20 {
            line.proxy.cut();
            wait_for_state(&mut states, is_suspended).await;
        }
        view = in_time(cache.changed(&view)).await.unwrap();
        seen.push(view.stat().unwrap().version);
    }

    in_time(writer).await;
    assert!(seen.is_sorted(), "{seen:?}");
}
