//! A node that shows whether a transaction was applied: the transaction creates it too. It is
//! ephemeral and has a unique name.

use crate::{
    SessionId,
    client::{Client, Error},
    code::CreateMode,
    recipes::support::{
        cleanup::{Leftover, child},
        orphans::tagged_name,
        parents::ensure_container,
        protected::OwnNode,
    },
    record::Acl,
    request::{Create2, Op},
};

/// Returns the marker for a write to the node `target`. Dropping it deletes the node in the
/// background.
pub(super) fn marker(client: &Client, session: SessionId, target: &str) -> OwnNode {
    let parent = parent(target);
    let name = tagged_name(client, session, &parent).plain();
    let path = child(&parent, &name);
    OwnNode::expected(client, session, path, Leftover::Perhaps { parent, prefix: name })
}

/// Returns the operation that creates a marker.
pub(super) fn create<'a>(marker: &'a OwnNode, acl: Option<&'a [Acl]>) -> Op<'a> {
    Op::Create(Create2 { mode: CreateMode::Ephemeral, acl, ..Create2::new(marker.path(), b"") })
}

/// Creates the parent of a node's markers.
pub(super) async fn ensure_parent(client: &Client, target: &str, acl: Option<&[Acl]>) -> Result<(), Error> {
    ensure_container(client, &parent(target), acl).await
}

fn parent(target: &str) -> String {
    format!("{target}-ops")
}
