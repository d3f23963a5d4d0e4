//! Conformance scenarios for persistent watches, alone and together with one-shot watches.
//!
//! Servers before 3.9 do not keep different kinds of watches on one path apart. The client must
//! still give each watcher its own events.

use std::time::{Duration, Instant};

use zk_proto::{
    AuthInfo,
    client::{Client, OneShotWatcher, Watcher},
    code::AddWatchMode::{Persistent, PersistentRecursive},
    record::Acl,
    session::WatchedEventKind::{self, NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted},
};

use crate::conformance::{TestContext, event_so_far, events_so_far, next_event, with_timeout};

#[track_caller]
fn assert_events<const N: usize>(watcher: &mut Watcher, expected: [(WatchedEventKind, &str); N]) {
    assert_eq!(events_so_far(watcher), expected.map(|(kind, path)| (kind, path.to_string())));
}

pub async fn a_recursive_watch_reports_every_descendant_and_no_list(context: TestContext) {
    let client = context.client().await;
    let mut recursive = client.add_watch("/node", PersistentRecursive).await.unwrap();

    client.create("/node", b"").await.unwrap();
    // This sibling only shares a prefix with `/node`, and must cause no event.
    client.create("/nodes", b"").await.unwrap();
    client.create("/node/a", b"").await.unwrap();
    // This child watch causes a `NodeChildrenChanged`, which must not reach `recursive`.
    let (_, _, children) = client.get_children("/node/a").watch().await.unwrap();
    client.create("/node/a/b", b"").await.unwrap();
    client.set_data("/node/a/b", b"").await.unwrap();
    client.delete("/node/a/b").await.unwrap();
    client.set_data("/node", b"").await.unwrap();

    assert_events(
        &mut recursive,
        [
            (NodeCreated, "/node"),
            (NodeCreated, "/node/a"),
            (NodeCreated, "/node/a/b"),
            (NodeDataChanged, "/node/a/b"),
            (NodeDeleted, "/node/a/b"),
            (NodeDataChanged, "/node"),
        ],
    );
    assert_eq!(event_so_far(children.changed()), Some((NodeChildrenChanged, "/node/a".to_string())));
}

pub async fn nested_recursive_watches_each_report_everything(context: TestContext) {
    let client = context.client().await;
    client.create("/a", b"").await.unwrap();
    let mut all = client.add_watch("/", PersistentRecursive).await.unwrap();
    let mut outer = client.add_watch("/a", PersistentRecursive).await.unwrap();
    let mut inner = client.add_watch("/a/b", PersistentRecursive).await.unwrap();
    let mut node = client.add_watch("/a/b", Persistent).await.unwrap();

    client.create("/a/b", b"").await.unwrap();
    client.create("/a/b/c", b"").await.unwrap();
    client.create("/d", b"").await.unwrap();

    assert_events(&mut all, [(NodeCreated, "/a/b"), (NodeCreated, "/a/b/c"), (NodeCreated, "/d")]);
    assert_events(&mut outer, [(NodeCreated, "/a/b"), (NodeCreated, "/a/b/c")]);
    // These two share a path, so only the event that both kinds get is checked here. See
    // `both_kinds_of_persistent_watches_work_on_one_path_in_either_order` for the others.
    assert_eq!(events_so_far(&mut inner).first(), Some(&(NodeCreated, "/a/b".to_string())));
    assert_eq!(events_so_far(&mut node).first(), Some(&(NodeCreated, "/a/b".to_string())));
}

pub async fn a_persistent_watch_stays_when_one_shot_ones_on_its_path_fire(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let mut persistent = client.add_watch("/node", Persistent).await.unwrap();

    for _ in 0..3 {
        let (_, _, data) = client.get_data("/node").watch().await.unwrap();
        let (_, _, children) = client.get_children("/node").watch().await.unwrap();
        let (path, _) = client.create("/node/child-", b"").sequential().await.unwrap();
        client.set_data("/node", b"").await.unwrap();
        client.set_data("/node", b"").await.unwrap();
        client.delete(&path).await.unwrap();

        assert_eq!(event_so_far(data.changed()), Some((NodeDataChanged, "/node".to_string())));
        assert_eq!(event_so_far(children.changed()), Some((NodeChildrenChanged, "/node".to_string())));
        assert_events(
            &mut persistent,
            [
                (NodeChildrenChanged, "/node"),
                (NodeDataChanged, "/node"),
                (NodeDataChanged, "/node"),
                (NodeChildrenChanged, "/node"),
            ],
        );
    }
}

pub async fn a_recursive_watch_stays_when_one_shot_ones_on_its_path_fire(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let mut recursive = client.add_watch("/node", PersistentRecursive).await.unwrap();

    let (_, _, data) = client.get_data("/node").watch().await.unwrap();
    // A one-shot watch that is dropped before it fires must not disturb the other two.
    let (_, exists) = client.exists("/node").watch().await.unwrap();
    drop(exists);
    client.set_data("/node", b"").await.unwrap();
    client.set_data("/node", b"").await.unwrap();
    client.create("/node/child", b"").await.unwrap();

    assert_eq!(event_so_far(data.changed()), Some((NodeDataChanged, "/node".to_string())));
    let expected = [(NodeDataChanged, "/node"), (NodeDataChanged, "/node"), (NodeCreated, "/node/child")];
    assert_events(&mut recursive, expected);
}

