//! Creates missing parent nodes, like `mkdir -p`.
//!
//! Suppose that a lock at `/locks/a` sends its first create, and gets `NoNode`. [`with_parents`]
//! then calls [`ensure_container`], and sends the create again. The recipe's own node, at the path
//! `/locks/a` that the program gave it, becomes a container. By default, `/locks` becomes a
//! persistent node.
//!
//! Each `ensure_*` function creates one node and everything above it, through [`create_missing`].
//! They differ in these arguments:
//!
//! * [`AclSource`]: which nodes the caller's ACL covers. That is `OneNode`, `AllNodes`, or for a
//!   `Recipe` or a `Leaf`, the node and its ancestors below the chroot.
//! * A list of create modes: first the node's, then its parent's. `&[]` makes all nodes persistent.
//! * [`Role`]: a `Target` gets the caller's ACL unchanged. An `Ancestor` borrows the ACL meant for
//!   its child. That ACL may forbid creating the child, so permissions may have to be added.

use core::{fmt, pin::Pin};
use std::borrow::Cow;

use super::parent_acl;
use crate::{
    Chroot, SessionId,
    acl::Perms,
    client::{Call, Client, Error, ErrorKind},
    code::{CreateMode, ErrorCode},
    path,
    recipes::{
        reporting::report::warn_if_denied,
        requests::session::{
            ErrorClass, is_acl_needed, is_temporary_refusal, retry_in_any_session, sync_if_possible_then_read,
            wait_if_retryable,
        },
        tasks::futures::BoxFuture,
    },
    record::Acl,
    request::{Create2, Request},
};

/// How often, per level of the path, the client retries when a parent that it has just created is
/// deleted again.
const MAX_ATTEMPTS: usize = 16;

/// Creates a node and all missing nodes above it. Does nothing if the node exists.
///
/// **The chroot of the connect string is created only if `path` is `/`.** The same holds for
/// [`parents`](crate::client::Call::parents). No other path and no recipe creates it, because a
/// mistyped chroot would silently get its own set of locks. So create it when you set up a
/// deployment, and not each time that a program starts.
/// What [`Client::chroot`] adds to it is created like any other ancestor.
///
/// Missing nodes are created as persistent ones, which stay until they are deleted. The client
/// starts at the end of the path and goes up only as far as necessary. So it needs no permissions
/// on existing nodes or on those above them.
///
/// **An existing container stays a container,** and the server still deletes it when it is empty.
/// To keep a recipe's node, call this before any client uses the recipe.
///
/// The node gets `acl`, or else the client's [`default_acl`](crate::client::Builder::default_acl).
/// For the ACL of its ancestors, see [`Call::parents`](crate::client::Call::parents).
///
/// Dropping the future may leave a part of the path created.
///
/// # Errors
///
/// Those of the server, such as [`NoAuth`](ErrorCode::NoAuth); [`NoNode`](ErrorCode::NoNode) when
/// the nodes vanish as fast as they are created; [`ErrorKind::NoChroot`].
#[doc(alias = "mkdir", alias = "mkdirs", alias = "create_all")]
#[doc(alias = "create_if_missing")]
pub async fn ensure_path(client: &Client, path: &str, acl: Option<&[Acl]>) -> Result<(), Error> {
    let client = client.for_recipe();
    let acl_source = AclSource::OneNode(acl);
    let required = if path == "/" { required_for_root(&client) } else { client.configured_root() };
    let create = create_missing_in(None, required, &client, path, acl_source, &[], Role::Target);
    client.with_request_timeout(create).await.map(drop).map_err(client.at("ensure_path", path))
}

/// Returns the node that must already exist for a call that creates the client's `/`.
fn required_for_root(client: &Client) -> Chroot {
    let configured = client.configured_root();
    if *client.root() == configured { Chroot::default() } else { configured }
}

