//! Recognizes orphaned nodes: those that a recipe has deleted, but that a restored backup has
//! brought back.
//!
//! Suppose that a backup is taken while this client holds `/lock`. The client releases the lock,
//! and an operator then restores the backup. The lock's node is back and its session is alive, but
//! no guard will delete it. Clients are not told of a restore, and a single server does not even
//! begin a new epoch. So once recipes have released nodes, each reconnect starts a search that
//! deletes orphans.
//!
//! A node of the session is an orphan if this client's recipes have created it, and no guard owns
//! it. That spares nodes that the program has created directly, and those of a process whose
//! session this client has resumed. The search recognizes a recipe's node by one of these:
//!
//! 1. A tag in its name. In `/lock/_c_<GUID>-lock-0000000007`, the GUID ends with a hash of
//!    `/lock` under this client's secret key. The client thus need not remember each node.
//! 2. A tag in its data, if it is a work queue's claim.
//! 3. A recorded [`Place`] (its path or prefix) and range of `czxid`s, if the program chose the
//!    name, so that it has no tag.
//!
//! The client's [`NodeLedger`] holds the key, the places, and the names that guards own.

use std::{ops::RangeInclusive, pin::Pin};

use super::sequence_number::Number;
use super::{
    cleanup::{child, remove_in_background},
    guid::{Guid, hex},
    node_to_delete::NodeToDelete,
};
use crate::{
    SessionId, Zxid,
    client::{
        Background, Client, Error, ErrorKind,
        for_recipes::{NodeLedger, NodeReservation, Ownership, Place, SearchScope},
    },
    code::ErrorCode,
    hash::HashKey,
    path,
    recipes::{
        requests::session::{reconnected, wait_for_close},
        tasks::futures::first,
    },
};

/// Returns a tagged GUID for the name or data of an [`OwnNode`](super::own_node::OwnNode) below
/// `parent`. A node of this session with such a GUID counts as an orphan unless a guard owns it.
pub(crate) fn new_node_guid(client: &Client, session: SessionId, parent: &str) -> Guid {
    // The first call generates the random key. `Guid::new` calls the client, so it must run outside
    // `with_ledger`, which holds the client's lock.
    let known = client.with_ledger(|ledger| ledger.tag_key);
    let key = known.unwrap_or_else(|| {
        let new = Guid::new(client, session).into_key();
        client.with_ledger(|ledger| *ledger.tag_key.get_or_insert(new))
    });
    Guid::new(client, session).with_tag(tag(key, &client.root().to_server(parent)))
}

/// Records that a guard owns the node at `path`, until the result is dropped. Returns `None` if the
/// node's `name_or_data` has no tag.
pub(super) fn register_owner(client: &Client, path: &str, name_or_data: &str) -> Option<Box<Ownership>> {
    let path = client.root().to_server(path);
    // Leave out the sequence number: a guard registers before its create, and does not know it yet.
    let name_without_number = client.with_ledger(|ledger| {
        enable_orphan_search(ledger);
        up_to_valid_tag(ledger, &path, name_or_data)
    })?;
    Some(Box::new(Ownership::new(client, path::parent(&path)?, name_without_number)))
}

/// Records that a recipe has created nodes with zxids in the range `created`. `place_kind` says
/// what `path` is: for example, [`Place::SequentialPrefix`].
pub(crate) fn record_created_nodes(
    client: &Client,
    session: SessionId,
    place_kind: fn(String) -> Place,
    path: &str,
    created: RangeInclusive<Zxid>,
) {
    // The ledger covers only the current session.
    if client.session() == Some(session) {
        let place = place_kind(client.root().to_server(path).into());
        client.with_ledger(|ledger| {
            enable_orphan_search(ledger);
            ledger.add_place(place, created);
        });
    }
}

/// Records that a recipe is about to delete the node at `path` whose `czxid` is `created`, so that
/// the search deletes it again after a restore.
pub(crate) fn record_released_node(client: &Client, session: SessionId, path: &str, created: Zxid) {
    record_created_nodes(client, session, Place::ReleasedNode, path, created..=created);
}

/// Records the parent of a work queue's claim at `path`. A claim has its tag in its data, so the
/// search has to read the data of the session's nodes there.
pub(super) fn record_claim_parent(client: &Client, session: SessionId, path: &str) {
    let Some(parent) = path::parent(path) else { return };
    // Claims have tags, so the search ignores this range. But a full ledger evicts the place whose
    // range ends first, so end it at the latest zxid.
    record_created_nodes(client, session, Place::ClaimsBelow, parent, Zxid(0)..=client.last_zxid());
}

/// The search deletes a node at the path of a released `KeptNode`. Forgets that release, so that
/// the search spares a new node at `path`.
pub(crate) fn forget_released_node(client: &Client, path: &str) {
    let place = Place::ReleasedNode(client.root().to_server(path).into());
    client.with_ledger(|ledger| ledger.places.remove(&place));
}

/// Gives the client the task to start after each reconnect.
fn enable_orphan_search(ledger: &mut NodeLedger) {
    ledger.orphan_search = Some(delete_orphans_task);
}

/// The search: lists the session's nodes, and deletes the orphans among them.
fn delete_orphans_task(client: Background) -> Pin<Box<dyn Future<Output = ()> + Send>> {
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
            Ok(None) => {}
            Err(error) if matches!(error.kind(), ErrorKind::Server(_)) => {}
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
                Err(error) if matches!(error.kind(), ErrorKind::Server(_)) => {}
                unowned => return unowned,
            }
        }
    }
    let listed = client.get_ephemerals("/").in_session(session).retry_throttled().await;
    if listed == Err(ErrorKind::Server(ErrorCode::Unimplemented).into()) {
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
            Err(error) if error.is_server_code(ErrorCode::NoNode) => continue,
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

/// Returns `name_or_data` without what follows its tag, such as a sequence number. Returns `None`
/// if it lacks the tag of the node's parent. `path` is the node's path, including the chroot.
fn up_to_valid_tag<'a>(ledger: &NodeLedger, path: &str, name_or_data: &'a str) -> Option<&'a str> {
    let tag = hex(&tag(ledger.tag_key?, path::parent(path)?));
    name_or_data.rfind(&tag).map(|at| &name_or_data[..at + tag.len()])
}

/// Returns the tag for children of `parent`: six bytes, the size of a UUID's last group. It depends
/// on the parent, so that a node copied elsewhere is not taken for an orphan.
fn tag(key: HashKey, parent: &str) -> [u8; 6] {
    let [tag @ .., _, _] = key.hash(parent.as_bytes()).to_le_bytes();
    tag
}
