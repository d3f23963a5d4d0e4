//! Conformance scenarios for [`TreeCache`], both with one recursive watch and with one-shot watches
//! on each node.
//!
//! Expected events are written `+path=data` (added), `*path=data` (updated) and `-path` (removed).
//! `synced` means that the cache has read all nodes, and `stale` that it may be out of date.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use zk_proto::{
    client::{Client, ErrorKind},
    code::OpCode,
    metrics::Metrics,
    recipes::{CacheEvent, CacheEvents, CacheView, CachedNode, ChildrenCache, TreeCache, TreeCacheBuilder},
    request::{Create2, Op, Version},
};

use crate::{
    Rng, TestServer,
    conformance::{TestContext, wait_until, with_timeout},
};

/// Returns a builder that uses a recursive watch, and one that watches each node.
fn builders_for_both_watch_kinds(client: &Client, root: &str) -> [TreeCacheBuilder; 2] {
    let builder = || TreeCache::builder(client, root).unwrap();
    [builder(), builder().watch_each_node()]
}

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

pub(super) async fn expect_events<const N: usize>(events: &mut CacheEvents, expected: [&str; N]) {
    for expected in expected {
        assert_eq!(format_event(with_timeout(events.next()).await.expect("the events have not ended")), expected);
    }
}

/// Waits until the cache shows a view that meets a condition, and is not stale.
async fn wait_for_view(cache: &TreeCache, is_met: impl Fn(&CacheView) -> bool) -> Arc<CacheView> {
    let mut view = with_timeout(cache.synced()).await.unwrap();
    while view.is_stale() || !is_met(&view) {
        view = with_timeout(cache.changed(&view)).await.unwrap();
    }
    view
}

async fn create_nodes<const N: usize>(client: &Client, nodes: [&str; N]) {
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
    for builder in builders_for_both_watch_kinds(&client, "/root") {
        create_nodes(&other, ["/root", "/root/a", "/root/a/b", "/root/a-b"]).await;
        let cache = builder.start();
        let mut events = cache.events();
        // Paths sort by their bytes, and `-` comes before `/`.
        expect_events(&mut events, ["+/root=", "+/root/a=", "+/root/a-b=", "+/root/a/b=", "synced"]).await;

        other.set_data("/root/a/b", b"1").await.unwrap();
        expect_events(&mut events, ["*/root/a/b=1"]).await;
        other.create("/root/a/b/c", b"2").await.unwrap();
        expect_events(&mut events, ["+/root/a/b/c=2"]).await;
        assert_eq!(cache.children("/root").unwrap(), ["a", "a-b"]);
        assert!(cache.children("/root/a-b").unwrap().is_empty());
        assert_eq!(cache.get("/root/a/b").unwrap().unwrap().data, "1");
        // Deletes the whole tree at once. Each child must be reported before its parent.
        let all = ["/root/a/b/c", "/root/a/b", "/root/a-b", "/root/a", "/root"];
        let deletions = all.map(|path| Op::Delete(zk_proto::request::Delete { path, version: Version::Any }));
        let mut multi = other.multi();
        for deletion in deletions {
            multi = multi.op(deletion);
        }
        multi.await.unwrap();

        let mut event_positions = BTreeMap::new();
        for position in 0..all.len() {
            event_positions.insert(format_event(with_timeout(events.next()).await.unwrap()), position);
        }
        assert_eq!(event_positions.len(), all.len());
        for (child, parent) in
            [("/root/a/b/c", "/root/a/b"), ("/root/a/b", "/root/a"), ("/root/a-b", "/root"), ("/root/a", "/root")]
        {
            assert!(
                event_positions[&format!("-{child}")] < event_positions[&format!("-{parent}")],
                "{event_positions:?}"
            );
        }
    }
}

