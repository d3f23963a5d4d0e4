//! Walks while the server fails.

use zk_proto::{
    client::Client,
    code::OpCode,
    recipes::{BulkWrites, TreeWalk},
    request::Op,
};

use super::tree_walks::all;
use crate::conformance::{TestContext, in_time};

/// Creates nodes with this many children each, and returns the number of all nodes.
async fn create_tree(client: &Client, nodes: usize, children: usize) -> usize {
    let mut paths = vec!["/wide".to_owned()];
    for node in 0..nodes {
        paths.push(format!("/wide/{node}"));
        paths.extend((0..children).map(|child| format!("/wide/{node}/{child}")));
    }
    let count = paths.len();
    let mut writes = BulkWrites::new(client, paths.into_iter().map(|path| Op::create(path, b"data")));
    while let Some(written) = in_time(writes.next()).await {
        written.result.unwrap();
    }
    count
}

pub async fn a_walk_survives_lost_connections_and_sessions(context: TestContext) {
    let server = context.test_server();
    let client = context.connect(&server.address().to_string()).await;
    let count = create_tree(&client, 30, 100).await;

    for children_first in [false, true] {
        let mut walk = TreeWalk::new(&client, "/wide").unwrap();
        if children_first {
            walk = TreeWalk::new(&client.with_small_nodes(4), "/wide").unwrap().children_first();
        }
        let mut paths = Vec::new();
        while let Some(walked) = in_time(walk.next()).await {
            paths.push(walked.unwrap().path);
            match paths.len() {
                10 | 1_500 => server.cut_connections(),
                500 => server.expire_sessions(),
                _ => {}
            }
        }
        assert_eq!(paths.len(), count);
        paths.sort_unstable();
        paths.dedup();
        assert_eq!(paths.len(), count, "none comes twice");
    }
}

pub async fn requests_refused_by_a_busy_server_are_retried(context: TestContext) {
    let server = context.test_server();
    let client = context.connect(&server.address().to_string()).await;
    let count = create_tree(&client, 2, 3).await;
    for op in [OpCode::GetData, OpCode::GetChildren, OpCode::MultiRead] {
        server.throttle_request(op);
    }
    assert_eq!(all(TreeWalk::new(&client.with_small_nodes(4), "/wide").unwrap()).await.len(), count);
}
