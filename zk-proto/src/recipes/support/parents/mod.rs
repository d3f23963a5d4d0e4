//! Creates missing parent nodes, like `mkdir -p`.
//!
//! Suppose that a lock at `/locks/a` sends its first create, and gets `NoNode`. [`with_parents`]
//! then calls [`ensure_container`], and sends the create again. `/locks/a` is the recipe's *own
//! node*, the path that the program gave it. It becomes a container. By default, `/locks` becomes
//! a persistent node.
//!
//! Each `ensure_*` function creates one node and everything above it, through [`create_missing`].
//! They differ in these arguments:
//!
//! * [`AclSource`]: which nodes the caller's ACL covers. That is `OneNode`, `AllNodes`, or for a
//!   `Recipe`, the node and its ancestors below the chroot.
//! * A list of create modes: first the node's, then its parent's. `&[]` makes all nodes persistent.
//! * [`Role`]: a `Target` gets the caller's ACL unchanged. An `Ancestor` borrows the ACL meant for
//!   its child. That ACL may forbid creating the child, so permissions may have to be added.

mod call;
mod missing;

use crate::{
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    path,
    record::Acl,
};

use missing::{AclSource, Role, create_missing};

pub use call::CreateWithParents;

/// How often, per level of the path, the client retries when a parent that it has just created is
/// deleted again.
const MAX_ATTEMPTS: usize = 16;

/// Creates a node and all missing nodes above it, including the chroot. Does nothing if the node
/// exists.
///
/// Missing nodes are created as persistent ones, which stay until they are deleted. The client
/// starts at the end of the path and goes up only as far as necessary. So it needs no permissions
/// on existing nodes or on those above them.
///
/// The node gets `acl`, or else the client's [`default_acl`](crate::client::Builder::default_acl).
/// For the ACL of its ancestors, see [`Call::parents`](crate::client::Call::parents).
///
/// Dropping the future may leave a part of the path created.
///
/// # Errors
///
/// Those of the server, such as [`NoAuth`](ErrorCode::NoAuth); [`NoNode`](ErrorCode::NoNode) when
/// the nodes vanish as fast as they are created.
pub async fn ensure_path(client: &Client, path: &str, acl: Option<&[Acl]>) -> Result<(), Error> {
    let client = client.for_recipe();
    let acl_source = AclSource::OneNode(acl);
    client.with_request_timeout(create_missing(&client, path, acl_source, &[], Role::Target)).await
}

/// Creates `parent` and its ancestors for `Call::parents`.
///
/// The missing nodes are persistent. They get `parents_acl` if it is given, else the client's
/// default ACL, else an ACL based on `child_acl`.
pub(in crate::recipes) async fn ensure_parent_for_call(
    client: &Client,
    parent: &str,
    child_acl: Option<&[Acl]>,
    parents_acl: Option<&[Acl]>,
) -> Result<(), Error> {
    let acl_source = match parents_acl {
        Some(acl) => AclSource::AllNodes(acl),
        None => AclSource::OneNode(child_acl),
    };
    create_missing(client, parent, acl_source, &[], Role::Ancestor).await
}

/// Creates a recipe's own node as a container, if it is missing. The server deletes it after its
/// last child is gone, so the recipe must create it again when it finds it missing.
pub(in crate::recipes) async fn ensure_container(
    client: &Client,
    path: &str,
    acl: Option<&[Acl]>,
) -> Result<(), Error> {
    ensure_path_with_mode(client, path, acl, CreateMode::Container).await
}

/// Creates both `path` and its parent as containers. For example, a semaphore at `/s` needs
/// `/s/locks` and `/s`.
pub(in crate::recipes) async fn ensure_nested_container(
    client: &Client,
    path: &str,
    acl: Option<&[Acl]>,
) -> Result<(), Error> {
    create_missing(client, path, AclSource::Recipe(acl), &[CreateMode::Container; 2], Role::Target).await
}

/// Creates the missing nodes above a recipe's own `node`. Programs may store data in them, so by
/// default they are not containers, which the server would delete.
pub(in crate::recipes) async fn ensure_ancestors_of(
    client: &Client,
    node: &str,
    acl: Option<&[Acl]>,
) -> Result<(), Error> {
    ensure_path_with_mode(client, path::parent(node).unwrap_or("/"), acl, client.ancestor_mode()).await
}

/// Creates `path` in the given mode, and all missing nodes above it. The recipe's `acl` covers
/// those too.
///
/// The ancestors are normally persistent. Those of a container are containers too, if the program
/// has [asked](crate::client::Builder::container_ancestors) for that.
///
/// The chroot and the nodes above it are always persistent, because other clients rely on them. So
/// is every node on a server that does not support containers.
pub(in crate::recipes) async fn ensure_path_with_mode(
    client: &Client,
    path: &str,
    acl: Option<&[Acl]>,
    mode: CreateMode,
) -> Result<(), Error> {
    create_missing(client, path, AclSource::Recipe(acl), &[mode], Role::Target).await
}

/// As [`ensure_path_with_mode`], but the ACL was given for a child of `parent`. The new nodes
/// normally get it too, with any permissions needed to create the child.
pub(in crate::recipes) async fn ensure_parent(
    client: &Client,
    parent: &str,
    child_acl: Option<&[Acl]>,
    mode: CreateMode,
) -> Result<(), Error> {
    create_missing(client, parent, AclSource::Recipe(child_acl), &[mode], Role::Ancestor).await
}

/// Sends a request that creates nodes, and sends it again after `create_parents` has created the
/// missing parents. Containers can vanish again at once, so this may take several attempts.
///
/// # Errors
///
/// Those of the request and of `create_parents`; [`NoNode`](ErrorCode::NoNode) when the parents
/// vanish as fast as they are created.
pub(in crate::recipes) async fn with_parents<T, F, P>(
    create_parents: impl Fn() -> P,
    mut request: impl FnMut() -> F,
) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
    P: Future<Output = Result<(), Error>>,
{
    for _ in 0..MAX_ATTEMPTS {
        match request().await {
            Err(error) if error.code() == Some(ErrorCode::NoNode) => create_parents().await?,
            result => return result,
        }
    }
    request().await
}
