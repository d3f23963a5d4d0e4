//! Checks all nodes of a cache in turn, to find the changes whose events a server has withheld.

use core::{
    future::{Future, pending},
    pin::Pin,
};
use std::sync::Arc;

use super::shared::Shared;
use crate::{
    client::{Background, Error},
    recipes::futures::join_all,
    record::Stat,
    session::State,
};

/// How many nodes a cache checks in one turn. The client's other recipes wait meanwhile.
const NODES_A_TURN: u8 = 8;

/// Nodes in the order of their paths, with the replies to `exists`.
pub(super) type Checked = Vec<(Arc<str>, Result<Option<Stat>, Error>)>;

/// The next turn of a cache.
pub(super) type Sweep = Pin<Box<dyn Future<Output = Checked> + Send>>;

/// Checks the nodes that follow `last`. At the end of the cache, or without `last`, pauses and
/// begins with the root. Waits for ever if checks are turned off, or the client has ended.
pub(super) fn sweep(client: &Background, shared: &Shared, last: Option<Arc<str>>) -> Sweep {
    let (client, shared) = (client.clone(), shared.clone());
    Box::pin(async move {
        let next = |last: Option<&str>| shared.with(|known| known.mirror.paths_after(last, NODES_A_TURN.into()));
        let mut paths = last.map(|last| next(Some(&last))).unwrap_or_default();
        if paths.is_empty() {
            let Some(pause) = client.recheck_pause() else { return pending().await };
            _ = pause.await;
            paths = next(None);
        }
        let nodes = u32::try_from(paths.len()).unwrap_or(NODES_A_TURN.into());
        while let Some(turn) = client.recheck_turn(nodes) {
            if turn.await.is_err() {
                break;
            }
            if matches!(client.state(), State::Connected { .. }) {
                let stats: Vec<_> = paths.iter().map(|path| client.exists(path).send()).collect();
                return paths.into_iter().zip(join_all(stats).await).collect();
            }
        }
        pending().await
    })
}
