//! Finds an ephemeral node of this session after the reply to its create was lost.
//!
//! The client has reconnected by then, perhaps to a server that has not yet applied the create. So
//! every search reads [after a `sync`](sync_then_read). A node that is missing then normally
//! stays missing: the session has moved, so the leader refuses writes from the old server. But a
//! stalled server can move the session back with an old handshake, and then deliver the create
//! [late](super). Callers must handle that themselves.
//!
//! | the node's name | search with |
//! |---|---|
//! | begins with a unique prefix | [`find_by_prefix`], or [`find_own_ephemeral_with_stat`] to get the `Stat` too |
//! | has a common prefix, but the rest identifies it | [`find_own_ephemeral`] or [`find_own_ephemeral_with_stat`], with a filter |
//! | is only a common prefix and a sequence number, as in `lock-0000000007` | [`find_unreserved`] |
//! | is fixed, and other clients use it too | [`find_by_token`] |
//!
//! A search starts again if one of its reads gets no reply (`InDoubt`). If the server throttles a
//! read, the search returns that error, so that the caller can back off.

use crate::{
    SessionId, Zxid,
    client::{Client, Error, for_recipes::NodeReservation},
    code::ErrorCode,
    recipes::{
        nodes::{child_path::child, sequence_number::Number},
        requests::session::{ErrorClass, sync_then_read},
        tasks::futures::BoxFuture,
    },
    record::Stat,
};

/// Returns the path of an ephemeral child of `parent` that belongs to `session`, and whose name
/// begins with `prefix`.
///
/// # Errors
///
/// When the session has ended, and server errors.
pub(crate) async fn find_by_prefix(
    client: &Client,
    session: SessionId,
    parent: &str,
    prefix: &str,
) -> Result<Option<String>, Error> {
    find_own_ephemeral(client, session, parent, prefix, &|_| true).await
}

/// As [`find_by_prefix`], with a filter. `is_match` gets the part of a name that follows `prefix`,
/// and returns whether this is the wanted node. Of several matches, the lowest name wins.
pub(crate) fn find_own_ephemeral<'a>(
    client: &'a Client,
    session: SessionId,
    parent: &'a str,
    prefix: &'a str,
    is_match: &'a (dyn Fn(&str) -> bool + Sync),
) -> BoxFuture<'a, Result<Option<String>, Error>> {
    Box::pin(async move {
        let path_prefix = child(parent, prefix);
        let is_wanted = |path: &String| path.strip_prefix(&*path_prefix).is_some_and(is_match);
        loop {
            let list = client.get_ephemerals(&path_prefix).in_session(session);
            let found = match sync_then_read(client.sync(parent).in_session(session), list).await {
                Ok(paths) => Ok(paths.into_iter().filter(is_wanted).min()),
                Err(error) if error.is_server_code(ErrorCode::Unimplemented) => {
                    find_among_children(client, session, parent, prefix, &is_match).await
                }
                Err(error) => Err(error),
            };
            match found {
                Err(error) if error.is_server_code(ErrorCode::NoNode) => return Ok(None),
                // No reply has arrived. Search again.
                Err(error) if ErrorClass::of(&error) == ErrorClass::InDoubt => {}
                found => return found,
            }
        }
    })
}

/// As [`find_own_ephemeral`], but also returns the node's [`Stat`].
///
/// If the connection breaks between the search and the read of the `Stat`, starts again. Giving up
/// at that point would leave the node behind.
pub(crate) async fn find_own_ephemeral_with_stat(
    client: &Client,
    session: SessionId,
    parent: &str,
    prefix: &str,
    is_match: impl Fn(&str) -> bool + Sync,
) -> Result<Option<(String, Stat)>, Error> {
    loop {
        let found = find_own_ephemeral(client, session, parent, prefix, &is_match).await?;
        let Some(path) = found else { return Ok(None) };
        match client.exists(&path).in_session(session).await {
            // If the node was deleted since the search, this client has no node.
            Ok(stat) => return Ok(stat.map(|stat| (path, stat))),
            // No reply has arrived. Search again.
            Err(error) if ErrorClass::of(&error) == ErrorClass::InDoubt => {}
            Err(error) => return Err(error),
        }
    }
}

