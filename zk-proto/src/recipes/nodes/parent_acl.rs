//! Chooses the ACL of a missing parent that the client creates for a node.
//!
//! The parent cannot simply get the node's ACL, because creating a node needs the `CREATE`
//! permission on its parent. A parent with the ACL of a read-only node would stay empty for ever,
//! and only the super user could repair it.

use std::borrow::Cow;

use crate::{
    acl::Perms,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    record::Acl,
    request::Create2,
};

/// Returns the ACL for the missing parent `path` of a node with the ACL `acl`. It is the first of
/// these that lets this client create children:
///
/// 1. `acl` itself;
/// 2. `acl`, and all permissions for the identities of this client;
/// 3. if `may_widen` is true and `acl` lets no client create children: all permissions for the
///    identities that it names.
///
/// # Errors
///
/// Those of creating `path`, and [`NoAuth`](ErrorCode::NoAuth) when no such ACL would do. Nothing
/// was created then.
pub(super) async fn derive_from_child<'a>(
    client: &Client,
    path: &str,
    acl: &'a [Acl],
    may_widen: bool,
) -> Result<Cow<'a, [Acl]>, Error> {
    let create_entries = || acl.iter().filter(|entry| entry.perms.contains(Perms::CREATE));
    // These two schemes always include this client, so there is no need to ask the server.
    if create_entries().any(|entry| matches!(entry.id.scheme.as_deref(), Some("world" | "auth"))) {
        return Ok(acl.into());
    }
    let grants_create = create_entries().next().is_some();
    if grants_create && could_create_children(client, path, acl).await? {
        return Ok(acl.into());
    }
    let with_own_ids = [acl, &Acl::creator_all()].concat();
    match could_create_children(client, path, &with_own_ids).await {
        Ok(true) => return Ok(with_own_ids.into()),
        // `creator_all` is an `InvalidAcl` if the client has not authenticated.
        Ok(false) => {}
        Err(error) if error.is_server_code(ErrorCode::InvalidAcl) => {}
        Err(error) => return Err(error),
    }
    // Case 3 turns a read-only `world:anyone`, for example, into an open ACL. Skip it if `acl`
    // grants `CREATE` to some identity, because the program has then chosen who may create.
    // Without `may_widen`, this tries `acl` itself, which suffices on a server that checks no ACLs.
    let added = if may_widen { Perms::ALL } else { Perms::NONE };
    let widened: Vec<Acl> = acl.iter().map(|entry| Acl { perms: entry.perms | added, ..entry.clone() }).collect();
    if !grants_create && could_create_children(client, path, &widened).await? {
        return Ok(widened.into());
    }
    Err(ErrorKind::Server(ErrorCode::NoAuth).into())
}

/// Returns whether this client could create children of `path`, if that had this ACL.
///
/// Only the server knows who the client is. So this sends a transaction that creates `path` and a
/// child, and checks the error. The transaction never succeeds, because its last operation creates
/// the child a second time.
async fn could_create_children(client: &Client, path: &str, acl: &[Acl]) -> Result<bool, Error> {
    let child = format!("{path}/child");
    let parent = Create2 { acl: Some(acl), ..Create2::new(path, b"") };
    // The server could refuse the client's default ACL before it checks the permissions.
    let open = Acl::open();
    let probe =
        client.multi().create_with(parent).create_with_acl(&child, b"", &open).create_with_acl(&child, b"", &open);
    match probe.expect_acl_error().await {
        Ok(_) => Ok(true),
        Err(error) => match error.kind() {
            // With permission, the first child is created, and the second fails with `NodeExists`.
            // Operation 0 creates `path` itself.
            ErrorKind::Multi(failure) if failure.index > 0 => Ok(failure.error != ErrorCode::NoAuth),
            _ => Err(error.into_single()),
        },
    }
}
