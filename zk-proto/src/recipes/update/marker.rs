//! A node that shows whether a transaction was applied: the transaction creates it too. It is
//! ephemeral and has a unique name.

use super::{
    super::{
        cleanup::{Leftover, child},
        orphans::tagged_name,
        parents::{ensure_container, with_parents},
        protected::OwnNode,
        session::{exists_now, repeat_in_session},
    },
    lost_write::WriteEffect,
};
use crate::{
    SessionId,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    record::Acl,
    request::{Create2, Op},
    session::late_writes::WriteMark,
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

/// Makes a transaction fail that may land [late](crate::recipes::late), unless it has landed. To do
/// so, creates its marker with data, which the transaction's own marker lacks.
///
/// # Errors
///
/// When the session has ended, and those of the server.
pub(super) async fn void(
    marker: OwnNode,
    mark: WriteMark,
    target: &str,
    acl: Option<&[Acl]>,
) -> Result<WriteEffect, Error> {
    let (client, session, path) = (marker.client(), marker.session(), marker.path());
    let ensure = || ensure_parent(client, target, acl);
    let create = || client.create(path, b"void").mode(CreateMode::Ephemeral).optional_acl(acl).in_session(session);
    match repeat_in_session(client, || with_parents(ensure, create)).await {
        Ok(_) => {}
        Err(Error::Server(ErrorCode::NodeExists)) => match exists_now(client, session, path).await? {
            Some(stat) if stat.data_length > 0 => {}
            Some(_) => return Ok(WriteEffect::Applied),
            None => return Ok(WriteEffect::Unknown),
        },
        Err(error) => return Err(error),
    }
    marker.delete_when_settled(mark);
    Ok(WriteEffect::NotApplied)
}

/// Creates the parent of a node's markers.
pub(super) async fn ensure_parent(client: &Client, target: &str, acl: Option<&[Acl]>) -> Result<(), Error> {
    ensure_container(client, &parent(target), acl).await
}

fn parent(target: &str) -> String {
    format!("{target}-ops")
}
