//! Reads the node of a `NodeCache` and sets a watch on it, whether or not it exists.

use super::NodeState;
use crate::{
    client::{Client, Error},
    code::ErrorCode,
    recipes::{
        cache::REQUEST_BYTES,
        support::{recheck::CheckedWatcher, revision::Revision},
    },
    record::Stat,
};

/// The result of a read, with the watch that it has set.
pub(super) enum NodeRead {
    Node(NodeState, CheckedWatcher),
    /// The client may not read the node, but may watch it.
    Denied(Error, CheckedWatcher),
}

/// `cached` is the state before a reconnect. If its data is larger than an extra request, an
/// `exists` first checks whether it is still current.
pub(super) async fn read(client: &Client, path: &str, cached: Option<NodeState>) -> Result<NodeRead, Error> {
    // Keeps the node watched until the loop below has set its own watch.
    let _exists_watcher = match cached {
        Some(NodeState::Present { data, stat: known }) if data.len() > REQUEST_BYTES => {
            let (stat, watcher) = client.exists(path).watch().await?;
            let is_same = |stat: &Stat| Revision::of(stat) == Revision::of(&known) && stat.aversion == known.aversion;
            if let Some(stat) = stat.filter(is_same) {
                let watcher = CheckedWatcher::of_cached(client, path, Some(stat), watcher);
                return Ok(NodeRead::Node(NodeState::Present { data, stat }, watcher));
            }
            Some(watcher)
        }
        Some(_) | None => None,
    };
    loop {
        let denial = match client.get_data(path).watch_copied().await {
            Ok((data, stat, watcher)) => {
                let watcher = CheckedWatcher::of_cached(client, path, Some(stat), watcher);
                return Ok(NodeRead::Node(NodeState::Present { data, stat }, watcher));
            }
            // Only `exists` can watch a missing node.
            Err(Error::Server(ErrorCode::NoNode)) => None,
            Err(error @ Error::Server(ErrorCode::NoAuth)) => Some(error),
            Err(error) => return Err(error),
        };
        let (stat, watcher) = client.exists(path).watch().await?;
        let watcher = CheckedWatcher::of_cached(client, path, stat, watcher);
        match (stat, denial) {
            (None, _) => return Ok(NodeRead::Node(NodeState::Absent, watcher)),
            (Some(_), Some(error)) => return Ok(NodeRead::Denied(error, watcher)),
            // The node was created between the two requests.
            (Some(_), None) => {}
        }
    }
}
