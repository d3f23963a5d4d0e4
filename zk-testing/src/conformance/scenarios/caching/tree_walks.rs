//! Conformance scenarios for [`TreeWalk`], which reads a whole tree once.

use std::assert_matches;

use zk_proto::{
    acl::Perms,
    client::{Client, ErrorKind},
    code::{ErrorCode, OpCode},
    recipes::{BulkWrites, TreeWalk, WalkedNode, ensure_path},
    record::Acl,
    request::Op,
};

use crate::{
    TestServer,
    conformance::{TestContext, with_timeout},
};

/// The leaves of the test tree. `/tree-top` shares a prefix with `/tree`, but is outside of it.
///
/// Two names test the order. `a-b` must follow all of `a`'s subtree, although `-` sorts before `/`,
/// and `é` is not ASCII.
const PATHS: [&str; 6] = ["/tree/a/x", "/tree/a/y/z", "/tree/a-b", "/tree/b", "/tree/é", "/tree-top"];

/// Creates `PATHS` and their ancestors. Each leaf has its own path as data.
async fn create_tree(client: &Client) {
    for path in PATHS {
        ensure_path(client, path, None).await.unwrap();
        client.set_data(path, path.as_bytes()).await.unwrap();
    }
}

async fn collect<N>(mut walk: TreeWalk<N>) -> Vec<WalkedNode<N>> {
    let mut walked = Vec::new();
    while let Some(node) = with_timeout(walk.next()).await {
        walked.push(node.unwrap());
    }
    assert!(with_timeout(walk.next()).await.is_none(), "a finished walk returns no more nodes");
    walked
}

fn paths<N>(walked: &[WalkedNode<N>]) -> Vec<&str> {
    walked.iter().map(|node| &*node.path).collect()
}

pub async fn nodes_come_before_their_children_and_by_name(context: TestContext) {
    let client = context.client().await;
    create_tree(&client).await;

    let walked = collect(TreeWalk::new(&client, "/tree").unwrap()).await;

    let expected = ["/tree", "/tree/a", "/tree/a/x", "/tree/a/y", "/tree/a/y/z", "/tree/a-b", "/tree/b", "/tree/é"];
    assert_eq!(paths(&walked), expected);
    assert_eq!(walked.iter().map(|node| node.depth).collect::<Vec<_>>(), [0, 1, 2, 2, 3, 1, 1, 1]);
    // `is_last` marks the last node among its siblings.
    let last: Vec<_> = walked.iter().filter(|node| node.is_last).map(|node| &*node.path).collect();
    assert_eq!(last, ["/tree", "/tree/a/y", "/tree/a/y/z", "/tree/é"]);
    for node in &walked {
        let (data, stat) = client.get_data(&node.path).await.unwrap();
        let read = node.node.as_ref().unwrap();
        assert_eq!(read.data.clone().unwrap_or_default(), data, "{}", node.path);
        assert_eq!(read.stat, stat, "{}", node.path);
    }
    let stats = collect(TreeWalk::new(&client, "/tree").unwrap().stats_only()).await;
    assert_eq!(paths(&stats), expected);
    for (stat, node) in stats.iter().zip(&walked) {
        assert_eq!(stat.node.as_ref().unwrap(), &node.node.as_ref().unwrap().stat, "{}", node.path);
    }
}

pub async fn a_walk_can_go_children_first_skip_nodes_and_end_early(context: TestContext) {
    let client = context.client().await;
    create_tree(&client).await;
    let walk = || TreeWalk::new(&client, "/tree").unwrap();

    let children_first = collect(walk().paths_only().children_first()).await;
    let expected = ["/tree/a/x", "/tree/a/y/z", "/tree/a/y", "/tree/a", "/tree/a-b", "/tree/b", "/tree/é", "/tree"];
    assert_eq!(paths(&children_first), expected);

    let filtered = collect(walk().filter(|path| path != "/tree/a" && path != "/tree/é")).await;
    assert_eq!(paths(&filtered), ["/tree", "/tree/a-b", "/tree/b"]);
    // The only sibling after `/tree/b` was filtered out.
    assert!(filtered[2].is_last);

    assert_eq!(paths(&collect(walk().max_depth(1)).await), ["/tree", "/tree/a", "/tree/a-b", "/tree/b", "/tree/é"]);
    assert_eq!(paths(&collect(walk().paths_only().max_depth(0)).await), ["/tree"]);

    let with_acl = collect(walk().with_acl().max_depth(0)).await;
    let (node, acl) = with_acl[0].node.as_ref().unwrap();
    assert_eq!(node.stat.num_children, 4);
    assert_eq!(&acl[..], &[Acl::anyone(Perms::ALL)][..]);

    // The client still works after a walk is dropped halfway.
    let mut dropped = walk();
    with_timeout(dropped.next()).await.unwrap().unwrap().node.unwrap();
    drop(dropped);
    assert!(client.exists("/tree").await.unwrap().is_some());
}

