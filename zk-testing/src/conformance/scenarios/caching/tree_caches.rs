//! Conformance scenarios for [`TreeCache`], both with one recursive watch and with one-shot watches
//! on each node.
//!
//! Expected events are written `+path=data` (added), `*path=data` (updated) and `-path` (removed).

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use zk_proto::{
    client::{Client, Error},
    code::OpCode,
    metrics::Metrics,
    recipes::{CacheEvent, CacheEvents, CacheView, CachedNode, ChildrenCache, TreeCache, TreeCacheBuilder},
    request::{Create2, Op, Version},
};

use crate::{
    TestServer,
    conformance::{TestContext, in_time, wait_until},
    sim::Rng,
};

/// Returns a builder that uses a recursive watch, and one that watches each node.
fn builders(client: &Client, root: &str) -> [TreeCacheBuilder; 2] {
    let builder = || TreeCache::builder(client, root).unwrap();
    [builder(), builder().watch_each_node()]
}

/// Returns an event as text.
fn format_event(event: CacheEvent) -> String {
    match event {
        CacheEvent::Added { path, node } => format!("+{path}={}", String::from_utf8_lossy(&node.data)),
        CacheEvent::Updated { path, node, .. } => format!("*{path}={}", String::from_utf8_lossy(&node.data)),
        CacheEvent::Removed { path, .. } => format!("-{path}"),
        CacheEvent::Synced { .. } => "synced".to_owned(),
        CacheEvent::Stale => "stale".to_owned(),
        other => format!("{other:?}"),
    }
}

/// Asserts that these are the next events.
pub(super) async fn expect_events<const N: usize>(events: &mut CacheEvents, expected: [&str; N]) {
    for expected in expected {
        assert_eq!(format_event(in_time(events.next()).await.expect("the events have not ended")), expected);
    }
}

/// Waits until the cache shows a view that meets a condition, and is not stale.
async fn wait_for_view(cache: &TreeCache, is_met: impl Fn(&CacheView) -> bool) -> Arc<CacheView> {
    let mut view = cache.snapshot();
    while view.is_stale() || !is_met(&view) {
        view = in_time(cache.changed(&view)).await.unwrap();
    }
    view
}

async fn create<const N: usize>(client: &Client, nodes: [&str; N]) {
    for node in nodes {
        client.create(node, b"").await.unwrap();
    }
}

fn paths(view: &CacheView) -> Vec<&str> {
    view.iter().map(|(path, _)| path).collect()
}

pub async fn nodes_are_reported_parents_first_and_deletions_children_first(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    for builder in builders(&client, "/root") {
        create(&other, ["/root", "/root/a", "/root/a/b", "/root/a-b"]).await;
        let cache = builder.start();
        let mut events = cache.events();
        expect_events(&mut events, ["+/root=", "+/root/a=", "+/root/a-b=", "+/root/a/b=", "synced"]).await;

        other.set_data("/root/a/b", b"1").await.unwrap();
        expect_events(&mut events, ["*/root/a/b=1"]).await;
        other.create("/root/a/b/c", b"2").await.unwrap();
        expect_events(&mut events, ["+/root/a/b/c=2"]).await;
        assert_eq!(cache.children("/root"), ["a", "a-b"]);
        assert!(cache.children("/root/a-b").is_empty());
        assert_eq!(cache.get("/root/a/b").unwrap().data, "1");
        // Deletes the whole tree at once. Each child must be reported before its parent.
        let all = ["/root/a/b/c", "/root/a/b", "/root/a-b", "/root/a", "/root"];
        let deletions = all.map(|path| Op::Delete(zk_proto::request::Delete { path, version: Version::Any }));
        let mut multi = other.multi();
        for deletion in deletions {
            multi = multi.op(deletion);
        }
        multi.await.unwrap();

        let mut reported = BTreeMap::new();
        for position in 0..all.len() {
            reported.insert(format_event(in_time(events.next()).await.unwrap()), position);
        }
        assert_eq!(reported.len(), all.len());
        for (child, parent) in
            [("/root/a/b/c", "/root/a/b"), ("/root/a/b", "/root/a"), ("/root/a-b", "/root"), ("/root/a", "/root")]
        {
            assert!(reported[&format!("-{child}")] < reported[&format!("-{parent}")], "{reported:?}");
        }
    }
}