/// A *hidden* child is one that the client may not read. Creating one must fire the watches on the
/// parent's child list, even if the parent also has a recursive watch. A server may withhold the
/// recursive watch's event for a hidden child, so the client cannot derive `NodeChildrenChanged`
/// from that event.
pub async fn a_recursive_watch_takes_no_hidden_child_from_a_watch_on_the_list(context: TestContext) {
    let servers = context.servers();
    let client = context.connect(&servers).await;
    let other = context.connect(&servers).await;
    with_timeout(other.add_auth(AuthInfo::digest("bob", "secret"))).await.unwrap();

    // The recursive watch is set first.
    {
        client.create("/a", b"").await.unwrap();
        let recursive = client.add_watch("/a", PersistentRecursive).await.unwrap();
        let child_watches = ChildWatches::set(&client, "/a").await;
        child_watches.assert_hidden_children_fire(&other, "/a").await;
        drop(recursive);
    }

    // The recursive watch is set last.
    client.create("/b", b"").await.unwrap();
    let child_watches = ChildWatches::set(&client, "/b").await;
    let _recursive = client.add_watch("/b", PersistentRecursive).await.unwrap();
    child_watches.assert_hidden_children_fire(&other, "/b").await;
}

struct ChildWatches {
    persistent: Watcher,
    one_shot: OneShotWatcher,
}

impl ChildWatches {
    async fn set(client: &Client, node: &str) -> Self {
        let (_, _, one_shot) = client.get_children(node).watch().await.unwrap();
        let persistent = client.add_watch(node, Persistent).await.unwrap();
        Self { persistent, one_shot }
    }

    /// Creates three children that only `creator` may read. The persistent watch must fire for
    /// each, and the one-shot watch for the first.
    async fn assert_hidden_children_fire(mut self, creator: &Client, node: &str) {
        for number in 0..3 {
            creator.create(&format!("{node}/hidden-{number}"), b"").acl(&Acl::creator_all()).await.unwrap();
            assert_eq!(next_event(self.persistent.recv()).await, (NodeChildrenChanged, node.to_string()));
        }
        assert_eq!(next_event(self.one_shot.changed()).await, (NodeChildrenChanged, node.to_string()));
    }
}

/// On a server before 3.9, a `removeWatches` for a dropped one-shot watch would also affect the
/// persistent watch on its path. The persistent watcher must still get data and child events.
pub async fn a_dropped_one_shot_watch_leaves_the_persistent_one_on_its_path(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let mut persistent = client.add_watch("/node", Persistent).await.unwrap();

    drop(client.get_data("/node").watch().await.unwrap());
    drop(client.get_children("/node").watch().await.unwrap());
    // This one is dropped without waiting for its reply.
    drop(client.get_data("/node").watch().send());
    // A round trip, so that a wrongly sent `removeWatches` would take effect before the changes.
    client.sync("/").await.unwrap();
    client.set_data("/node", b"").await.unwrap();
    client.create("/node/child", b"").await.unwrap();

    assert_events(&mut persistent, [(NodeDataChanged, "/node"), (NodeChildrenChanged, "/node")]);
}

pub async fn both_kinds_of_persistent_watches_work_on_one_path_in_either_order(context: TestContext) {
    let client = context.client().await;
    {
        client.create("/a", b"").await.unwrap();
        let mut persistent = client.add_watch("/a", Persistent).await.unwrap();
        let mut recursive = client.add_watch("/a", PersistentRecursive).await.unwrap();
        assert_each_gets_its_events(&client, "/a", &mut persistent, &mut recursive).await;
    }

    client.create("/b", b"").await.unwrap();
    let mut recursive = client.add_watch("/b", PersistentRecursive).await.unwrap();
    let mut persistent = client.add_watch("/b", Persistent).await.unwrap();
    assert_each_gets_its_events(&client, "/b", &mut persistent, &mut recursive).await;
}

async fn assert_each_gets_its_events(client: &Client, node: &str, persistent: &mut Watcher, recursive: &mut Watcher) {
    let child = format!("{node}/child");
    for _ in 0..2 {
        client.create(&child, b"").await.unwrap();
        client.set_data(node, b"").await.unwrap();
        client.delete(&child).await.unwrap();

        assert_events(persistent, [(NodeChildrenChanged, node), (NodeDataChanged, node), (NodeChildrenChanged, node)]);
        assert_events(recursive, [(NodeCreated, &*child), (NodeDataChanged, node), (NodeDeleted, &*child)]);
    }
}

/// A recursive watch misses no event while one-shot watches on its path are set and dropped.
pub async fn one_shot_watches_take_no_event_from_a_persistent_watch(context: TestContext) {
    const CHILDREN: usize = 250;
    // Scenarios also run through a proxy that forwards single bytes. The writes can then take
    // minutes, so the writer stops early.
    const WRITER_TIME_LIMIT: Duration = Duration::from_secs(20);
    let servers = context.servers();
    let client = context.connect(&servers).await;
    let other = context.connect(&servers).await;
    client.create("/node", b"").await.unwrap();
    let mut recursive = client.add_watch("/node", PersistentRecursive).await.unwrap();
    let writer = context.spawn(async move {
        let begin = Instant::now();
        let mut created = 0;
        while created < CHILDREN && begin.elapsed() < WRITER_TIME_LIMIT {
            let path = format!("/node/{created}");
            other.create(&path, b"").await.unwrap();
            // Keeps the list of children short, because it is read again and again.
            other.delete(&path).await.unwrap();
            created += 1;
        }
        created
    });

    let mut reported = 0;
    while !writer.is_finished() {
        drop(client.get_data("/node").watch().await.unwrap());
        drop(client.get_children("/node").watch().await.unwrap());
        reported += events_so_far(&mut recursive).len();
    }
    // All events of earlier changes come before this reply.
    client.sync("/node").await.unwrap();
    reported += events_so_far(&mut recursive).len();

    assert_eq!(reported, 2 * writer.await, "expected a create and a delete event for each child");
}