impl<'a, T> Call<'a, Create2<'a>, T> {
    /// Also creates the missing ancestors, as persistent nodes. Set the node's own options first.
    /// Fails with [`ErrorKind::NoChroot`] if the chroot of the connect string is missing, unless the
    /// path is `/`. That creates the chroot, with all its levels.
    ///
    /// If the ancestors exist, no extra request is sent: the client creates them only after the
    /// server has answered with `NoNode`. The call's [time limit](Call::timeout) applies to each
    /// step, so the whole call can take longer. Each step is a request of its own, so later calls
    /// can overtake this one.
    ///
    /// If the session expires while the ancestors are being created, the call continues in the next
    /// session. To prevent that, use [`in_session`](Call::in_session), which covers them too.
    ///
    /// New ancestors get the ACL from [`parents_acl`](CreateWithParents::parents_acl), or else the
    /// client's [`default_acl`](crate::client::Builder::default_acl). If neither is set, or the
    /// default is open, they get the first of these ACLs that lets this client create children:
    ///
    /// 1. The node's ACL.
    /// 2. The node's ACL, plus all permissions for the client's own identities.
    ///
    /// If neither does, as for [`Acl::read_only`] and a client without credentials, the call
    /// returns [`NoAuth`](ErrorCode::NoAuth) and creates nothing.
    ///
    /// ```
    /// # use zk_proto::client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.create("/app/workers/7", b"").ephemeral().parents().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "creatingParentsIfNeeded", alias = "makepath")]
    #[doc(alias = "create_all", alias = "create_parents", alias = "recursive")]
    pub fn parents(self) -> CreateWithParents<'a, T> {
        CreateWithParents { call: self, parents_acl: None }
    }

    pub(in crate::recipes) fn optional_acl(self, acl: Option<&'a [Acl]>) -> Self {
        match acl {
            Some(acl) => self.acl(acl),
            None => self,
        }
    }
}

/// The creation of a node and of the missing nodes above it. Returned by [`Call::parents`]; await
/// it.
#[must_use = "nothing is created until `.await` or `.wait()`"]
pub struct CreateWithParents<'a, T> {
    pub(in crate::recipes) call: Call<'a, Create2<'a>, T>,
    pub(in crate::recipes) parents_acl: Option<&'a [Acl]>,
}

impl<'a, T> CreateWithParents<'a, T> {
    /// Sets the ACL of the missing ancestors, including those that [`Client::chroot`] has added. It
    /// is used unchanged, so it must let this client create children.
    pub fn parents_acl(mut self, acl: &'a [Acl]) -> Self {
        self.parents_acl = Some(acl);
        self
    }
}

impl<T> fmt::Debug for CreateWithParents<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CreateWithParents").field(&self.call).finish()
    }
}

impl<'a, T: 'a> IntoFuture for CreateWithParents<'a, T> {
    type Output = Result<T, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        let (client, create, _) = self.call.parts();
        let at = client.at("create", create.path);
        Box::pin(async move { create_with_parents(self).await.map_err(at) })
    }
}

async fn create_with_parents<T>(create: CreateWithParents<'_, T>) -> Result<T, Error> {
    let CreateWithParents { call, parents_acl } = create;
    // A new parent can be deleted again before the node is created.
    for _ in 0..MAX_ATTEMPTS {
        match call.clone_for_retry().await {
            Err(error) if may_lack_parent(&error) => {}
            result => return result,
        }
        let (client, create, timeout) = call.parts();
        // A sequential node at `/` is a child of the chroot.
        let parent = path::parent(create.path).or(create.mode.is_sequential().then_some("/"));
        let create_parents = ensure_parent_for_call(client, parent, create.acl, parents_acl, call.bound_session());
        match timeout {
            Some(timeout) => client.limit_time(timeout, create_parents).await??,
            None => create_parents.await?,
        }
    }
    // The last round has created the parents again. This time, `NoNode` is final.
    call.await
}

/// Returns whether a create may succeed once its ancestors are created. A missing chroot may be one
/// that [`Client::chroot`] has added. For any other, creating the ancestors fails too.
fn may_lack_parent(error: &Error) -> bool {
    error.code() == Some(ErrorCode::NoNode) || matches!(error.kind(), ErrorKind::NoChroot(_))
}

