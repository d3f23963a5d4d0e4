//! Recognizes *orphans*: nodes that a recipe has deleted, but that a restored backup has brought
//! back.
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
//! * A *tag* in its name. In `/lock/_c_<GUID>-lock-0000000007`, the GUID ends with a hash of
//!   `/lock` under this client's secret key. The client thus need not remember each node.
//! * A tag in its data, if it is a *claim*: the node with which a worker takes a work queue's item.
//! * A recorded [`Place`] (its path or prefix) and range of `czxid`s, if it has no tag.
//!
//! The client's [`NodeLedger`] holds the key, the places, and the names that guards own.

mod search;

use std::ops::RangeInclusive;

use super::guid::{Guid, hex};
use crate::{
    SessionId, Zxid,
    client::{Client, NodeLedger, Ownership, Place},
    hash::HashKey,
    path,
};

/// Returns a tagged GUID for the name or data of an [`OwnNode`](super::protected::OwnNode) below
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

/// Returns the tag for children of `parent`: six bytes, the size of a UUID's last group. It depends
/// on the parent, so that a node copied elsewhere is not taken for an orphan.
fn tag(key: HashKey, parent: &str) -> [u8; 6] {
    let [tag @ .., _, _] = key.hash(parent.as_bytes()).to_le_bytes();
    tag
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

/// Returns `name_or_data` without what follows its tag, such as a sequence number. Returns `None`
/// if it lacks the tag of the node's parent. `path` is the node's path, including the chroot.
fn up_to_valid_tag<'a>(ledger: &NodeLedger, path: &str, name_or_data: &'a str) -> Option<&'a str> {
    let tag = hex(&tag(ledger.tag_key?, path::parent(path)?));
    name_or_data.rfind(&tag).map(|at| &name_or_data[..at + tag.len()])
}

/// Gives the client the task to start after each reconnect.
fn enable_orphan_search(ledger: &mut NodeLedger) {
    ledger.orphan_search = Some(search::delete_orphans_task);
}
