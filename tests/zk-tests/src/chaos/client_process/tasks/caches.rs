//! Tasks that run caches, and record their contents once the writes have stopped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use zk_proto::recipes::{NodeCache, NodeState, TreeCache};

use super::{Phase, RecordedClient, Task};
use crate::chaos::history::Observation;
use crate::chaos::{REGISTERS, TREE};

/// How long a cache may take to show the final state. Taking longer is reported as a violation.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
const SYNC_ATTEMPTS: usize = 10;

/// Returns two tasks: one caches a tree, the other a node. Each records the contents of its cache
/// in `Phase::Compare`, when all writes have stopped.
pub(in crate::chaos::client_process) fn caches(client: &Arc<RecordedClient>) -> Vec<Task> {
    vec![Box::pin(cache_tree(client.clone())), Box::pin(cache_node(client.clone()))]
}

async fn cache_tree(client: Arc<RecordedClient>) {
    let Ok(cache) = TreeCache::new(&client.zk, TREE) else { return };
    wait_until_quiet(&client).await;
    let Ok(view) = client.zk.timeout(CATCH_UP_TIMEOUT, cache.synced()).await else {
        client.report_violation(format!("the cache of {TREE} failed or did not catch up within {CATCH_UP_TIMEOUT:?}"));
        return;
    };
    let mut nodes = BTreeMap::new();
    for (path, node) in view.iter() {
        match node {
            Ok(node) => _ = nodes.insert(path.to_owned(), (node.stat.czxid.0, node.stat.mzxid.0)),
            Err(error) => client.report_violation(format!("the cache of {TREE} cannot read a node: {error}")),
        }
    }
    client.record_observation(Observation::CacheContents {
        client_id: client.client_id,
        cache: TREE.to_owned(),
        nodes,
    });
}

async fn cache_node(client: Arc<RecordedClient>) {
    let path = format!("/chaos/reg/{}", client.client_id as usize % REGISTERS);
    let Ok(cache) = NodeCache::new(&client.zk, &path) else { return };
    wait_until_quiet(&client).await;
    let node_if_fresh = |view: &zk_proto::recipes::NodeView| (!view.is_stale).then(|| view.node.clone());
    let Ok(node) = client.zk.timeout(CATCH_UP_TIMEOUT, cache.when(node_if_fresh)).await else {
        client.report_violation(format!("the cache of {path} failed or did not catch up within {CATCH_UP_TIMEOUT:?}"));
        return;
    };
    let nodes = match node {
        NodeState::Present { stat, .. } => [(path.clone(), (stat.czxid.0, stat.mzxid.0))].into(),
        NodeState::Absent => BTreeMap::new(),
    };
    client.record_observation(Observation::CacheContents { client_id: client.client_id, cache: path, nodes });
}

/// Waits until all clients have stopped writing, and this client has received all watch events.
async fn wait_until_quiet(client: &RecordedClient) {
    while client.phase() < Phase::Compare {
        if client.zk.sleep(Duration::from_millis(100)).await.is_err() {
            return;
        }
    }
    // A `quorum_sync` makes the server apply all earlier writes. Their watch events arrive before
    // its reply.
    for _ in 0..SYNC_ATTEMPTS {
        if client.zk.quorum_sync().await.is_ok() {
            break;
        }
    }
    // Give the caches time to re-read the nodes that these events name.
    _ = client.zk.sleep(Duration::from_secs(1)).await;
}