/// Creates `parent` and its ancestors for `Call::parents`. `None` is the parent of the chroot.
///
/// The missing nodes are persistent. They get `parents_acl` if it is given, else the client's
/// default ACL, else an ACL based on `child_acl`.
pub(in crate::recipes) async fn ensure_parent_for_call(
    client: &Client,
    parent: Option<&str>,
    child_acl: Option<&[Acl]>,
    parents_acl: Option<&[Acl]>,
    session: Option<SessionId>,
) -> Result<(), Error> {
    let acl_source = match parents_acl {
        Some(acl) => AclSource::AllNodes(acl),
        None => AclSource::OneNode(child_acl),
    };
    let unrooted = client.without_chroot();
    let (required, client, parent) = match parent {
        Some(parent) => (client.configured_root(), client, parent),
        None => (required_for_root(client), &unrooted, path::parent(client.root().as_str()).unwrap_or("/")),
    };
    create_missing_in(session, required, client, parent, acl_source, &[], Role::Ancestor).await.map(drop)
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

/// Creates `path` and its ancestors. The lowest `levels` of these nodes, at most three, are containers.
/// Returns how many of them, from `path` upwards, this call has certainly created as containers.
pub(in crate::recipes) async fn ensure_containers(
    client: &Client,
    path: &str,
    acl: Option<&[Acl]>,
    levels: usize,
) -> Result<usize, Error> {
    let modes = &[CreateMode::Container; 3][..levels];
    Ok(create_missing(client, path, AclSource::Recipe(acl), modes, Role::Target).await?.min(levels))
}

/// Creates the missing nodes above a recipe's own `node`. Programs may store data in them, so by
/// default they are not containers, which the server would delete.
pub(in crate::recipes) async fn ensure_ancestors_of(
    client: &Client,
    node: &str,
    acl: Option<&[Acl]>,
) -> Result<(), Error> {
    let parent = path::parent(node).unwrap_or("/");
    create_missing(client, parent, AclSource::Leaf(acl), &[client.ancestor_mode()], Role::Ancestor).await.map(drop)
}

/// As [`ensure_container`], for the parent of a recipe's helper nodes, such as `<path>-ops`. The
/// `acl` was given for a node without children, so this client may get more permissions.
pub(in crate::recipes) async fn ensure_container_beside_leaf(
    client: &Client,
    path: &str,
    acl: Option<&[Acl]>,
) -> Result<(), Error> {
    create_missing(client, path, AclSource::Leaf(acl), &[CreateMode::Container], Role::Target).await.map(drop)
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
    create_missing(client, path, AclSource::Recipe(acl), &[mode], Role::Target).await.map(drop)
}

/// As [`ensure_path_with_mode`], but the ACL was given for a child of `parent`. The new nodes
/// normally get it too, with any permissions needed to create the child.
pub(in crate::recipes) async fn ensure_parent(
    client: &Client,
    parent: &str,
    child_acl: Option<&[Acl]>,
    mode: CreateMode,
) -> Result<(), Error> {
    create_missing(client, parent, AclSource::Recipe(child_acl), &[mode], Role::Ancestor).await.map(drop)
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
            Err(error) if may_lack_parent(&error) => create_parents().await?,
            result => return result,
        }
    }
    request().await
}

/// Creates `path` and its missing ancestors. `modes[0]` is the mode of `path`, `modes[1]` that of
/// its parent, and so on. `path_role` is `Target` if the caller gave its ACL for `path` itself,
/// and `Ancestor` if for a child of `path`.
///
/// For `/a/b/c`, the client tries that node first. After `NoNode` it tries `/a/b`, and so on
/// upwards until a create succeeds. Then it works its way back down.
///
/// Returns how many nodes in a row, from `path` upwards, it has certainly created as containers.
fn create_missing<'a>(
    client: &'a Client,
    path: &'a str,
    acl_source: AclSource<'a>,
    modes: &'a [CreateMode],
    path_role: Role,
) -> BoxFuture<'a, Result<usize, Error>> {
    create_missing_in(None, client.configured_root(), client, path, acl_source, modes, path_role)
}

