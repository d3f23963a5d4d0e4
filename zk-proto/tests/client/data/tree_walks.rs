//! A tree walk during concurrent changes.

use std::{assert_matches, time::Duration};

use tokio::time::sleep;
use zk_proto::{ErrorCode, ErrorKind, code::OpCode, recipes::TreeWalk};

use crate::support::edge_cases::cluster_and_two_clients;

#[tokio::test(start_paused = true)]
async fn a_walk_does_not_return_one_nodes_data_with_the_acl_of_its_successor() {
    let (cluster, client, operator) = cluster_and_two_clients().await;
    operator.create("/node", b"secret").await.unwrap();
    // The walk reads the data, but the server throttles its `getACL`, which the walk must retry.
    // Meanwhile, the node is replaced.
    cluster.throttle_request(OpCode::GetAcl);
    let mut walk = TreeWalk::new(&client, "/node").unwrap().with_acl();
    let replace = async {
        // In virtual time, this ends after the first replies and before the walk's retry.
        sleep(Duration::from_millis(1)).await;
        operator.multi().delete("/node", None).create("/node", b"public").await.unwrap();
    };

    let (walked, ()) = tokio::join!(walk.next(), replace);

    // The two replies have different `czxid`s, so the walk treats the node as deleted. It would
    // skip a descendant, but a deleted root is an error.
    assert_matches!(&walked, Some(Err(error)) if *error.kind() == ErrorKind::Server(ErrorCode::NoNode));
}
