//! Conformance scenarios for chroots: clients that see a node as `/`.

use std::assert_matches;

use zk_proto::{
    client::ErrorKind,
    code::{AddWatchMode::Persistent, CreateMode},
    path::CONFIG_NODE,
    request::{Create2, OpResult, ReadResult},
    session::WatchedEventKind::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted},
};

use crate::conformance::{TestContext, error_code, event_so_far, events_so_far};

pub async fn the_connect_string_sets_the_chroot(context: TestContext) {
    let path = context.chroot();
    let chrooted = context.client().await;
    let unrooted = context.connect(&context.address().to_string()).await;

    chrooted.create("/node", b"data").await.unwrap();

    assert_eq!(chrooted.root().as_str(), path);
    assert_eq!(unrooted.get_data(&format!("{path}/node")).await.unwrap().0, "data");
    assert_eq!(chrooted.get_children("/").await.unwrap().0.to_sorted(), ["node"]);
    assert_eq!(chrooted.get_data("/").await.unwrap().1, unrooted.get_data(path).await.unwrap().1);
}

pub async fn clients_of_one_session_can_have_different_chroots(context: TestContext) {
    let client = context.client().await;
    client.create("/app", b"").await.unwrap();
    let app = client.chroot("/app").unwrap();
    let deep = app.chroot("/deep").unwrap();

    app.create("/deep", b"").await.unwrap();
    let (path, stat) = deep.create("/node", b"").ephemeral().await.unwrap();

    assert_eq!(path, "/node");
    assert_eq!(client.exists("/app/deep/node").await.unwrap(), Some(stat));
    assert_eq!(app.session(), client.session());
    assert_eq!(deep.get_ephemerals("/").await.unwrap(), ["/node"]);
    assert_eq!(client.get_ephemerals("/").await.unwrap(), ["/app/deep/node"]);
    assert_eq!(client.chroot("/").unwrap().root(), client.root());
    assert_matches!(client.chroot("app").unwrap_err().kind(), ErrorKind::Invalid(_));
}

pub async fn an_ephemeral_chroot_is_listed_without_its_siblings(context: TestContext) {
    let client = context.client().await;
    for path in ["/app", "/apple"] {
        client.create(path, b"").ephemeral().await.unwrap();
    }

    assert_eq!(client.chroot("/app").unwrap().get_ephemerals("/").await.unwrap(), ["/"]);
    assert_eq!(client.chroot("/app").unwrap().get_ephemerals("/a").await.unwrap(), [""; 0]);
    assert_eq!(client.chroot("/ap").unwrap().get_ephemerals("/").await.unwrap(), [""; 0]);
}

/// A missing chroot must be created top-down: creating `/node` fails until the chroot `/app`
/// exists. The chrooted client can create it with `create("/")`, which the server receives as a
/// create of `/app`.
pub async fn a_missing_chroot_can_only_be_created_from_above(context: TestContext) {
    let client = context.client().await;
    let app = client.chroot("/app").unwrap();

    assert_eq!(app.create("/node", b"").await, Err(ErrorKind::NoChroot(app.root().clone()).into()));
    assert_eq!(app.exists("/").await.unwrap(), None);
    app.create("/", b"root").await.unwrap();

    assert_eq!(client.get_data("/app").await.unwrap().0, "root");
    // As without a chroot, a client cannot delete its own `/`.
    assert_eq!(error_code(app.delete("/").await), context.root_deletion_error());
}

/// The server reports these events for the full path of `/app`. Removing the chroot from that path
/// leaves an empty string, which the client must report as `/`.
pub async fn the_chroot_itself_can_be_watched(context: TestContext) {
    let client = context.client().await;
    let app = client.chroot("/app").unwrap();
    let (missing, absent) = app.exists("/").watch().await.unwrap();
    let mut persistent = app.add_watch("/", Persistent).await.unwrap();
    assert_eq!(missing, None);

    client.create("/app", b"").await.unwrap();
    let (_, _, data) = app.get_data("/").watch().await.unwrap();
    let (_, _, children) = app.get_children("/").watch().await.unwrap();
    client.set_data("/app", b"").await.unwrap();
    client.create("/app/child", b"").await.unwrap();
    client.delete("/app/child").await.unwrap();
    client.delete("/app").await.unwrap();

    let at_root = |kind| (kind, "/".to_string());
    assert_eq!(event_so_far(absent.changed()), Some(at_root(NodeCreated)));
    assert_eq!(event_so_far(data.changed()), Some(at_root(NodeDataChanged)));
    assert_eq!(event_so_far(children.changed()), Some(at_root(NodeChildrenChanged)));
    let all = [NodeCreated, NodeDataChanged, NodeChildrenChanged, NodeChildrenChanged, NodeDeleted];
    assert_eq!(events_so_far(&mut persistent), all.map(at_root));
}

pub async fn sequential_nodes_are_numbered_below_the_chroot(context: TestContext) {
    let client = context.client().await;
    client.create("/app", b"").await.unwrap();
    let app = client.chroot("/app").unwrap();

    // The number is appended to `/app/`. Appending it to `/app` would escape the chroot.
    let (path, _) = app.create("/", b"").sequential().await.unwrap();

    assert_eq!(path, "/0000000000");
    assert_eq!(client.get_children("/app").await.unwrap().0.to_sorted(), ["0000000000"]);
}

pub async fn paths_in_a_multi_and_its_results_are_relative_to_the_chroot(context: TestContext) {
    let client = context.client().await;
    client.create("/app", b"").await.unwrap();
    let app = client.chroot("/app").unwrap();

    let numbered = Create2::new("/n-", b"").mode(CreateMode::PersistentSequential);
    let container = Create2::new("/c", b"").mode(CreateMode::Container);
    let multi = app.multi().check("/", None).create("/a", b"1").create_with(numbered).create_with(container);
    let results = multi.await.unwrap();
    let read = app.multi_read().get_data("/a").get_children("/").await.unwrap();

    let paths: Vec<&str> = results
        .iter()
        .filter_map(|result| match result {
            OpResult::Created { path, .. } => Some(path.as_str()),
            _ => None,
        })
        .collect();
    // The sequence number is 1, because `/a` was the parent's first child.
    assert_eq!(paths, ["/a", "/n-0000000001", "/c"]);
    assert_matches!(&read[0], ReadResult::Data(node) if node.data.as_deref() == Some(b"1"));
    assert_matches!(&read[1], ReadResult::Children(children) if children.len() == 3);
}

pub async fn the_configuration_is_the_same_node_under_every_chroot(context: TestContext) {
    let client = context.client().await;
    let app = client.chroot("/app").unwrap();

    let (_, stat) = app.get_config().await.unwrap();
    let (_, _, watcher) = app.get_config().watch().await.unwrap();

    // The client never adds its chroot to `/zookeeper/config`, even in an ordinary request.
    assert_eq!(app.exists(CONFIG_NODE).await.unwrap(), Some(stat));
    // `watched_paths` asks the server (`wchc`), so it shows the path that the client really sent.
    assert_eq!(context.watched_paths(client.session().unwrap()), [CONFIG_NODE]);
    drop(watcher);
}