pub async fn a_cache_contains_only_the_selected_nodes(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    create_nodes(&other, ["/root", "/root/a", "/root/a/b", "/root/a/b/c", "/root/closed", "/root/closed/x"]).await;
    for (depth, expected) in [(0, vec!["/root"]), (1, vec!["/root", "/root/a", "/root/closed"])] {
        for builder in builders_for_both_watch_kinds(&client, "/root") {
            let cache = builder.max_depth(depth).start();
            assert_eq!(paths(&with_timeout(cache.synced()).await.unwrap()), expected);
        }
    }
    for builder in builders_for_both_watch_kinds(&client, "/root") {
        // If `accept` rejects a node, the cache omits it but keeps its descendants. If `descend`
        // rejects a node, the cache keeps it but omits its descendants.
        let builder = builder.accept(|path| path != "/root/a").descend(|path| path != "/root/closed");
        let cache = builder.without_data().start();
        let expected = ["/root", "/root/a/b", "/root/a/b/c", "/root/closed"];
        assert_eq!(paths(&with_timeout(cache.synced()).await.unwrap()), expected);
        // The cache must ignore the first two writes. The third gives the test a change to wait
        // for.
        other.create("/root/closed/y", b"").await.unwrap();
        other.set_data("/root/a", b"").await.unwrap();
        other.create("/root/a/d", b"seen").await.unwrap();

        let view = wait_for_view(&cache, |view| view.get("/root/a/d").unwrap().is_some()).await;

        assert_eq!(paths(&view), ["/root", "/root/a/b", "/root/a/b/c", "/root/a/d", "/root/closed"]);
        let seen = view.get("/root/a/d").unwrap().unwrap();
        assert_eq!(seen.data.len(), 0, "only the Stat is cached");
        assert_eq!(seen.stat.data_length, 4, "only the Stat is cached");
        // Restore the tree for the next builder.
        other.delete("/root/a/d").await.unwrap();
        other.delete("/root/closed/y").await.unwrap();
    }
}

pub async fn a_whole_chroot_is_followed_from_its_root(context: TestContext) {
    let client = context.client().await;
    for builder in builders_for_both_watch_kinds(&client, "/") {
        let cache = builder.start();
        let mut events = cache.events();
        expect_events(&mut events, ["+/=", "synced"]).await;
        create_nodes(&client, ["/a", "/a/b"]).await;
        expect_events(&mut events, ["+/a=", "+/a/b="]).await;
        client.delete("/a/b").await.unwrap();
        client.delete("/a").await.unwrap();
        expect_events(&mut events, ["-/a/b", "-/a"]).await;
    }
}

/// A copy of the tree that is built from a cache's events alone.
type ReplayedTree = BTreeMap<Arc<str>, Arc<CachedNode>>;

/// Makes random edits and cuts the connection at random. With either kind of watch, the cache must
/// converge on the real tree, and its events must add up to its view.
pub async fn both_kinds_of_caches_match_the_tree_after_any_edits(context: TestContext) {
    const EDITS: usize = 400;
    let proxied = context.line();
    let client = context.connect(&proxied.through).await;
    let other = context.client().await;
    let caches = builders_for_both_watch_kinds(&client, "/root").map(TreeCacheBuilder::start);
    let mut streams = caches.each_ref().map(TreeCache::events);
    let mut replays: [ReplayedTree; 2] = Default::default();
    // The data that the server has at each path.
    let mut model: BTreeMap<String, String> = BTreeMap::new();
    let mut rng = Rng::new(7);
    for edit in 0..EDITS {
        edit_random_node(&other, &mut rng, &mut model, edit.to_string()).await;
        if rng.once_in(60) {
            proxied.proxy.cut();
        }
        let is_checkpoint = edit % 20 == 0 || edit + 1 == EDITS;
        if !is_checkpoint {
            continue;
        }
        for ((cache, events), replay) in caches.iter().zip(&mut streams).zip(&mut replays) {
            let view = wait_for_view(cache, |view| matches_model(view, &model)).await;
            replay_events_up_to(&view, events, replay).await;
        }
    }
    assert!(model.len() > 3, "{model:?}");
}