/// As [`create_missing`], but binds each create to `session`, if there is one. Fails instead of
/// creating the node `required`.
fn create_missing_in<'a>(
    session: Option<SessionId>,
    required: Chroot,
    client: &'a Client,
    path: &'a str,
    acl_source: AclSource<'a>,
    modes: &'a [CreateMode],
    path_role: Role,
) -> BoxFuture<'a, Result<usize, Error>> {
    Box::pin(async move {
        path::validate(path)?;
        // Use server paths, because the chroot itself may be missing.
        let root = client.root().as_str();
        let path = client.root().to_server(path);
        let client = client.for_recipe().without_chroot();
        if *path == *required.as_str() {
            return retry_in_any_session(&client, || require_chroot(&client, &required)).await.map(|()| 0);
        }
        // A stack: `NoNode` pushes the node's parent, and a successful create pops the node.
        let mut missing = vec![&*path];
        // A new parent can be deleted before its child exists, so `NoNode` could recur forever.
        let mut retries_left = MAX_ATTEMPTS * path::ancestors(&path).count();
        let mut new_containers = 0;
        while let Some(next) = missing.last().copied() {
            let is_chroot_or_above = next.len() <= root.len();
            let levels_above_path = missing.len() - 1;
            // Servers delete emptied containers. Other clients rely on the chroot, so it must stay.
            let mode =
                if is_chroot_or_above { CreateMode::Persistent } else { mode_at(&client, modes, levels_above_path) };
            let is_target = path_role == Role::Target;
            // The ancestors that `container_ancestors` asks for may have lasting children and data.
            let is_own_node = (is_target && levels_above_path < modes.len()) || client.ancestor_mode() != mode;
            let role = if is_target && levels_above_path == 0 {
                Role::Target
            } else if is_chroot_or_above {
                Role::ChrootOrAbove
            } else {
                Role::Ancestor
            };
            match create_one(&client, next, acl_source, mode, role, is_own_node, session).await {
                Ok(created) => {
                    new_containers = if created == Some(CreateMode::Container) { new_containers + 1 } else { 0 };
                    missing.pop();
                }
                Err(error) if error.code() == Some(ErrorCode::NoNode) && retries_left > 0 => {
                    retries_left -= 1;
                    new_containers = 0;
                    let Some(parent) = path::parent(next) else { return Err(error) };
                    if parent == required.as_str() {
                        return Err(ErrorKind::NoChroot(required).into());
                    }
                    missing.push(parent);
                }
                Err(error) => {
                    let operation = Create2 { mode, ..Create2::new(next, b"") }.op();
                    warn_if_denied(&client, operation, next, &error);
                    return Err(error);
                }
            }
        }
        Ok(new_containers)
    })
}

/// Fails unless the node `root` exists, which may have been deleted since the client has found it.
/// `client` must have no chroot.
async fn require_chroot(client: &Client, root: &Chroot) -> Result<(), Error> {
    match sync_if_possible_then_read(client.sync("/"), client.exists(root.as_str()).expect_acl_error()).await {
        Ok(None) => Err(ErrorKind::NoChroot(root.clone()).into()),
        Ok(Some(_)) => Ok(()),
        // Only a node that exists has an ACL.
        Err(error) if error.is_server_code(ErrorCode::NoAuth) => Ok(()),
        Err(error) => Err(error),
    }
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
/// With `refuses_data`, a container gets no `WRITE` permission. Returns the mode if this call has
/// certainly created the node.
async fn create_one(
    client: &Client,
    path: &str,
    acl_source: AclSource<'_>,
    mut mode: CreateMode,
    role: Role,
    refuses_data: bool,
    session: Option<SessionId>,
) -> Result<Option<CreateMode>, Error> {
    loop {
        let attempt = async {
            let mut acl = acl_source.acl_for(client, path, mode, role).await?;
            if refuses_data && mode == CreateMode::Container {
                acl = without_write(client, path, acl.as_deref()).map(Cow::Owned);
            }
            let mut create = client.create(path, b"").mode(mode).optional_acl(acl.as_deref()).expect_acl_error();
            if let Some(session) = session {
                create = create.in_session(session);
            }
            create.await
        };
        match attempt.await {
            Ok(_) => return Ok(Some(mode)),
            Err(error) if error.is_server_code(ErrorCode::NodeExists) => return Ok(None),
            // A retry would be bound to the same session.
            Err(error) if *error.kind() == ErrorKind::SessionChanged => return Err(ErrorKind::SessionChanged.into()),
            // The server does not support containers.
            Err(error) if error.is_server_code(ErrorCode::Unimplemented) && mode == CreateMode::Container => {
                mode = CreateMode::Persistent
            }
            // Refused by an ACL, a quota or a read-only server. The node may exist nevertheless,
            // because a server checks permissions first.
            Err(error) if is_temporary_refusal(&error) => match client.exists(path).await {
                Ok(Some(_)) => return Ok(None),
                // The check was inconclusive, for example throttled, so start over.
                Err(exists_error) if ErrorClass::of(&exists_error) != ErrorClass::Definite => {
                    wait_if_retryable(client, exists_error).await?
                }
                Ok(None) | Err(_) => return Err(error),
            },
            // An existing node needs no ACL. `NoAuth` is the answer for one that this client may
            // not read.
            Err(error) if is_acl_needed(&error) => {
                match Box::pin(sync_if_possible_then_read(client.sync(path), client.exists(path))).await {
                    Ok(Some(_)) => return Ok(None),
                    Err(error) if error.is_server_code(ErrorCode::NoAuth) => return Ok(None),
                    Ok(None) => return Err(error),
                    Err(exists_error) => wait_if_retryable(client, exists_error).await?,
                }
            }
            // A retry is safe even after a lost reply: it does not matter which attempt, session or
            // client has created the node.
            Err(error) => wait_if_retryable(client, error).await?,
        }
    }
}

/// Returns `acl`, or else the default for `path`, without the `WRITE` permission. The server
/// deletes a container together with its data, so a write must fail instead.
///
/// Returns `None` if a client with credentials has no ACL: this must not name the open one for it.
fn without_write(client: &Client, path: &str, acl: Option<&[Acl]>) -> Option<Vec<Acl>> {
    let named = acl.map(<[Acl]>::to_vec).or_else(|| client.default_acl()?.for_node(path).map(Cow::into_owned));
    let mut acl = named.or_else(|| (!client.has_credentials()).then(Acl::open))?;
    acl.retain(|entry| entry.perms != Perms::WRITE);
    acl.iter_mut().for_each(|entry| entry.perms.0 &= !Perms::WRITE.0);
    Some(acl)
}

/// Where a missing node is in the path, which decides its ACL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The node for which the caller gave its ACL, such as `/chroot/a/b`.
    Target,
    /// An ancestor of the target, below the chroot: `/chroot/a`.
    Ancestor,
    /// Any other ancestor of the target: `/chroot`.
    ChrootOrAbove,
}

