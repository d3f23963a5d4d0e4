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

/// The result of a read, with the watch that it has set. A server drops the events of a node that
/// the client may not read, so a [`CheckedWatcher`] also polls the node and compares it with the
/// `Stat` of this read.
pub(super) enum NodeRead {
    Node(NodeState, CheckedWatcher),
    /// The client may not read the node, but may watch it.
    Denied(Error, CheckedWatcher),
}

/// Reads and watches the node. `cached` is its state before a reconnect.
///
/// If the cached data is still current, an `exists` can confirm that and save the download. This
/// pays off only if the data is larger than the traffic of that `exists`, `REQUEST_BYTES`.
pub(super) async fn read(client: &Client, path: &str, cached: Option<NodeState>) -> Result<NodeRead, Error> {
    let mut _exists_watcher = None;
    match cached {
        Some(NodeState::Present { data, stat: cached_stat }) if data.len() > REQUEST_BYTES => {
            let (stat, watcher) = client.exists(path).watch().await?;
            if let Some(stat) = stat.filter(|stat| is_unchanged(stat, &cached_stat)) {
                let watcher = CheckedWatcher::of_cached(client, path, Some(stat), watcher);
                return Ok(NodeRead::Node(NodeState::Present { data, stat }, watcher));
            }
            // Keep this watcher until the loop below has set a new one. Dropping a path's last
            // watcher would make the client remove the server's watch, only to set it again.
            _exists_watcher = Some(watcher);
        }
        Some(_) | None => {}
    }

    loop {
        // `watch_copied` also copies the data, so that the cache does not pin the read buffer.
        let no_auth_error = match client.get_data(path).watch_copied().await {
            Ok((data, stat, watcher)) => {
                let watcher = CheckedWatcher::of_cached(client, path, Some(stat), watcher);
                return Ok(NodeRead::Node(NodeState::Present { data, stat }, watcher));
            }
            Err(Error::Server(ErrorCode::NoNode)) => None,
            Err(error @ Error::Server(ErrorCode::NoAuth)) => Some(error),
            Err(error) => return Err(error),
        };
        // The node was missing or unreadable. A failed `get_data` sets no watch, so use `exists`.
        let (stat, watcher) = client.exists(path).watch().await?;
        let watcher = CheckedWatcher::of_cached(client, path, stat, watcher);
        match (stat, no_auth_error) {
            (None, _) => return Ok(NodeRead::Node(NodeState::Absent, watcher)),
            (Some(_), Some(error)) => return Ok(NodeRead::Denied(error, watcher)),
            // The node was created between the two requests. Read it again.
            (Some(_), None) => {}
        }
    }
}

/// A new ACL may deny reading the cached data, so a new `aversion` counts as a change too.
fn is_unchanged(stat: &Stat, cached_stat: &Stat) -> bool {
    Revision::of(stat) == Revision::of(cached_stat) && stat.aversion == cached_stat.aversion
}
