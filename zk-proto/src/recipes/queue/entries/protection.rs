//! Keeps an item protected when a consumer creates it again.

use std::sync::Arc;

use crate::{
    SessionId,
    acl::Perms,
    client::{Client, Error},
    code::ErrorCode,
    recipes::support::session::retry_in_session,
    record::Acl,
};

/// Returns the access control list for the node `new`, of a consumer whose queue has none. That is
/// the list of `old`, unless all clients may change that list, or the client has a default for
/// `new`.
///
/// # Errors
///
/// When the session has ended, and [`NoAuth`](ErrorCode::NoAuth) when the server hides the list.
pub(crate) async fn list_to_keep(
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
    if acl.is_empty() || acl.iter().any(|entry| has_scheme(entry, "world") && entry.perms.contains(Perms::ADMIN)) {
        return Ok(None);
    }
    Ok(Some(acl.into()))
}

/// Returns whether the server has replaced a hash by `x`, as for a client without `ADMIN`.
pub(crate) fn is_hidden(entry: &Acl) -> bool {
    has_scheme(entry, "digest") && entry.id.id.as_ref().is_some_and(|id| id.ends_with(":x"))
}

pub(crate) fn has_scheme(entry: &Acl, scheme: &str) -> bool {
    entry.id.scheme.as_deref() == Some(scheme)
}
