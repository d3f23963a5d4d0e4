//! Marker nodes, which show whether the write of an [`Update`](super::Update) was applied.
//!
//! Suppose that a client raises `/count` from 5 to 6 and loses the reply. Reading 6 proves nothing,
//! because another client may have written it. So with `Effect::ExactlyOnce`, the same transaction
//! creates a *marker*: the empty ephemeral node `/count-ops/<unique name>`. The client looks for
//! that node instead.

use crate::{
    SessionId,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    path,
    recipes::{
        lost_write::{LateWriteTracker, Verdict},
        nodes::{
            cleanup::child,
            node_to_delete::NodeToDelete,
            orphans::new_node_guid,
            own_node::OwnNode,
            parents::{ensure_container_beside_leaf, with_parents},
        },
        requests::session::{exists_after_sync, retry_in_session},
    },
    record::Acl,
};

/// The data of a marker that `block_late_write` creates. A transaction's own marker is empty.
const BLOCKED: &[u8; 4] = b"void";

/// Chooses the marker's path for a write to the node `target`, and returns a guard for that path.
pub(super) fn new_guard(client: &Client, session: SessionId, target: &str) -> OwnNode {
    let parent = parent(target);
    let name = new_node_guid(client, session, &parent).to_hex();
    let path = child(&parent, &name);
    // The node does not exist yet. When dropped, this guard searches `parent` for the name, and
    // deletes the node if the transaction has created it.
    OwnNode::before_create(client, session, path, NodeToDelete::ByUniquePrefix { parent, prefix: name })
}

/// Blocks an unanswered transaction that a stalled server may still apply. This function creates
/// the marker itself, so that the transaction would fail with `NodeExists`.
///
/// Returns `Applied` if the transaction has created the marker first.
///
/// # Errors
///
/// When the session has ended, and server errors.
pub(super) async fn block_late_write(
    marker: OwnNode,
    tracker: LateWriteTracker,
    acl: Option<&[Acl]>,
) -> Result<Verdict, Error> {
    let client = marker.client();
    let session = marker.session();
    let path = marker.path();
    let ensure = || ensure_container_beside_leaf(client, path::parent(path).unwrap_or("/"), acl);
    let create = || client.create(path, BLOCKED).mode(CreateMode::Ephemeral).optional_acl(acl).in_session(session);
    match retry_in_session(client, || with_parents(ensure, create)).await {
        Ok(_) => {}
        Err(error) if error.is_server_code(ErrorCode::NodeExists) => {
            match exists_after_sync(client, session, path).await? {
                // The data is `BLOCKED`, so an earlier attempt of `create` above has succeeded.
                Some(stat) if stat.data_length > 0 => {}
                Some(_) => return Ok(Verdict::Applied(())),
                // The marker was deleted just now, so its data can no longer show what created it.
                None => return Ok(Verdict::Unknown),
            }
        }
        Err(error) => return Err(error),
    }
    // Keep the marker until the lost transaction, which `tracker` follows, can no longer arrive.
    marker.delete_after_longest_stall(tracker);
    Ok(Verdict::NotApplied)
}

/// Creates the parent of a node's markers.
pub(super) async fn ensure_parent(client: &Client, target: &str, acl: Option<&[Acl]>) -> Result<(), Error> {
    ensure_container_beside_leaf(client, &parent(target), acl).await
}

fn parent(target: &str) -> String {
    format!("{target}-ops")
}
