//! Watches on the server that no watcher of the client needs any more.

use zk_proto::{
    client::Client,
    code::{AddWatchMode::Persistent, AddWatchMode::PersistentRecursive, ErrorCode, WatcherType},
    request::CheckWatches,
    session::WatchedEventKind::NodeDataChanged,
};

use crate::conformance::{TestContext, error_code, received_events};

/// Asks the server whether this connection has a watch. The server handles requests in order, so it
/// has removed the watches of watchers that were dropped before.
async fn has_watch(client: &Client, path: &str, watcher_type: WatcherType) -> bool {
    match client.request(CheckWatches { path, watcher_type }).await {
        Ok(()) => true,
        outcome @ Err(_) => {
            assert_eq!(error_code(outcome), ErrorCode::NoWatcher);
            false
        }
    }
}

pub async fn the_watch_of_a_dropped_watcher_is_removed(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let watchers = [
        client.get_data("/node").watch().await.unwrap().2,
        client.exists("/node").watch().await.unwrap().1,
        client.exists("/missing").watch().await.unwrap().1,
        client.get_children("/node").watch().await.unwrap().2,
        client.add_watch("/kept", Persistent).await.unwrap(),
        client.add_watch("/tree", PersistentRecursive).await.unwrap(),
    ];
    let paths = ["/node", "/missing", "/kept", "/tree"];
    let session = client.session().unwrap();
    for path in paths {
        assert!(has_watch(&client, path, WatcherType::Any).await, "{path}");
    }
    let root = client.root().as_str().to_string();
    let mut expected = paths.map(|path| root.clone() + path);
    expected.sort_unstable();
    assert_eq!(context.watched_paths(session), expected);

    drop(watchers);

    for path in paths {
        assert!(!has_watch(&client, path, WatcherType::Any).await, "{path}");
    }
    assert_eq!(context.watched_paths(session), Vec::<String>::new());
}

pub async fn a_watch_is_removed_with_the_last_of_its_watchers(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, first) = client.get_data("/node").watch().await.unwrap();
    let (_, mut second) = client.exists("/node").watch().await.unwrap();

    drop(first);
    assert!(has_watch(&client, "/node", WatcherType::Data).await);
    client.set_data("/node", b"").await.unwrap();
    assert_eq!(received_events(&mut second), [(NodeDataChanged, "/node".to_string())]);

    let (_, _, first) = client.get_data("/node").watch().await.unwrap();
    let (_, second) = client.exists("/node").watch().await.unwrap();
    drop((first, second));
    assert!(!has_watch(&client, "/node", WatcherType::Any).await);
}

pub async fn only_the_kind_of_watch_without_a_watcher_is_removed(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, data) = client.get_data("/node").watch().await.unwrap();
    let (_, _, mut list) = client.get_children("/node").watch().await.unwrap();

    drop(data);

    assert!(!has_watch(&client, "/node", WatcherType::Data).await);
    assert!(has_watch(&client, "/node", WatcherType::Children).await);
    client.create("/node/child", b"").await.unwrap();
    assert_eq!(received_events(&mut list).len(), 1);
}

pub async fn the_watch_of_a_dropped_request_is_removed(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();

    for _ in 0..20 {
        // Drops the request while it is in flight.
        drop(client.get_data("/node").watch().send());
        drop(client.exists("/missing").watch().send());
        client.get_children("/node").watch().send().detach();
        drop(client.add_watch("/kept", Persistent).send());
    }
    // The client sends the removals when the replies have arrived, so before the reply to this
    // request.
    client.sync("/").await.unwrap();

    for path in ["/node", "/missing", "/kept"] {
        assert!(!has_watch(&client, path, WatcherType::Any).await, "{path}");
    }
}

pub async fn a_watch_that_has_fired_is_not_removed_again(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, first) = client.get_data("/node").watch().await.unwrap();
    client.set_data("/node", b"").await.unwrap();
    let (_, _, mut second) = client.get_data("/node").watch().await.unwrap();

    drop(first);

    assert!(has_watch(&client, "/node", WatcherType::Data).await, "it belongs to the second");
    client.set_data("/node", b"").await.unwrap();
    assert_eq!(received_events(&mut second), [(NodeDataChanged, "/node".to_string())]);
}

pub async fn watchers_that_come_and_go_leave_the_right_watches(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let mut kept = Vec::new();
    for round in 0..50 {
        let (_, _, data) = client.get_data("/node").watch().await.unwrap();
        let (_, _, list) = client.get_children("/node").watch().await.unwrap();
        let persistent = client.add_watch("/node", Persistent).await.unwrap();
        let tree = client.add_watch("/node", PersistentRecursive).await.unwrap();
        // Each round keeps another watch, and drops the others in another order.
        let mut all = [data, list, persistent, tree];
        all.rotate_left(round % 4);
        let [stays, rest @ ..] = all;
        drop(rest);
        kept = vec![stays];
        client.set_data("/node", b"").await.unwrap();
        client.delete("/node").await.unwrap();
        client.create("/node", b"").await.unwrap();
        assert!(!received_events(&mut kept[0]).is_empty(), "round {round}");
    }

    drop(kept);
    assert!(!has_watch(&client, "/node", WatcherType::Any).await);
}
