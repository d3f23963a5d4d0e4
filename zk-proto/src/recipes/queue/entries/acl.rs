//! Preserves an item's ACL when a consumer creates the item's node again, to move it or put it
//! back. The further parents of a work queue inherit the ACL of its entries in the same way.

use std::sync::Arc;

use super::store::{Model, Store, in_one_session};
use crate::{
    SessionId,
    acl::Perms,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        nodes::{open_node::perms_of_all, parents::ensure_containers},
        reporting::report::Report,
        requests::session::retry_in_session,
        tasks::futures::{BoxFuture, join},
    },
    record::Acl,
};

/// Reads the ACL of the entry at `path`, in a form that the client can store again, apart from
/// [masked digests](has_masked_digest). Returns `None` if the entry is gone.
///
/// # Errors
///
/// When the session has ended, and [`NoAuth`](ErrorCode::NoAuth) when the server hides the ACL.
async fn read_entry_acl(client: &Client, session: SessionId, path: &str) -> Result<Option<Vec<Acl>>, Error> {
    let mut acl = match retry_in_session(client, || client.get_acl(path).in_session(session).expect_acl_error()).await {
        Err(error) if error.is_server_code(ErrorCode::NoNode) => return Ok(None),
        read => read?.0,
    };
    // Keeper lists no entry for an open node.
    if acl.is_empty() {
        return Ok(Some(Acl::open()));
    }
    // A stored entry that matches no client must not keep the item from being put back or moved.
    acl.retain(|entry| has_masked_digest(entry) || !client.refuses_entry(entry));
    Ok(Some(acl))
}

/// Returns the ACL with which to put the entry at `path` back, or `None` for the client's default.
///
/// The default could expose the item, so the entry's own ACL comes first. But without its masked
/// digests, that ACL would lock the other consumers out.
///
/// # Errors
///
/// As [`read_entry_acl`].
pub(crate) async fn acl_to_restore(
    client: &Client,
    session: SessionId,
    path: &str,
) -> Result<Option<Arc<[Acl]>>, Error> {
    let Some(acl) = read_entry_acl(client, session, path).await? else { return Ok(None) };
    let prefers_default = acl.iter().any(has_masked_digest)
        && default_perms(client, path).is_some_and(|perms| perms_of_all(&acl).contains(perms));
    Ok((!prefers_default).then(|| acl.into()))
}

/// Returns the permissions that the client's default for `path` grants to all clients.
fn default_perms(client: &Client, path: &str) -> Option<Perms> {
    Some(perms_of_all(&client.default_acl()?.for_node(&client.root().to_server(path))?))
}

/// Returns the ACL to copy from the node at `old` to its replacement at `new`. Call it only if the
/// queue has no ACL setting.
///
/// Returns `None` if the client's default for `new` exposes nothing: it grants all clients no more
/// than `old` does, `old` is gone, or all clients have `ADMIN` there.
///
/// # Errors
///
/// As [`read_entry_acl`].
pub(crate) async fn acl_to_copy(
    client: &Client,
    session: SessionId,
    old: &str,
    new: &str,
) -> Result<Option<Arc<[Acl]>>, Error> {
    let default_perms = default_perms(client, new);
    if default_perms == Some(Perms::NONE) {
        return Ok(None);
    }
    let Some(acl) = read_entry_acl(client, session, old).await? else { return Ok(None) };
    let old_perms = perms_of_all(&acl);
    let exposes_nothing =
        old_perms.contains(Perms::ADMIN) || default_perms.is_some_and(|perms| old_perms.contains(perms));
    Ok((!exposes_nothing).then(|| acl.into()))
}

/// Returns the error for the node at `path`, whose ACL the client needs but cannot copy.
pub(crate) fn masked_acl_error(client: &Client, path: &str) -> Error {
    let message = "cannot copy the ACL, whose digests only `ADMIN` may see: set an `acl` on the queue";
    client.at("getAcl", path)(Error::from(ErrorKind::Server(ErrorCode::NoAuth)).with_message(message))
}

impl Store {
    /// Returns the ACL of the node `old` for the node `new`. If that cannot be copied, returns the
    /// queue's ACL, or `None` for the client's default.
    ///
    /// # Errors
    ///
    /// When the session has ended, and `NoAuth` if the default could expose more than `old` does.
    pub(crate) async fn acl_like(&self, session: SessionId, old: &str, new: &str) -> Result<Option<Arc<[Acl]>>, Error> {
        let client = &self.client;
        let (old_perms, refusal) = match read_entry_acl(client, session, old).await {
            Ok(None) => return Ok(self.acl.clone()),
            Ok(Some(acl)) if !acl.iter().any(has_masked_digest) => return Ok(Some(acl.into())),
            Ok(Some(acl)) => (perms_of_all(&acl), masked_acl_error(client, old)),
            Err(error) if error.is_server_code(ErrorCode::NoAuth) => (Perms::NONE, error),
            Err(error) => return Err(error),
        };
        let is_safe = self.acl.is_some() || default_perms(client, new).is_some_and(|perms| old_perms.contains(perms));
        if is_safe { Ok(self.acl.clone()) } else { Err(refusal) }
    }

