//! Caches of a tree on old servers, and of large trees.

use std::time::Instant;

use zk_proto::{
    client::Client,
    code::OpCode,
    metrics::Metrics,
    recipes::{CacheEvent, CacheEvents, ChildrenCache, TreeCache},
    request::{Create2, Op},
};

use crate::{
    TestServer,
    conformance::{TestContext, in_time},
};

pub async fn a_tree_is_followed_on_a_server_without_persistent_watches(context: TestContext) {
    // One server does not support persistent watches, the other sends their events in another form.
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
        let server = context.test_server();
        let client = context.connect(&server.address().to_string()).await;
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
        let mut whole = tree.snapshot();
        while whole.len() < count + 2 {
            whole = in_time(tree.changed(&whole)).await.unwrap();
        }

        let after = client.metrics();
        let cost = |op| answered_requests(&after, op) - answered_requests(&before, op);
        assert_eq!(
            (cost(OpCode::GetData), cost(OpCode::GetChildren2)),
            (2, 0),
            "of {count} children, one for each cache"
        );
        assert_eq!(view.len(), count + 1);
    }
}

/// Returns the number of answered requests of an operation. Reads count one by one, although
/// several may share a frame.
fn answered_requests(metrics: &Metrics, op: OpCode) -> u64 {
    metrics.operations.iter().find(|tally| tally.op == op).map_or(0, |tally| tally.ok + tally.errors)
}

/// Returns the next changes.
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

/// Creates a tree of 300 nodes with 233 children each.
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
    let server = context.test_server();
    let client = context.connect(&server.address().to_string()).await;
    let count = create_tree(&client).await;
    assert!(count > 1 << 16, "{count}");
    let session = client.session();

    for builder in
        [TreeCache::builder(&client, "/big"), TreeCache::builder(&client, "/big").map(|b| b.watch_each_node())]
    {
        let begun = Instant::now();
        let cache = builder.unwrap().start();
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
