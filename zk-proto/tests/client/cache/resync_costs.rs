//! What a reconnect costs a cache, with and without `with_small_nodes`.

use crate::prelude::*;

/// So few that a `ChildrenCache` watches each node.
const NODES: usize = 80;
const NODE_BYTES: usize = 1_000;
const DATA_BYTES: u64 = (NODES * NODE_BYTES) as u64;

#[derive(Debug)]
struct Cost {
    requests: usize,
    bytes_received: u64,
}

fn reconnect_cost<C>(version: Version, start_cache: impl FnOnce(&Client) -> C) -> Cost {
    let script = async |env: TestEnv| {
        env.connect().await;
        for index in 0..NODES {
            env.other_client.create(&format!("/t/{index}"), vec![0; NODE_BYTES]).parents().await.unwrap();
        }
        let _cache = start_cache(&env.client);
        env.wait_for_retries().await;
        let requests_before = env.requests().len();
        let bytes_before = env.client.metrics().bytes_received;

        env.drop_connection().await;
        env.wait_for_retries().await;

        Cost {
            requests: env.requests().len() - requests_before,
            bytes_received: env.client.metrics().bytes_received - bytes_before,
        }
    };
    run_unconnected(version, |builder| builder, script)
}

fn batching(client: &Client) -> Client {
    client.with_small_nodes(4096)
}

#[track_caller]
fn assert_compares_each_node(cost: Cost) {
    assert!(cost.requests >= NODES && cost.bytes_received < DATA_BYTES / 4, "{cost:?}");
}

#[test]
fn a_cache_that_watches_each_node_does_not_reread_unchanged_data() {
    let children = |client: &Client| ChildrenCache::new(&batching(client), "/t").unwrap();
    let tree = |client: &Client| TreeCache::builder(&batching(client), "/t").unwrap().watch_each_node().start();

    assert_compares_each_node(reconnect_cost(Version::V3_9, children));
    assert_compares_each_node(reconnect_cost(Version::V3_9, tree));
}

#[test]
fn a_cache_on_a_server_without_recursive_watches_does_not_reread_unchanged_data() {
    for version in [Version::V3_4, Version::V3_5] {
        assert_compares_each_node(reconnect_cost(version, |client| TreeCache::new(&batching(client), "/t").unwrap()));
    }
}

#[test]
fn batched_reads_trade_requests_for_traffic() {
    let plain = reconnect_cost(Version::V3_9, |client| TreeCache::new(client, "/t").unwrap());
    let batched = reconnect_cost(Version::V3_9, |client| TreeCache::new(&batching(client), "/t").unwrap());

    assert_compares_each_node(plain);
    assert!(batched.requests < NODES / 4 && batched.bytes_received > DATA_BYTES, "{batched:?}");
}