/// Finds an ephemeral node of `session` that is named `prefix` and a sequence number, and that no
/// other caller of this client has reserved. Returns its path and its [`NodeReservation`].
///
/// Such a name does not show which caller created the node. So a caller that has lost a reply
/// adopts any unreserved node, and the cleanup of a cancelled create deletes any. A search never
/// returns to a node that it has skipped, so both must try the lowest name first, or a node leaks:
///
/// 1. Caller A has reserved node 1. Caller B has created node 2, but lost the reply.
/// 2. B's search skips node 1. Then A is cancelled, which frees node 1 and starts a cleanup.
/// 3. If the cleanup deleted node 2, B would create a third node, and node 1 would stay.
///
/// By taking the lowest name, the cleanup deletes node 1, and B goes on to find node 2.
pub(crate) fn find_unreserved<'a>(
    client: &'a Client,
    session: SessionId,
    parent: &'a str,
    prefix: &'a str,
) -> BoxFuture<'a, Result<Option<(String, NodeReservation)>, Error>> {
    Box::pin(async move {
        let path_prefix = child(parent, prefix);
        // The prefix `n-` must not match `n-1-0000000007`.
        let is_number = |rest: &str| Number::parse(rest).is_some();
        let mut skipped_numbers: Vec<String> = Vec::new();
        loop {
            let is_match = |rest: &str| is_number(rest) && !skipped_numbers.iter().any(|number| number == rest);
            let found = find_own_ephemeral(client, session, parent, prefix, &is_match).await?;
            let Some(path) = found else { return Ok(None) };
            match reserve_existing(client, session, &path).await {
                Ok(Some(reservation)) => return Ok(Some((path, reservation))),
                // Another caller holds the node, or has just deleted it.
                Ok(None) => skipped_numbers.push(path[path_prefix.len()..].to_string()),
                // No reply has arrived. The next search finds this node again.
                Err(error) if ErrorClass::of(&error) == ErrorClass::InDoubt => {}
                Err(error) => return Err(error),
            }
        }
    })
}

/// Reserves the node at `path`. Returns `None` if another caller has reserved it, or if it is gone.
async fn reserve_existing(client: &Client, session: SessionId, path: &str) -> Result<Option<NodeReservation>, Error> {
    let exists = async || client.exists(path).in_session(session).await;
    let Some(stat) = exists().await? else { return Ok(None) };
    let Some(reservation) = NodeReservation::new(client, session, stat.czxid) else { return Ok(None) };
    // Another caller may have deleted the node and released its reservation since the first read.
    // So check that the node still exists.
    let is_there = exists().await?.is_some_and(|stat| stat.czxid == reservation.created());
    Ok(is_there.then_some(reservation))
}

/// One attempt of [`find_own_ephemeral`] on a server before 3.6, which has no `getEphemerals`.
/// Lists the children of `parent` instead.
async fn find_among_children(
    client: &Client,
    session: SessionId,
    parent: &str,
    prefix: &str,
    is_match: impl Fn(&str) -> bool,
) -> Result<Option<String>, Error> {
    let list = client.get_children(parent).in_session(session);
    let (names, _) = sync_then_read(client.sync(parent).in_session(session), list).await?;
    let mut matches = Vec::from_iter(names.iter().filter(|name| name.strip_prefix(prefix).is_some_and(&is_match)));
    matches.sort_unstable();
    // Check the owner: a matching node may belong to an earlier session that is about to expire.
    for name in matches {
        let path = child(parent, name);
        let stat = client.exists(&path).in_session(session).await?;
        if stat.is_some_and(|stat| stat.ephemeral_owner == session) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Reads the node at a path that other clients use too. Returns its creation zxid if the node
/// belongs to `session`, and its data is `token`. That unique value distinguishes callers that
/// share the session.
pub(crate) fn find_by_token<'a>(
    client: &'a Client,
    session: SessionId,
    path: &'a str,
    token: &'a str,
) -> BoxFuture<'a, Result<Option<Zxid>, Error>> {
    Box::pin(async move {
        loop {
            let read = client.get_data(path).in_session(session);
            return match sync_then_read(client.sync(path).in_session(session), read).await {
                Ok((data, stat)) => Ok((stat.ephemeral_owner == session && data == token).then_some(stat.czxid)),
                Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(None),
                Err(error) if ErrorClass::of(&error) == ErrorClass::InDoubt => continue,
                Err(error) => Err(error),
            };
        }
    })
}
