//! Conformance scenarios for one-shot watches, and for removing a watch from the server when its
//! last watcher is dropped.

use std::pin::Pin;

use zk_proto::{
    client::{Client, Error},
    code::{
        AddWatchMode::{Persistent, PersistentRecursive},
        ErrorCode, WatcherType,
    },
    request::CheckWatches,
    session::WatchedEventKind::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted},
};

use crate::conformance::{EventFuture, TestContext, error_code, event_so_far, with_timeout};

pub async fn every_one_shot_watch_reports_the_first_change(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, data) = client.get_data("/node").watch().await.unwrap();
    let (found, present) = client.exists("/node").watch().await.unwrap();
    let (missing, absent) = client.exists("/later").watch().await.unwrap();
    let (_, _, children) = client.get_children("/node").watch().await.unwrap();
    assert!(found.is_some() && missing.is_none());

    // Make two changes for each watch, of which it must report the first.
    for version in 0..2 {
        client.set_data("/node", b"").version(version).await.unwrap();
        client.create(&format!("/node/{version}"), b"").await.unwrap();
    }
    client.create("/later", b"").await.unwrap();
    client.delete("/later").await.unwrap();

    assert_eq!(event_so_far(data.changed()), Some((NodeDataChanged, "/node".to_string())));
    assert_eq!(event_so_far(present.changed()), Some((NodeDataChanged, "/node".to_string())));
    assert_eq!(event_so_far(absent.changed()), Some((NodeCreated, "/later".to_string())));
    assert_eq!(event_so_far(children.changed()), Some((NodeChildrenChanged, "/node".to_string())));
}

pub async fn deletion_fires_every_one_shot_watch_of_the_node(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, data) = client.get_data("/node").watch().await.unwrap();
    let (_, exists) = client.exists("/node").watch().await.unwrap();
    let (_, _, children) = client.get_children("/node").watch().await.unwrap();
    let (_, _, parent) = client.get_children("/").watch().await.unwrap();

    client.delete("/node").await.unwrap();

    for watcher in [data, exists, children] {
        assert_eq!(event_so_far(watcher.changed()), Some((NodeDeleted, "/node".to_string())));
    }
    assert_eq!(event_so_far(parent.changed()), Some((NodeChildrenChanged, "/".to_string())));
}

pub async fn the_event_of_another_clients_write_comes_before_a_reply_that_shows_it(context: TestContext) {
    const WRITES: i32 = 200;
    let servers = context.servers();
    let reader = context.connect(&servers).await;
    let writer = context.connect(&servers).await;
    writer.create("/node", b"").await.unwrap();
    let write = context.spawn(async move {
        for _ in 0..WRITES {
            writer.set_data("/node", b"").await?;
        }
        Ok::<_, Error>(())
    });

    let mut version = 0;
    while version < WRITES {
        let (_, stat, watcher) = reader.get_data("/node").watch().await.unwrap();
        version = stat.version;
        let (_, later) = reader.get_data("/node").await.unwrap();
        // If the second read shows a newer version, the watch of the first must already have fired.
        let is_reported = event_so_far(watcher.changed()).is_some();
        assert!(
            is_reported || later.version == version,
            "read version {}, but the watch set at version {version} has not fired",
            later.version
        );
    }
    with_timeout(write).await.unwrap();
}

/// Asks the server whether this connection has a watch. Dropping a watcher queues a removal
/// request, and the server handles requests in order, so the answer reflects all earlier drops.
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
    let watchers = (
        client.get_data("/node").watch().await.unwrap().2,
        client.exists("/node").watch().await.unwrap().1,
        client.exists("/missing").watch().await.unwrap().1,
        client.get_children("/node").watch().await.unwrap().2,
        client.add_watch("/kept", Persistent).await.unwrap(),
        client.add_watch("/tree", PersistentRecursive).await.unwrap(),
    );
    let paths = ["/node", "/missing", "/kept", "/tree"];
    let session = client.session().unwrap();
    for path in paths {
        assert!(has_watch(&client, path, WatcherType::Any).await, "{path}");
    }
    // `watched_paths` asks the server, whose paths include the client's chroot.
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

pub async fn only_the_kind_of_watch_without_a_watcher_is_removed(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, data) = client.get_data("/node").watch().await.unwrap();
    let (_, _, children) = client.get_children("/node").watch().await.unwrap();

    drop(data);

    assert!(!has_watch(&client, "/node", WatcherType::Data).await);
    assert!(has_watch(&client, "/node", WatcherType::Children).await);
    client.create("/node/child", b"").await.unwrap();
    assert!(event_so_far(children.changed()).is_some());
}

/// Each round sets four kinds of watch on one node, and drops three of the watchers. The client's
/// removals must not take the fourth watch with them, and no watch may be left at the end.
pub async fn watchers_that_come_and_go_leave_the_right_watches(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let mut kept = Vec::new();
    for round in 0..50 {
        let (_, _, data) = client.get_data("/node").watch().await.unwrap();
        let (_, _, children) = client.get_children("/node").watch().await.unwrap();
        let mut persistent = client.add_watch("/node", Persistent).await.unwrap();
        let mut tree = client.add_watch("/node", PersistentRecursive).await.unwrap();
        // The rotation varies which watcher is kept, and the order in which the others are dropped.
        let mut all: [Pin<Box<dyn EventFuture>>; 4] = [
            Box::pin(data.changed()),
            Box::pin(children.changed()),
            Box::pin(async move { persistent.recv().await }),
            Box::pin(async move { tree.recv().await }),
        ];
        all.rotate_left(round % 4);
        let [stays, rest @ ..] = all;
        drop(rest);
        // This also drops the watcher that the previous round kept.
        kept = vec![stays];
        // Whichever kind of watch was kept, at least the deletion fires it. The create restores the
        // node for the next round.
        client.set_data("/node", b"").await.unwrap();
        client.delete("/node").await.unwrap();
        client.create("/node", b"").await.unwrap();
        assert!(event_so_far(&mut kept[0]).is_some(), "round {round}");
    }

    drop(kept);
    assert!(!has_watch(&client, "/node", WatcherType::Any).await);
}
