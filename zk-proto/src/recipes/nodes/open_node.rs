//! Refuses to store data in a node whose ACL is more permissive than the recipe's `acl`.
//!
//! A set leaves the node's ACL as it is. So if a setup script has created an open node, the data
//! would be public although the program has named a private ACL.
//!
//! Only the permissions that an ACL grants to all clients count. Other entries cannot be compared,
//! because a server expands `auth` and masks digests, and they differ on purpose while credentials
//! are rotated.

use crate::{
    acl::Perms,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        requests::session::{retry_throttled, sync_if_possible_then_read},
        tasks::futures::BoxFuture,
    },
    record::{Acl, Stat},
};

/// Fails with [`ErrorKind::OpenNode`] if [`is_more_open`].
pub(crate) async fn refuse_if_more_open(client: &Client, path: &str, acl: Option<&[Acl]>) -> Result<(), Error> {
    if is_more_open(client, path, acl).await? { Err(ErrorKind::OpenNode(path.into()).into()) } else { Ok(()) }
}

/// Returns whether a node at `path` gives all clients a permission that `acl` does not. Sends
/// nothing without an `acl`, or if that is open.
pub(crate) async fn is_more_open(client: &Client, path: &str, acl: Option<&[Acl]>) -> Result<bool, Error> {
    match acl.map(perms_of_all) {
        Some(allowed) if !allowed.contains(Perms::ALL) => grants_more(client, path, allowed).await,
        Some(_) | None => Ok(false),
    }
}

fn grants_more<'a>(client: &'a Client, path: &'a str, allowed: Perms) -> BoxFuture<'a, Result<bool, Error>> {
    Box::pin(async move {
        let read = || client.get_acl(path).expect_acl_error();
        if allowed.contains(stored_perms(read().retry_throttled().await)?) {
            return Ok(false);
        }
        // A lagging server may not show yet that an operator has protected the node.
        let synced = retry_throttled(client, || sync_if_possible_then_read(client.sync(path), read())).await;
        Ok(!allowed.contains(stored_perms(synced)?))
    })
}

/// Returns the permissions of all clients, from the reply to a `getACL`.
fn stored_perms(reply: Result<(Vec<Acl>, Stat), Error>) -> Result<Perms, Error> {
    match reply {
        // Keeper lists no entry for an open node.
        Ok((acl, _)) if acl.is_empty() => Ok(Perms::ALL),
        Ok((acl, _)) => Ok(perms_of_all(&acl)),
        // After `NoAuth`, the node is private even to this client.
        Err(error) if matches!(error.code(), Some(ErrorCode::NoNode | ErrorCode::NoAuth)) => Ok(Perms::NONE),
        Err(error) => Err(error),
    }
}

/// Returns the permissions that an ACL grants to all clients.
pub(crate) fn perms_of_all(acl: &[Acl]) -> Perms {
    let public = acl.iter().filter(|entry| entry.id.scheme.as_deref() == Some("world"));
    public.fold(Perms::NONE, |all, entry| all | entry.perms)
}