fn matches_model(view: &CacheView, model: &BTreeMap<String, String>) -> bool {
    let nodes =
        view.iter().map(|(path, node)| (path.to_owned(), String::from_utf8_lossy(&node.unwrap().data).into_owned()));
    nodes.eq(model.clone())
}

/// Applies events to `replay` until it equals `view`. Times out if an event that it needs is
/// missing.
async fn replay_events_up_to(view: &CacheView, events: &mut CacheEvents, replay: &mut ReplayedTree) {
    while !replay.iter().map(|(path, node)| (&**path, Ok(node))).eq(view.iter()) {
        apply_event(replay, with_timeout(events.next()).await.unwrap());
    }
}

/// Tries to create, set or delete a random node at or below `/root`, and updates `model` to match.
async fn edit_random_node(client: &Client, rng: &mut Rng, model: &mut BTreeMap<String, String>, data: String) {
    enum Edit {
        Written,
        Deleted,
    }
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let mut path = "/root".to_owned();
    for _ in 0..rng.between(0, 3) {
        path = format!("{path}/{}", rng.choose(&NAMES));
    }
    let outcome = match rng.below(3) {
        0 => client.create(&path, data.as_bytes()).await.map(|_| Edit::Written),
        1 => client.set_data(&path, data.as_bytes()).await.map(|_| Edit::Written),
        _ => client.delete(&path).await.map(|()| Edit::Deleted),
    };
    match outcome {
        Ok(Edit::Written) => _ = model.insert(path, data),
        Ok(Edit::Deleted) => _ = model.remove(&path),
        // A random edit is often impossible, for example because the parent is missing.
        Err(error) if matches!(error.kind(), ErrorKind::Server(_)) => {}
        Err(error) => panic!("{error}"),
    }
}

/// Applies an event to a copy of the tree, and asserts that both agree on the node's previous
/// state.
fn apply_event(replay: &mut ReplayedTree, event: CacheEvent) {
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
    create_nodes(&client, ["/root", "/root/a"]).await;
    let all_builders = ["/root", "/absent"].into_iter().flat_map(|root| builders_for_both_watch_kinds(&client, root));
    let caches: Vec<_> = all_builders.map(TreeCacheBuilder::start).collect();
    // Two caches of `/root`, then two of `/absent`.
    for (cache, has_root) in caches.iter().zip([true, true, false, false]) {
        assert_eq!(with_timeout(cache.synced()).await.unwrap().has_root(), has_root);
    }
    assert_eq!(client.exists("/absent").await.unwrap(), None, "a cache creates no node");
    assert!(!context.watched_paths(session).is_empty());

    drop(caches);

    wait_until(|| context.watched_paths(session).is_empty()).await;
    with_timeout(Client::close(&client)).await.unwrap();
}

pub async fn a_tree_is_followed_on_a_server_without_persistent_watches(context: TestContext) {
    let old_server = TestServer::builder().options(|options| {
        options.persistent_watches = false;
        options.optimized_watches = false;
    });
    assert_cache_follows_tree(&context, &old_server.start().unwrap()).await;

    // ZooKeeper's `WatchManagerOptimized` answers `addWatch` with a marshalling error.
    let optimized_server = TestServer::builder().options(|options| {
        options.persistent_watches = true;
        options.optimized_watches = true;
    });
    assert_cache_follows_tree(&context, &optimized_server.start().unwrap()).await;
}

async fn assert_cache_follows_tree(context: &TestContext, server: &TestServer) {
    let client = context.connect(&server.address().to_string()).await;
    client.create("/root", b"").await.unwrap();
    client.create("/root/a", b"").await.unwrap();
    let cache = TreeCache::new(&client, "/root").unwrap();
    let mut events = cache.events();

    // An old server closes the connection when it gets `addWatch`. The session survives, and the
    // cache falls back to one-shot watches.
    assert_eq!(with_timeout(cache.synced()).await.unwrap().len(), 2);
    let session = client.session();
    let initial = next_changes(&mut events, 2).await;
    client.create("/root/b", b"1").await.unwrap();
    client.set_data("/root/a", b"2").await.unwrap();
    let mut changes = next_changes(&mut events, 2).await;

    changes.sort_unstable();
    assert_eq!(initial, ["+/root", "+/root/a"]);
    assert_eq!(changes, ["*/root/a", "+/root/b"]);
    assert_eq!(client.session(), session);
}

