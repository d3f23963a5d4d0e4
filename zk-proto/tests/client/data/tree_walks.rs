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

#[test]
fn the_filters_of_a_walk_and_of_a_tree_cache_add_up() {
    run(async |env| {
        for path in ["/t/a/x", "/t/b/x", "/t/c/x"] {
            ensure_path(&env.client, path, None).await.unwrap();
        }
        let except = |excluded: &'static str| move |path: &str| path != excluded;

        let mut walk = TreeWalk::new(&env.client, "/t").unwrap().filter(except("/t/a")).filter(except("/t/b"));
        let builder = TreeCache::builder(&env.client, "/t").unwrap();
        let builder = builder.accept(except("/t/a")).accept(except("/t/b"));
        let cache = builder.descend(except("/t/a")).descend(except("/t/b")).start();

        let mut walked = Vec::new();
        while let Some(node) = walk.next().await {
            walked.push(node.unwrap().path);
        }
        assert_eq!(walked, ["/t", "/t/c", "/t/c/x"]);
        let view = cache.synced().await.unwrap();
        let is_cached = |path: &&str| view.get(path).unwrap().is_some();
        assert_eq!(
            Vec::from_iter(["/t/a", "/t/a/x", "/t/b", "/t/b/x", "/t/c/x"].into_iter().filter(is_cached)),
            ["/t/c/x"]
        );
    });
}
