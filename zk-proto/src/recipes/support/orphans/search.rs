//! Deletes [orphans](super): released nodes that a restore from a backup has brought back.
//!
//! For example, a released lock's node reappears, and blocks all other contenders. So after a
//! reconnect, this task lists the session's nodes. It deletes those that a recipe has created and
//! no guard owns.
//!
//! The task recognizes a recipe's node in one of three ways:
//!
//! 1. Most nodes have a *tag* in their name: a hash under this client's secret key.
//! 2. A *claim*, the node with which a worker locks a work queue's item, has the tag in its data.
//! 3. If the program chose the name, there is no tag. The node's path and `czxid` must then match a
//!    record of where and when recipes have created nodes.
//!
//! The client's in-memory *ledger* stores the key, these records and the names that guards own.

use std::{ops::RangeInclusive, pin::Pin};

use super::up_to_valid_tag;
use crate::{
    SessionId, Zxid,
    client::{Background, Client, Error, NodeReservation, Place, SearchScope},
    code::ErrorCode,
    path,
    recipes::{
        contention::Number,
        support::{
            cleanup::{child, remove_in_background},
            futures::first,
            node_to_delete::NodeToDelete,
            session::{reconnected, wait_for_close},
        },
    },
};

pub(super) fn delete_orphans_task(client: Background) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        // Ignore errors, and stop at a reconnect, because each new connection starts a new search.
        let mut connections = client.connection_count();
        first! {
            _ = delete_orphans(&client) => {},
            () = reconnected(&client, &mut connections) => {},
            () = wait_for_close(&client) => {},
        }
    })
}

async fn delete_orphans(client: &Client) -> Result<(), Error> {
    let Some(session) = client.session() else { return Ok(()) };
    for path in list_candidates(client, session).await? {
        match identify_orphan(client, session, path).await {
            Ok(Some(orphan)) => remove_in_background(client, session, orphan),
            // A server error, such as `NoNode`, affects only this candidate.
            Ok(None) | Err(Error::Server(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns the paths of the session's nodes that may be orphans.
///
/// Avoids `get_ephemerals` if it can, because a server before 3.6 closes the connection on it.
async fn list_candidates(client: &Client, session: SessionId) -> Result<Vec<String>, Error> {
    // If all released nodes had a tag and share a few parents, listing those parents is enough.
    // That does not work for claims, because a child list shows no data.
    if let SearchScope::Below(parents) = client.with_ledger(|ledger| ledger.search_scope.clone()) {
        let are_tags_in_names = !parents.iter().any(|parent| has_claims(client, parent));
        if are_tags_in_names {
            match unowned_below(client, session, &parents).await {
                // Fall back to `get_ephemerals`, which needs no permission.
                Err(Error::Server(_)) => {}
                unowned => return unowned,
            }
        }
    }
    let listed = client.get_ephemerals("/").in_session(session).retry_throttled().await;
    if listed == Err(Error::Server(ErrorCode::Unimplemented)) {
        // Each further search would disconnect again, so disable them for this session.
        client.with_ledger(|ledger| ledger.lacks_get_ephemerals = true);
    }
    listed
}

/// Returns the session's nodes below these parents that have a tagged name and no guard.
async fn unowned_below(client: &Client, session: SessionId, parents: &[String]) -> Result<Vec<String>, Error> {
    let mut unowned = Vec::new();
    for parent in parents {
        let (names, _) = match client.get_children(parent).in_session(session).retry_throttled().await {
            Err(Error::Server(ErrorCode::NoNode)) => continue,
            listed => listed?,
        };
        let paths = names.iter().map(|name| child(parent, name));
        let candidates: Vec<_> = paths.filter(|path| is_tagged_and_unowned(client, path, path::name(path))).collect();
        for path in candidates {
            let stat = client.exists(&path).in_session(session).retry_throttled().await?;
            if stat.is_some_and(|stat| stat.ephemeral_owner == session) {
                unowned.push(path);
            }
        }
    }
    Ok(unowned)
}

/// Returns the node to delete if a recipe has created the one at `path`, and no guard owns it.
async fn identify_orphan(client: &Client, session: SessionId, path: String) -> Result<Option<NodeToDelete>, Error> {
    // 1. A tag in the name.
    if is_tagged_and_unowned(client, &path, path::name(&path)) {
        return Ok(Some(NodeToDelete::AtPath { path }));
    }

    // 2. A claim, with a tag in the data.
    if has_claims(client, path::parent(&path).unwrap_or("/")) {
        let (data, _) = client.get_data(&path).in_session(session).retry_throttled().await?;
        let token = String::from_utf8_lossy(&data).into_owned();
        return Ok(is_tagged_and_unowned(client, &path, &token).then_some(NodeToDelete::ByToken { path, token }));
    }

    // 3. No tag.
    let Some(own_zxids) = recorded_zxids(client, &path) else { return Ok(None) };
    let Some(stat) = client.exists(&path).in_session(session).retry_throttled().await? else { return Ok(None) };
    let is_recipe_node = stat.ephemeral_owner == session && own_zxids.contains(&stat.czxid);
    if !is_recipe_node {
        return Ok(None);
    }
    // Reserving fails if another task of this client is using the node.
    let Some(reservation) = NodeReservation::new(client, session, stat.czxid) else { return Ok(None) };
    Ok(Some(NodeToDelete::by_zxid(client, path, reservation)))
}

/// Returns whether the node at `path` has this client's tag, but no guard owns it.
fn is_tagged_and_unowned(client: &Client, path: &str, name_or_data: &str) -> bool {
    client.with_ledger(|ledger| {
        // The ledger stores names only up to the tag, so cut off a suffix like `-lock-0000000007`.
        up_to_valid_tag(ledger, path, name_or_data).is_some_and(|name| !ledger.owned_names.contains(name))
    })
}

/// Returns whether the client has created claims below `parent`.
fn has_claims(client: &Client, parent: &str) -> bool {
    let place = Place::ClaimsBelow(parent.to_owned());
    client.with_ledger(|ledger| ledger.places.contains_key(&place))
}

/// Returns the range of zxids in which recipes have created nodes at `path`, or sequential nodes
/// with its prefix.
fn recorded_zxids(client: &Client, path: &str) -> Option<RangeInclusive<Zxid>> {
    let zxids_at = |place: Place| client.with_ledger(|ledger| ledger.places.get(&place).cloned());
    if let Some(zxids) = zxids_at(Place::ReleasedNode(path.to_owned())) {
        return Some(zxids);
    }
    possible_prefixes(path).find_map(|prefix| zxids_at(Place::SequentialPrefix(prefix.into())))
}

/// Returns the path of a sequential node without its number. There are two answers if a hyphen may
/// be either the end of the prefix or a minus sign.
fn possible_prefixes(path: &str) -> impl Iterator<Item = &str> {
    // A number has ten characters, or a minus sign and ten digits.
    [10, 11].into_iter().filter_map(|length| {
        let (prefix, number) = path.split_at_checked(path.len().checked_sub(length)?)?;
        Number::parse(number).map(|_| prefix)
    })
}