pub async fn a_node_that_cannot_be_read_does_not_end_the_walk(context: TestContext) {
    let client = context.client().await;
    create_tree(&client).await;
    // This ACL lacks `READ`.
    client.set_acl("/tree/a", &[Acl::anyone(Perms::ADMIN)]).await.unwrap();

    for walked in [
        collect(TreeWalk::new(&client, "/tree").unwrap().paths_only()).await,
        collect(TreeWalk::new(&client, "/tree").unwrap().paths_only().children_first()).await,
    ] {
        let unreadable: Vec<_> = walked.iter().filter(|node| node.node.is_err()).collect();
        assert_eq!(&*unreadable[0].path, "/tree/a");
        assert_eq!(unreadable.len(), 1);
        assert_eq!(unreadable[0].node, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
        // The root and its four children.
        assert_eq!(walked.len(), 5, "the nodes below /tree/a should be left out");
    }
    let walked = collect(TreeWalk::new(&client, "/tree/a").unwrap()).await;
    assert_eq!(walked[0].node, Err(ErrorKind::Server(ErrorCode::NoAuth).into()), "the root of the walk is unreadable");
}

pub async fn a_walk_from_a_missing_node_is_an_error(context: TestContext) {
    let client = context.client().await;
    let missing = Some(Err(ErrorKind::Server(ErrorCode::NoNode).into()));
    let mut walk = TreeWalk::new(&client, "/missing").unwrap();
    assert_eq!(with_timeout(walk.next()).await, missing);
    assert_eq!(with_timeout(walk.next()).await, None);
    // A walk that needs neither data nor children must still notice that its root is missing.
    let mut walk = TreeWalk::new(&client, "/missing").unwrap().paths_only().max_depth(0);
    assert_eq!(
        with_timeout(walk.next()).await.map(|walked| walked.map(|_| ())),
        Some(Err(ErrorKind::Server(ErrorCode::NoNode).into()))
    );
    assert_matches!(TreeWalk::new(&client, "missing").unwrap_err().kind(), ErrorKind::Invalid(_));
}

/// Creates `nodes` nodes below `/wide`, with `children` children each, all with 4 bytes of data.
/// Returns the size of the tree.
async fn create_wide_tree(client: &Client, nodes: usize, children: usize) -> usize {
    let mut paths = vec!["/wide".to_owned()];
    for node in 0..nodes {
        paths.push(format!("/wide/{node}"));
        paths.extend((0..children).map(|child| format!("/wide/{node}/{child}")));
    }
    let count = paths.len();
    let mut writes = BulkWrites::new(client, paths.into_iter().map(|path| Op::create(path, b"data")));
    while let Some(written) = with_timeout(writes.next()).await {
        written.result.unwrap();
    }
    count
}

pub async fn a_walk_survives_lost_connections_and_sessions(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    let count = create_wide_tree(&client, 30, 100).await;

    assert_complete_despite_interruptions(&server, TreeWalk::new(&client, "/wide").unwrap(), count).await;

    // Declaring that no node exceeds 4 bytes makes a walk batch its reads.
    let batched = TreeWalk::new(&client.with_small_nodes(4), "/wide").unwrap().children_first();
    assert_complete_despite_interruptions(&server, batched, count).await;
}

/// Finishes `walk` through two disconnects and a session expiry. The walk must resend its lost
/// reads and keep its position: it returns all `count` nodes, each once, without an error.
async fn assert_complete_despite_interruptions<N>(server: &TestServer, mut walk: TreeWalk<N>, count: usize) {
    let mut paths = Vec::new();
    while let Some(walked) = with_timeout(walk.next()).await {
        paths.push(walked.unwrap().path);
        // Interrupts the walk three times on its way through about 3,000 nodes.
        match paths.len() {
            10 | 1_500 => server.cut_connections(),
            500 => server.expire_sessions(),
            _ => {}
        }
    }
    assert_eq!(paths.len(), count);
    paths.sort_unstable();
    paths.dedup();
    assert_eq!(paths.len(), count, "the walk returned a node twice");
}

pub async fn requests_refused_by_a_busy_server_are_retried(context: TestContext) {
    let (server, client) = context.test_server_and_client().await;
    let count = create_wide_tree(&client, 2, 3).await;
    // The server refuses the next request of each kind. `with_small_nodes` below makes the walk
    // batch its reads, so that it sends `multiRead` too.
    for op in [OpCode::GetData, OpCode::GetChildren, OpCode::MultiRead] {
        server.throttle_request(op);
    }
    assert_eq!(collect(TreeWalk::new(&client.with_small_nodes(4), "/wide").unwrap()).await.len(), count);
}