pub async fn a_cache_contains_only_the_selected_nodes(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    create(&other, ["/root", "/root/a", "/root/a/b", "/root/a/b/c", "/root/closed", "/root/closed/x"]).await;
    for (depth, expected) in [(0, vec!["/root"]), (1, vec!["/root", "/root/a", "/root/closed"])] {
        for builder in builders(&client, "/root") {
            let cache = builder.max_depth(depth).start();
            assert_eq!(paths(&in_time(cache.synced()).await.unwrap()), expected);
        }
    }
    for builder in builders(&client, "/root") {
        // `accept` omits a node but keeps its descendants; `descend` does the opposite.
        let builder = builder.accept(|path| path != "/root/a").descend(|path| path != "/root/closed");
        let cache = builder.without_data().start();
        let expected = ["/root", "/root/a/b", "/root/a/b/c", "/root/closed"];
        assert_eq!(paths(&in_time(cache.synced()).await.unwrap()), expected);
        other.create("/root/closed/y", b"").await.unwrap();
        other.set_data("/root/a", b"").await.unwrap();
        other.create("/root/a/d", b"seen").await.unwrap();

        let view = wait_for_view(&cache, |view| view.get("/root/a/d").is_some()).await;

        assert_eq!(paths(&view), ["/root", "/root/a/b", "/root/a/b/c", "/root/a/d", "/root/closed"]);
        let seen = view.get("/root/a/d").unwrap();
        assert_eq!(seen.data.len(), 0, "only the Stat is cached");
        assert_eq!(seen.stat.data_length, 4, "only the Stat is cached");
        other.delete("/root/a/d").await.unwrap();
        other.delete("/root/closed/y").await.unwrap();
    }
}

pub async fn a_whole_chroot_is_followed_from_its_root(context: TestContext) {
    let client = context.client().await;
    for builder in builders(&client, "/") {
        let cache = builder.start();
        let mut events = cache.events();
        expect_events(&mut events, ["+/=", "synced"]).await;
        create(&client, ["/a", "/a/b"]).await;
        expect_events(&mut events, ["+/a=", "+/a/b="]).await;
        client.delete("/a/b").await.unwrap();
        client.delete("/a").await.unwrap();
        expect_events(&mut events, ["-/a/b", "-/a"]).await;
    }
}

/// Makes random edits and cuts the connection at random. With either kind of watch, the cache must
/// converge on the real tree, and its events must add up to its view.
pub async fn both_kinds_of_caches_match_the_tree_after_any_edits(context: TestContext) {
    const EDITS: usize = 400;
    // `client` connects through a proxy that the test can cut. `other` connects directly.
    let line = context.line();
    let client = context.connect(&line.through).await;
    let other = context.client().await;
    let caches = builders(&client, "/root").map(TreeCacheBuilder::start);
    let mut streams = caches.each_ref().map(TreeCache::events);
    // For each cache, a copy of the tree that is built from its events alone.
    let mut replays: [BTreeMap<Arc<str>, Arc<CachedNode>>; 2] = Default::default();
    // The data that the server has at each path.
    let mut model: BTreeMap<String, String> = BTreeMap::new();
    let mut rng = Rng::new(7);
    for edit in 0..EDITS {
        edit_random_node(&other, &mut rng, &mut model, edit.to_string()).await;
        if rng.once_in(60) {
            line.proxy.cut();
        }
        let is_checkpoint = edit % 20 == 0 || edit + 1 == EDITS;
        if !is_checkpoint {
            continue;
        }
        let matches_model = |view: &CacheView| {
            let nodes =
                view.iter().map(|(path, node)| (path.to_owned(), String::from_utf8_lossy(&node.data).into_owned()));
            nodes.eq(model.clone())
        };
        for ((cache, events), replay) in caches.iter().zip(&mut streams).zip(&mut replays) {
            let view = wait_for_view(cache, matches_model).await;
            while !replay.iter().map(|(path, node)| (&**path, node)).eq(view.iter()) {
                apply(replay, in_time(events.next()).await.unwrap());
            }
        }
    }
    // The edits have built a tree that is not trivial.
    assert!(model.len() > 3, "{model:?}");
}