/// A cache must read only the new child. Listing or rereading the siblings would make the cost of
/// each change grow with their number.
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
        with_timeout(children.synced()).await.unwrap();
        with_timeout(tree.synced()).await.unwrap();
        let before = client.metrics();

        client.create(&format!("{parent}/new"), b"1").await.unwrap();
        let mut view = children.snapshot().unwrap();
        while view.get("new").unwrap().is_none() {
            view = with_timeout(children.changed(&view)).await.unwrap();
        }
        let mut tree_view = tree.snapshot().unwrap();
        // The tree also contains the parent and the new child.
        while tree_view.len() < count + 2 {
            tree_view = with_timeout(tree.changed(&tree_view)).await.unwrap();
        }

        let after = client.metrics();
        let cost = |op| answered_requests(&after, op) - answered_requests(&before, op);
        assert_eq!(cost(OpCode::GetData), 2, "{count} children: one read for each cache");
        // The event of a recursive watch names the new child, so neither cache needs a child list.
        assert_eq!(cost(OpCode::GetChildren2), 0, "{count} children");
        assert_eq!(view.len(), count + 1);
    }
}

/// Returns the number of answered requests of an operation. Each read in a batch counts separately.
fn answered_requests(metrics: &Metrics, op: OpCode) -> u64 {
    metrics.operations.iter().find(|tally| tally.op == op).map_or(0, |tally| tally.ok + tally.errors)
}

/// Returns the next `count` node events as `+path`, `*path` or `-path`. Skips other events.
async fn next_changes(events: &mut CacheEvents, count: usize) -> Vec<String> {
    let mut reported = Vec::new();
    while reported.len() < count {
        match with_timeout(events.next()).await.unwrap() {
            CacheEvent::Added { path, .. } => reported.push(format!("+{path}")),
            CacheEvent::Updated { path, .. } => reported.push(format!("*{path}")),
            CacheEvent::Removed { path, .. } => reported.push(format!("-{path}")),
            _ => {}
        }
    }
    reported
}

/// Creates a tree of somewhat more than 2^16 nodes at `/big`, and returns their number.
async fn create_large_tree(client: &Client) -> usize {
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

/// Caches a tree of more than 2^16 nodes. Curator's 16-bit counter overflowed on such trees, so its
/// cache was never complete (CURATOR-690).
pub async fn more_nodes_than_16_bits_count_are_read_and_followed(context: TestContext) {
    let (_server, client) = context.test_server_and_client().await;
    let count = create_large_tree(&client).await;
    assert!(count > 1 << 16, "{count}");
    let session = client.session();

    for builder in builders_for_both_watch_kinds(&client, "/big") {
        let begun = Instant::now();
        let cache = builder.start();
        let view = with_timeout(cache.synced()).await.unwrap();
        assert_eq!(view.len(), count);
        eprintln!("{count} nodes are read in {:?}", begun.elapsed());

        // A new event stream first reports every node that is already cached.
        let mut events = cache.events();
        let mut reported = 0;
        while !matches!(with_timeout(events.next()).await, Some(CacheEvent::Synced { .. })) {
            reported += 1;
        }
        assert_eq!(reported, count);
        // The last node that `create_large_tree` has created.
        client.set_data("/big/299/232", b"last").await.unwrap();
        let changed = with_timeout(events.next()).await.unwrap();
        assert_eq!(changed.path(), Some("/big/299/232"));
    }
    // The load has not made the session expire.
    assert_eq!(client.session(), session);
}