    /// As [`acl_like`](Self::acl_like), for a parent. `model` may be a container, which no client may
    /// write. So those that may create children get `WRITE` too, and lose it at a new container.
    pub(crate) async fn acl_of_helpers(
        &self,
        session: SessionId,
        model: &str,
        new: &str,
    ) -> Result<Option<Arc<[Acl]>>, Error> {
        let with_write = |entry: &Acl| {
            let perms = if entry.perms.contains(Perms::CREATE) { entry.perms | Perms::WRITE } else { entry.perms };
            Acl { perms, ..entry.clone() }
        };
        Ok(self.acl_like(session, model, new).await?.map(|acl| acl.iter().map(with_write).collect()))
    }

    /// Returns the ACL for the node `new` of dead letters, or `None` if the client's default is no
    /// more open than the node `origin`, or comes from a rule for this path.
    ///
    /// Workers create the dead letters, so those that may delete items get `CREATE` and `WRITE` too.
    pub(crate) fn acl_of_dead_letters<'a>(
        &'a self,
        origin: &'a str,
        new: &'a str,
    ) -> BoxFuture<'a, Result<Option<Vec<Acl>>, Error>> {
        Box::pin(async move {
            let client = &self.client;
            if client.default_acl().is_some_and(|default| default.override_for(&client.root().to_server(new)).is_some())
            {
                return Ok(None);
            }
            let (_, acl) = in_one_session(client, |session| acl_to_copy(client, session, origin, new)).await?;
            let Some(acl) = acl else { return Ok(None) };
            if acl.iter().any(has_masked_digest) {
                return Err(masked_acl_error(client, origin));
            }
            let for_workers = |entry: &Acl| {
                let added =
                    if entry.perms.contains(Perms::DELETE) { Perms::CREATE | Perms::WRITE } else { Perms::NONE };
                Acl { perms: entry.perms | added, ..entry.clone() }
            };
            Ok(Some(acl.iter().map(for_workers).collect()))
        })
    }

    /// Creates the parent `path` and its missing ancestors, with the ACL of `model`.
    pub(crate) fn ensure_like<'a>(&'a self, model: &'a Model, path: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let (_, acl) =
                in_one_session(&self.client, |session| self.acl_of_helpers(session, &model.path, path)).await?;
            ensure_containers(&self.client, path, acl.as_deref(), model.containers).await.map(drop)
        })
    }
}

fn has_default_acl(client: &Client, path: &str) -> bool {
    client.default_acl().is_some_and(|default| default.takes_precedence(&client.root().to_server(path)))
}

/// Warns if the node `dead` gives all clients a permission that the queue's node does not. Call it
/// after a divert, and only if the queue has no ACL setting.
///
/// The client checks each path once, in the background, so that this cannot fail or delay a divert.
/// It finds dead letters that were created before the queue's node got its ACL.
pub(crate) fn warn_of_open_dead_letters(client: &Client, queue: Arc<str>, dead: Arc<str>) {
    if !cfg!(feature = "tracing") || has_default_acl(client, &dead) || !client.note_dead_letters(&dead) {
        return;
    }
    client.spawn(|client| async move {
        let perms = join(world_perms(&client, &queue), world_perms(&client, &dead)).await;
        let (Some(queue_perms), Some(dead_perms)) = perms else { return };
        if !queue_perms.contains(dead_perms) {
            Report::OpenDeadLetters.emit(&client, &dead);
        }
    });
}

/// Returns the permissions of all clients on the node at `path`, or `None` if the read fails.
async fn world_perms(client: &Client, path: &str) -> Option<Perms> {
    match client.get_acl(path).await {
        Ok((acl, _)) => Some(perms_of_all(&acl)),
        // The node is private even to this client.
        Err(error) if error.is_server_code(ErrorCode::NoAuth) => Some(Perms::NONE),
        Err(_) => None,
    }
}

/// Returns whether the server has replaced this entry's digest by `x`. It does that for a client
/// without the `ADMIN` permission.
pub(crate) fn has_masked_digest(entry: &Acl) -> bool {
    has_scheme(entry, "digest") && entry.id.id.as_ref().is_some_and(|id| id.ends_with(":x"))
}

pub(crate) fn has_scheme(entry: &Acl, scheme: &str) -> bool {
    entry.id.scheme.as_deref() == Some(scheme)
}