/// Tries to create, set or delete a random node at or below `/root`, and updates `model` to match.
async fn edit_random_node(client: &Client, rng: &mut Rng, model: &mut BTreeMap<String, String>, data: String) {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let mut path = "/root".to_owned();
    for _ in 0..rng.between(0, 3) {
        path = format!("{path}/{}", rng.choose(&NAMES));
    }
    // On success, the node's new data, or `None` if it was deleted.
    let outcome = match rng.below(3) {
        0 => client.create(&path, data.as_bytes()).await.map(|_| Some(data)),
        1 => client.set_data(&path, data.as_bytes()).await.map(|_| Some(data)),
        _ => client.delete(&path).await.map(|()| None),
    };
    match outcome {
        Ok(Some(data)) => _ = model.insert(path, data),
        Ok(None) => _ = model.remove(&path),
        // A random edit is often impossible, for example because the parent is missing.
        Err(Error::Server(_)) => {}
        Err(error) => panic!("{error}"),
    }
}

/// Applies an event to a copy of the tree, and asserts that both agree on the node's previous
/// state.
fn apply(replay: &mut BTreeMap<Arc<str>, Arc<CachedNode>>, event: CacheEvent) {
    match event {
        CacheEvent::Added { path, node } => assert_eq!(replay.insert(path, node), None),
        CacheEvent::Updated { path, old, node } => assert_eq!(replay.insert(path, node), Some(old)),
        CacheEvent::Removed { path, node } => assert_eq!(replay.remove(&path), Some(node)),
        _ => {}
    }
}

pub async fn dropped_caches_leave_no_watch(context: TestContext) {
    let client = context.client().await;
    let session = client.session().unwrap();
    create(&client, ["/root", "/root/a"]).await;
    let builders = ["/root", "/absent"].into_iter().flat_map(|root| builders(&client, root));
    let caches: Vec<_> = builders.map(TreeCacheBuilder::start).collect();
    for (cache, has_root) in caches.iter().zip([true, true, false, false]) {
        assert_eq!(in_time(cache.synced()).await.unwrap().has_root(), has_root);
    }
    assert_eq!(client.exists("/absent").await.unwrap(), None, "a cache creates no node");
    assert!(!context.watched_paths(session).is_empty());

    drop(caches);

    wait_until(|| context.watched_paths(session).is_empty()).await;
    in_time(Client::close(&client)).await;
}

pub async fn a_tree_is_followed_on_a_server_without_persistent_watches(context: TestContext) {
    // The old server does not know `addWatch`. The other imitates ZooKeeper's
    // `WatchManagerOptimized`, which answers it with a marshalling error.
    for is_old in [true, false] {
        let builder = TestServer::builder().options(move |options| {
            options.persistent_watches = !is_old;
            options.optimized_watches = !is_old;
        });
        let server = builder.start().unwrap();
        let client = context.connect(&server.address().to_string()).await;
        client.create("/root", b"").await.unwrap();
        client.create("/root/a", b"").await.unwrap();
        let cache = TreeCache::new(&client, "/root").unwrap();
        let mut events = cache.events();

        // An old server closes the connection over the unsupported request, and the session
        // continues.
        assert_eq!(in_time(cache.synced()).await.unwrap().len(), 2);
        let session = client.session();
        let first = next_changes(&mut events, 2).await;
        client.create("/root/b", b"1").await.unwrap();
        client.set_data("/root/a", b"2").await.unwrap();
        let mut then = next_changes(&mut events, 2).await;

        then.sort_unstable();
        assert_eq!(first, ["+/root", "+/root/a"]);
        assert_eq!(then, ["*/root/a", "+/root/b"]);
        assert_eq!(client.session(), session);
    }
}

