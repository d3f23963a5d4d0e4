//! Tasks that create ephemeral nodes, sequential nodes, and a changing tree for the caches.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use zk_proto::SessionId;
use zk_testing::Rng;

use super::{REQUEST_TIMEOUT, RecordedClient};
use crate::chaos::history::{Call, NodeKind, Outcome, Returned};
use crate::chaos::{EPHEMERALS, SEQUENTIALS};

/// The number of ephemeral nodes that a client keeps.
const MAX_NODES: usize = 4;

const ANY_VERSION: Option<i32> = None;

/// Creates ephemeral nodes, and deletes the oldest when the session has more than `MAX_NODES`.
pub(super) async fn create_ephemerals(client: Arc<RecordedClient>, mut rng: Rng) {
    let mut own: VecDeque<(SessionId, String)> = VecDeque::new();
    while let Some(session) = client.session_while_running().await {
        own.retain(|(owner, _)| *owner == session);
        if let Ok(path) = client.create(session, NodeKind::Ephemeral, |id| format!("{EPHEMERALS}/{id}")).await {
            own.push_back((session, path));
        }
        if own.len() > MAX_NODES {
            let Some((session, path)) = own.pop_front() else { continue };
            client.delete(session, &path).await;
        }
        client.pause(rng.millis(300, 2_000)).await;
    }
}

/// Lists the ephemeral nodes of all clients. A write before each listing makes the server catch up
/// with the leader, so the listing includes every change that was acknowledged earlier.
pub(super) async fn list_ephemerals(client: Arc<RecordedClient>, mut rng: Rng) {
    while let Some(session) = client.session_while_running().await {
        let id = client.next_op_id();
        let call = Call::List { path: EPHEMERALS.to_owned() };
        let work = async {
            // This write goes to a node that no other client writes.
            client.set(session, &client.own_register, ANY_VERSION).await?;
            let (names, _) = client.zk.get_children(EPHEMERALS).in_session(session).timeout(REQUEST_TIMEOUT).await?;
            Ok(names.iter().map(|name| name.to_string()).collect())
        };
        let to_outcome = |names: &BTreeSet<String>| Outcome::Done(Returned::Names(names.clone()));
        _ = client.run_recorded(id, session, call, work, to_outcome).await;
        client.pause(rng.millis(1_000, 4_000)).await;
    }
}

/// Creates sequential nodes, which are never deleted.
pub(super) async fn create_sequential(client: Arc<RecordedClient>, mut rng: Rng) {
    while let Some(session) = client.session_while_running().await {
        _ = client.create(session, NodeKind::Numbered, |id| format!("{SEQUENTIALS}/{id}-")).await;
        client.pause(rng.millis(100, 900)).await;
    }
}

/// Creates, sets and deletes nodes of the tree. Uses few paths, so deleted nodes are recreated.
pub(super) async fn change_tree(client: Arc<RecordedClient>, mut rng: Rng) {
    while let Some(session) = client.session_while_running().await {
        let path = random_tree_node(&mut rng);
        match rng.below(5) {
            0 | 1 => drop(client.create(session, NodeKind::Plain, |_| path).await),
            2 | 3 => drop(client.set(session, &path, ANY_VERSION).await),
            _ => client.delete(session, &path).await,
        }
        client.pause(rng.millis(50, 500)).await;
    }
}

/// Returns one of the twelve paths that `change_tree` uses. The node may not exist at present.
pub(super) fn random_tree_node(rng: &mut Rng) -> String {
    let parent = rng.below(3);
    match rng.below(4) {
        0 => format!("/chaos/tree/{parent}"),
        child => format!("/chaos/tree/{parent}/{child}"),
    }
}