/// The ACL that the caller has given.
#[derive(Clone, Copy)]
enum AclSource<'a> {
    /// The ACL of the target alone.
    OneNode(Option<&'a [Acl]>),
    /// The ACL of a recipe. It covers the parents below the chroot too, because all clients of the
    /// recipe must be able to create them again.
    Recipe(Option<&'a [Acl]>),
    /// As `Recipe`, but the ACL is meant for a node without children. So even the target may need
    /// more permissions for this client. No other identity gains any.
    Leaf(Option<&'a [Acl]>),
    /// The ACL of all missing nodes.
    AllNodes(&'a [Acl]),
}

impl<'a> AclSource<'a> {
    /// Returns the ACL for a missing node, or `None` for the client's default. `path` is the full
    /// path on the server, so `client` must have no chroot.
    ///
    /// The client may have a general default ACL, and overrides of it for some paths.
    async fn acl_for(
        self,
        client: &Client,
        path: &str,
        mode: CreateMode,
        role: Role,
    ) -> Result<Option<Cow<'a, [Acl]>>, Error> {
        let acl = match self {
            Self::AllNodes(acl) => return Ok(Some(acl.into())),
            Self::OneNode(None) | Self::Recipe(None) | Self::Leaf(None) => return Ok(None),
            Self::OneNode(Some(acl)) | Self::Recipe(Some(acl)) | Self::Leaf(Some(acl)) => acl,
        };
        let is_leaf = matches!(self, Self::Leaf(_));
        // `/` is the parent of a node such as `/a`. It always exists, so its ACL is never used.
        if (role == Role::Target && !is_leaf) || path == "/" {
            return Ok(Some(acl.into()));
        }
        let uses_default = client.default_acl().is_some_and(|default| match (self, role) {
            // All clients of a recipe write below its helper node, so no default applies to it.
            (_, Role::Target) => false,
            // A recipe's ACL covers this node, so only an override takes precedence.
            (Self::Recipe(_) | Self::Leaf(_), Role::Ancestor) => default.override_for(path).is_some(),
            // `acl` was not given for this node, so either kind of default takes precedence.
            _ => default.takes_precedence(path),
        });
        if uses_default {
            return Ok(None);
        }
        // No default applies, so use `acl`, plus any permissions needed to create the child.
        // Only a container may give other clients more. It vanishes while the program runs, so a
        // refusal would not come at the first start, but when all members restart.
        let may_widen = !is_leaf && mode == CreateMode::Container;
        parent_acl::derive_from_child(client, path, acl, may_widen).await.map(Some)
    }
}
