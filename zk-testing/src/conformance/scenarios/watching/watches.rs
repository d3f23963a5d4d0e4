//! One-shot watches.

use zk_proto::{
    client::{Error, WatchEnd, Watcher},
    code::ErrorCode,
    session::{
        WatchedEventKind::NodeChildrenChanged, WatchedEventKind::NodeCreated, WatchedEventKind::NodeDataChanged,
        WatchedEventKind::NodeDeleted,
    },
};

use crate::conformance::{TestContext, error_code, in_time, next_event, received_events};

async fn assert_fired(mut watcher: Watcher) {
    assert_eq!(in_time(watcher.changed()).await, Err(WatchEnd::Fired));
    assert_eq!(in_time(watcher.next()).await, None);
}

pub async fn every_one_shot_watch_fires_once(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, mut data) = client.get_data("/node").watch().await.unwrap();
    let (found, mut present) = client.exists("/node").watch().await.unwrap();
    let (missing, mut absent) = client.exists("/later").watch().await.unwrap();
    let (_, _, mut children) = client.get_children("/node").watch().await.unwrap();
    assert!(found.is_some() && missing.is_none());

    for version in 0..2 {
        client.set_data("/node", b"").version(version).await.unwrap();
        client.create(&format!("/node/{version}"), b"").await.unwrap();
    }
    client.create("/later", b"").await.unwrap();
    client.delete("/later").await.unwrap();

    assert_eq!(received_events(&mut data), [(NodeDataChanged, "/node".to_string())]);
    assert_eq!(received_events(&mut present), [(NodeDataChanged, "/node".to_string())]);
    assert_eq!(received_events(&mut absent), [(NodeCreated, "/later".to_string())]);
    assert_eq!(received_events(&mut children), [(NodeChildrenChanged, "/node".to_string())]);
    for watcher in [data, present, absent, children] {
        assert_fired(watcher).await;
    }
}

pub async fn deletion_fires_every_one_shot_watch_of_the_node(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, data) = client.get_data("/node").watch().await.unwrap();
    let (_, exists) = client.exists("/node").watch().await.unwrap();
    let (_, _, children) = client.get_children("/node").watch().await.unwrap();
    let (_, _, mut parent) = client.get_children("/").watch().await.unwrap();

    client.delete("/node").await.unwrap();

    for mut watcher in [data, exists, children] {
        assert_eq!(received_events(&mut watcher), [(NodeDeleted, "/node".to_string())]);
        assert_fired(watcher).await;
    }
    assert_eq!(received_events(&mut parent), [(NodeChildrenChanged, "/".to_string())]);
}

pub async fn unrelated_changes_do_not_fire_a_watch(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, mut data) = client.get_data("/node").watch().await.unwrap();
    let (_, _, mut children) = client.get_children("/node").watch().await.unwrap();

    client.create("/node/child", b"").await.unwrap();
    assert_eq!(received_events(&mut data), []);
    assert_eq!(received_events(&mut children), [(NodeChildrenChanged, "/node".to_string())]);

    let (_, _, mut children) = client.get_children("/node").watch().await.unwrap();
    client.set_data("/node/child", b"").await.unwrap();
    client.create("/node/child/deep", b"").await.unwrap();
    client.set_acl("/node", &zk_proto::record::Acl::open()).await.unwrap();
    client.create("/nodes", b"").await.unwrap();
    assert_eq!((received_events(&mut data), received_events(&mut children)), (vec![], vec![]));
}

pub async fn a_request_that_fails_leaves_no_watch(context: TestContext) {
    let client = context.client().await;

    assert_eq!(error_code(client.get_data("/node").watch().await), ErrorCode::NoNode);
    assert_eq!(error_code(client.get_children("/node").watch().await), ErrorCode::NoNode);

    assert_eq!(context.watched_paths(client.session().unwrap()), Vec::<String>::new());
}

pub async fn the_event_of_an_own_write_comes_before_its_reply(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    for _ in 0..50 {
        let (_, stat, mut watcher) = client.get_data("/node").watch().await.unwrap();

        client.set_data("/node", b"").version(stat.version).await.unwrap();

        assert_eq!(received_events(&mut watcher), [(NodeDataChanged, "/node".to_string())]);
    }
}

pub async fn the_event_of_another_clients_write_comes_before_a_reply_that_shows_it(context: TestContext) {
    let servers = context.servers();
    let (reader, writer) = (context.connect(&servers).await, context.connect(&servers).await);
    writer.create("/node", b"").await.unwrap();
    let write = context.spawn(async move {
        for _ in 0..200 {
            writer.set_data("/node", b"").await?;
        }
        Ok::<_, Error>(())
    });

    let mut version = 0;
    while version < 200 {
        let (_, stat, mut watcher) = reader.get_data("/node").watch().await.unwrap();
        version = stat.version;
        let (_, later) = reader.get_data("/node").await.unwrap();
        let is_reported = !received_events(&mut watcher).is_empty();
        assert!(is_reported || later.version == version, "version {} is shown, {version} was watched", later.version);
    }
    in_time(write).await.unwrap();
}

pub async fn reading_and_watching_in_turn_ends_with_the_last_version(context: TestContext) {
    let servers = context.servers();
    let (reader, writer) = (context.connect(&servers).await, context.connect(&servers).await);
    writer.create("/node", b"").await.unwrap();
    let follow = context.spawn(async move {
        loop {
            let (_, stat, mut watcher) = reader.get_data("/node").watch().await?;
            if stat.version == 300 {
                return Ok::<_, Error>(());
            }
            watcher.changed().await?;
        }
    });

    for write in (0..300).map(|_| writer.set_data("/node", b"").send()).collect::<Vec<_>>() {
        in_time(write).await.unwrap();
    }

    in_time(follow).await.unwrap();
}

pub async fn two_watchers_of_one_path_both_get_the_event(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (_, _, mut first) = client.get_data("/node").watch().await.unwrap();
    let (_, _, mut second) = client.clone().get_data("/node").watch().await.unwrap();
    let below = client.chroot("/node").unwrap();
    let (_, mut third) = below.exists("/").watch().await.unwrap();

    client.set_data("/node", b"").await.unwrap();

    assert_eq!(next_event(&mut first).await, (NodeDataChanged, "/node".to_string()));
    assert_eq!(next_event(&mut second).await, (NodeDataChanged, "/node".to_string()));
    assert_eq!(next_event(&mut third).await, (NodeDataChanged, "/".to_string()));
}

pub async fn the_end_of_another_session_fires_like_a_deletion(context: TestContext) {
    let servers = context.servers();
    let (observer, owner) = (context.connect(&servers).await, context.connect(&servers).await);
    owner.create("/node", b"").ephemeral().await.unwrap();
    let (_, mut watcher) = observer.exists("/node").watch().await.unwrap();

    in_time(owner.close()).await;

    assert_eq!(next_event(&mut watcher).await, (NodeDeleted, "/node".to_string()));
}

pub async fn a_cancelled_wait_for_an_event_does_not_lose_it(context: TestContext) {
    let client = context.client().await;
    let (_, mut watcher) = client.exists("/node").watch().await.unwrap();
    for _ in 0..10 {
        assert_eq!(received_events(&mut watcher), []);
    }

    client.create("/node", b"").await.unwrap();

    assert_eq!(next_event(&mut watcher).await, (NodeCreated, "/node".to_string()));
}
