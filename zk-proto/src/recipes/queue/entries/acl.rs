//! Preserves an item's ACL when a consumer creates the item's node again, to move it or put it
//! back.

use std::sync::Arc;

use crate::{
    SessionId,
    acl::Perms,
    client::{Client, Error},
    code::ErrorCode,
    recipes::support::session::retry_in_session,
    record::Acl,
};

/// Returns the ACL to copy from the node at `old` to its replacement at `new`. Call it only if the
/// queue has no ACL setting.
///
/// Returns `None` if there is nothing to preserve: the client has a default ACL for `new`, `old` is
/// gone, or the ACL of `old` gives all clients the `ADMIN` permission, and so protects nothing.
///
/// # Errors
///
/// When the session has ended, and [`NoAuth`](ErrorCode::NoAuth) when the server hides the ACL.
pub(crate) async fn acl_to_copy(
    client: &Client,
    session: SessionId,
    old: &str,
    new: &str,
) -> Result<Option<Arc<[Acl]>>, Error> {
    if client.default_acl().is_some_and(|default| default.for_node(&client.root().to_server(new)).is_some()) {
        return Ok(None);
    }
    let acl = match retry_in_session(client, || client.get_acl(old).in_session(session)).await {
        Err(Error::Server(ErrorCode::NoNode)) => return Ok(None),
        read => read?.0,
    };
    let is_open = acl.iter().any(|entry| has_scheme(entry, "world") && entry.perms.contains(Perms::ADMIN));
    if acl.is_empty() || is_open {
        return Ok(None);
    }
    Ok(Some(acl.into()))
}

/// Returns whether the server has replaced this entry's digest by `x`. It does that for a client
/// without the `ADMIN` permission.
pub(crate) fn has_masked_digest(entry: &Acl) -> bool {
    has_scheme(entry, "digest") && entry.id.id.as_ref().is_some_and(|id| id.ends_with(":x"))
}

pub(crate) fn has_scheme(entry: &Acl, scheme: &str) -> bool {
    entry.id.scheme.as_deref() == Some(scheme)
}
