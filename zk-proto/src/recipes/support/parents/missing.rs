//! Creates the missing nodes of a path, and chooses the mode and ACL of each.
//!
//! For `/a/b/c`, the client tries that node first. After `NoNode` it tries `/a/b`, and so on
//! upwards until a create succeeds. Then it works its way back down.

use std::borrow::Cow;

use super::MAX_ATTEMPTS;
use crate::{
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    path,
    recipes::support::{
        futures::BoxFuture,
        parent_acl,
        session::{ErrorClass, is_temporary_refusal, wait_if_retryable},
    },
    record::Acl,
};

/// Where a missing node is in the path, which decides its ACL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The node for which the caller gave its ACL, such as `/chroot/a/b`.
    Target,
    /// An ancestor of the target, below the chroot: `/chroot/a`.
    Ancestor,
    /// Any other ancestor of the target: `/chroot`.
    ChrootOrAbove,
}

/// The ACL that the caller has given.
#[derive(Clone, Copy)]
pub(super) enum AclSource<'a> {
    /// The ACL of the target alone.
    OneNode(Option<&'a [Acl]>),
    /// The ACL of a recipe. It covers the parents below the chroot too, because all clients of the
    /// recipe must be able to create them again.
    Recipe(Option<&'a [Acl]>),
    /// The ACL of all missing nodes.
    AllNodes(&'a [Acl]),
}

/// Creates `path` and its missing ancestors. `modes[0]` is the mode of `path`, `modes[1]` that of
/// its parent, and so on. `path_role` is `Target` if the caller gave its ACL for `path` itself,
/// and `Ancestor` if for a child of `path`.
pub(super) fn create_missing<'a>(
    client: &'a Client,
    path: &'a str,
    acl_source: AclSource<'a>,
    modes: &'a [CreateMode],
    path_role: Role,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        path::validate(path)?;
        // Use server paths, because the chroot itself may be missing.
        let root = client.root().as_str();
        let path = client.root().to_server(path);
        let client = client.for_recipe().without_chroot();
        // A stack: `NoNode` pushes the node's parent, and a successful create pops the node.
        let mut missing = vec![&*path];
        // A new parent can be deleted before its child exists, so `NoNode` could recur forever.
        let mut retries_left = MAX_ATTEMPTS * path::ancestors(&path).count();
        while let Some(next) = missing.last().copied() {
            let is_chroot_or_above = next.len() <= root.len();
            let levels_above_path = missing.len() - 1;
            // Servers delete emptied containers. Other clients rely on the chroot, so it must stay.
            let mode =
                if is_chroot_or_above { CreateMode::Persistent } else { mode_at(&client, modes, levels_above_path) };
            let role = if path_role == Role::Target && levels_above_path == 0 {
                Role::Target
            } else if is_chroot_or_above {
                Role::ChrootOrAbove
            } else {
                Role::Ancestor
            };
            match create_one(&client, next, acl_source, mode, role).await {
                Ok(()) => _ = missing.pop(),
                Err(error) if error.code() == Some(ErrorCode::NoNode) && retries_left > 0 => {
                    retries_left -= 1;
                    let Some(parent) = path::parent(next) else { return Err(error) };
                    missing.push(parent);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    })
}

/// Ancestors that `modes` does not list are persistent, except that the client setting
/// `container_ancestors` makes the ancestors of a container into containers too.
fn mode_at(client: &Client, modes: &[CreateMode], levels_above_path: usize) -> CreateMode {
    match modes.get(levels_above_path) {
        Some(mode) => *mode,
        None if modes.contains(&CreateMode::Container) => client.ancestor_mode(),
        None => CreateMode::Persistent,
    }
}

/// Creates one empty node, and retries after connection errors. Also succeeds if the node exists.
async fn create_one(
    client: &Client,
    path: &str,
    acl_source: AclSource<'_>,
    mut mode: CreateMode,
    role: Role,
) -> Result<(), Error> {
    loop {
        let attempt = async {
            let acl = acl_source.acl_for(client, path, role).await?;
            client.create(path, b"").mode(mode).optional_acl(acl.as_deref()).await
        };
        match attempt.await {
            Ok(_) => return Ok(()),
            Err(Error::Server(ErrorCode::NodeExists)) => return Ok(()),
            // The server does not support containers.
            Err(Error::Server(ErrorCode::Unimplemented)) if mode == CreateMode::Container => {
                mode = CreateMode::Persistent
            }
            // Refused by an ACL, a quota or a read-only server. The node may exist nevertheless,
            // because a server checks permissions first.
            Err(error) if is_temporary_refusal(&error) => match client.exists(path).resend().await {
                Ok(Some(_)) => return Ok(()),
                // The check was inconclusive, for example throttled, so start over.
                Err(exists_error) if ErrorClass::of(&exists_error) != ErrorClass::Definite => {
                    wait_if_retryable(client, exists_error).await?
                }
                Ok(None) | Err(_) => return Err(error),
            },
            // A retry is safe even after a lost reply: it does not matter which attempt, session or
            // client has created the node.
            Err(error) => wait_if_retryable(client, error).await?,
        }
    }
}

impl<'a> AclSource<'a> {
    /// Returns the ACL for a missing node, or `None` for the client's default. `path` is the full
    /// path on the server, so `client` must have no chroot.
    ///
    /// The client may have a general default ACL, and overrides of it for some paths.
    async fn acl_for(self, client: &Client, path: &str, role: Role) -> Result<Option<Cow<'a, [Acl]>>, Error> {
        let acl = match self {
            Self::AllNodes(acl) => return Ok(Some(acl.into())),
            Self::OneNode(None) | Self::Recipe(None) => return Ok(None),
            Self::OneNode(Some(acl)) | Self::Recipe(Some(acl)) => acl,
        };
        // `/` is the parent of a node such as `/a`. It always exists, so its ACL is never used.
        if role == Role::Target || path == "/" {
            return Ok(Some(acl.into()));
        }
        let uses_default = client.default_acl().is_some_and(|default| match (self, role) {
            // A recipe's ACL covers this node, so only an override takes precedence.
            (Self::Recipe(_), Role::Ancestor) => default.override_for(path).is_some(),
            // `acl` was not given for this node, so either kind of default takes precedence.
            _ => default.for_node(path).is_some(),
        });
        if uses_default {
            return Ok(None);
        }
        // No default applies, so use `acl`, plus any permissions needed to create the child.
        parent_acl::derive_from_child(client, path, acl).await.map(Some)
    }
}
