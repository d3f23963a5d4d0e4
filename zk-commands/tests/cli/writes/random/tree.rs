//! Snapshots of a server's nodes, and queries on their paths.

use crate::prelude::*;

pub(super) type Nodes = BTreeMap<String, NodeInfo>;

pub(super) fn nodes_of(server: &TestServer) -> Nodes {
    server.dump("/").into_iter().map(|node| (node.path.clone(), node)).collect()
}

pub(super) fn is_within(path: &str, root: &str) -> bool {
    relative_to(path, root).is_some()
}

/// Strips `root` from `path`: `/a/b` relative to `/a` is `/b`, and `/a` itself is `""`. Returns
/// `None` if `path` is outside `root`.
pub(super) fn relative_to<'a>(path: &'a str, root: &str) -> Option<&'a str> {
    let below = path.trim_end_matches('/').strip_prefix(root.trim_end_matches('/'))?;
    (below.is_empty() || below.starts_with('/')).then_some(below)
}

/// Returns the *copyable* nodes, which a copy of `root` includes, with their relative paths. Copies
/// skip ephemeral nodes and `/zookeeper`.
pub(super) fn copyable_nodes<'a>(nodes: &'a Nodes, root: &'a str) -> impl Iterator<Item = (&'a str, &'a NodeInfo)> {
    let is_copied = |node: &&NodeInfo| node.stat.ephemeral_owner.0 == 0 && !is_within(&node.path, "/zookeeper");
    nodes.values().filter(is_copied).filter_map(move |node| Some((relative_to(&node.path, root)?, node)))
}

/// Returns how many children were ever created. `cversion` is creates + deletes, and `num_children`
/// is creates - deletes, so their sum is twice the creates.
pub(super) fn sequence_counter(node: &NodeInfo) -> i32 {
    (node.stat.cversion + node.stat.num_children) / 2
}
