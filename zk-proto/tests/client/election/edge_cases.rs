//! A leader that is deposed while it proclaims.

use zk_proto::{ErrorCode, ErrorKind, recipes::LeaderLatch};

use crate::support::edge_cases::cluster_and_two_clients;

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_does_not_proclaim_in_its_successors_node() {
    let (_cluster, client, operator) = cluster_and_two_clients().await;
    // With a custom prefix, names have no unique id, so a successor's node can get the same path.
    let candidate = LeaderLatch::new(&client, "/election").unwrap().node_prefix("V_").unwrap().campaign();
    let term = candidate.gained().await.unwrap();
    operator.multi().delete(term.path(), None).create(term.path(), b"successor").await.unwrap();
    candidate.lost(&term).await;

    // `proclaim` writes to the leader's node. The path exists, but the client knows that the node
    // of its own term is gone.
    assert_eq!(candidate.proclaim(&term, b"deposed").await, Err(ErrorKind::Server(ErrorCode::NoNode).into()));
}