pub async fn a_new_child_among_thousands_costs_one_read(context: TestContext) {
    for count in [200, 2_000] {
        let (_server, client) = context.test_server_and_client().await;
        let parent = format!("/{count}");
        client.create(&parent, b"").await.unwrap();
        let paths: Vec<String> = (0..count).map(|number| format!("{parent}/{number}")).collect();
        let ops = paths.iter().map(|path| Op::Create(Create2::new(path, b"1")));
        ops.fold(client.multi(), |multi, op| multi.op(op)).await.unwrap();
        let children = ChildrenCache::new(&client, &parent).unwrap();
        let tree = TreeCache::new(&client, &parent).unwrap();
        in_time(children.synced()).await.unwrap();
        in_time(tree.synced()).await.unwrap();
        let before = client.metrics();

        client.create(&format!("{parent}/new"), b"1").await.unwrap();
        let mut view = children.snapshot();
        while view.get("new").is_none() {
            view = in_time(children.changed(&view)).await.unwrap();
        }
        let mut tree_view = tree.snapshot();
        // The tree also contains the parent and the new child.
        while tree_view.len() < count + 2 {
            tree_view = in_time(tree.changed(&tree_view)).await.unwrap();
        }

        let after = client.metrics();
        let cost = |op| answered_requests(&after, op) - answered_requests(&before, op);
        assert_eq!(cost(OpCode::GetData), 2, "{count} children: one read for each cache");
        assert_eq!(cost(OpCode::GetChildren2), 0, "{count} children");
        assert_eq!(view.len(), count + 1);
    }
}

/// Returns the number of answered requests of an operation. Reads count one by one, although
/// several may share a frame.
fn answered_requests(metrics: &Metrics, op: OpCode) -> u64 {
    metrics.operations.iter().find(|tally| tally.op == op).map_or(0, |tally| tally.ok + tally.errors)
}

/// Returns the next `count` node events as `+path`, `*path` or `-path`. Skips other events.
async fn next_changes(events: &mut CacheEvents, count: usize) -> Vec<String> {
    let mut reported = Vec::new();
    while reported.len() < count {
        match in_time(events.next()).await.unwrap() {
            CacheEvent::Added { path, .. } => reported.push(format!("+{path}")),
            CacheEvent::Updated { path, .. } => reported.push(format!("*{path}")),
            CacheEvent::Removed { path, .. } => reported.push(format!("-{path}")),
            _ => {}
        }
    }
    reported
}

/// Creates a tree of somewhat more than 2^16 nodes at `/big`, and returns their number.
async fn create_tree(client: &Client) -> usize {
    const NODES: usize = 300;
    const CHILDREN: usize = 233;
    client.create("/big", b"").await.unwrap();
    let mut count = 1;
    for node in 0..NODES {
        let parent = format!("/big/{node}");
        let paths: Vec<String> = (0..CHILDREN).map(|child| format!("{parent}/{child}")).collect();
        let mut multi = client.multi().create(&parent, b"");
        for path in &paths {
            multi = multi.op(Op::Create(Create2::new(path, b"data")));
        }
        count += multi.await.unwrap().len();
    }
    count
}

/// CURATOR-690: with a counter of 16 bits, caches of larger trees were never complete.
pub async fn more_nodes_than_16_bits_count_are_read_and_followed(context: TestContext) {
    let (_server, client) = context.test_server_and_client().await;
    let count = create_tree(&client).await;
    assert!(count > 1 << 16, "{count}");
    let session = client.session();

    for builder in builders(&client, "/big") {
        let begun = Instant::now();
        let cache = builder.start();
        let view = in_time(cache.synced()).await.unwrap();
        assert_eq!(view.len(), count);
        eprintln!("{count} nodes are read in {:?}", begun.elapsed());

        let mut events = cache.events();
        let mut reported = 0;
        while !matches!(in_time(events.next()).await, Some(CacheEvent::Synced { .. })) {
            reported += 1;
        }
        assert_eq!(reported, count);
        client.set_data("/big/299/232", b"last").await.unwrap();
        let changed = in_time(events.next()).await.unwrap();
        assert_eq!(changed.path(), Some("/big/299/232"));
    }
    assert_eq!(client.session(), session);
}
