//! Validates the reads of a [`Transaction`](super::Transaction) by repeating them. This is
//! necessary after its function has failed, or when the server refuses the `multi` that would check
//! its nodes. A read-only server refuses every `multi`.

use crate::{
    SessionId, Zxid,
    client::{Client, Error},
    path,
    recipes::{
        requests::session::{sync_if_possible_then_read, wait_for_session},
        tasks::futures::join_all,
    },
    record::Stat,
};

/// Returns whether each node still has the `mzxid` of its given `Stat`, or is still missing. Takes
/// one round trip.
///
/// Unlike [`is_unchanged`], this misses a node that is created and deleted again during the call.
/// In return, the siblings of a missing node may change, as they do all the time in a busy parent.
pub(super) async fn is_current(client: &Client, mut nodes: Vec<(&str, Option<Stat>)>) -> Result<bool, Error> {
    let session = wait_for_session(client).await?;
    // Missing nodes come first. The later replies then show that the others existed at that time.
    nodes.sort_by_key(|(_, expected)| expected.is_some());
    let reads = Vec::from_iter(nodes.iter().map(|(path, _)| exists(client, session, path)));
    let read_all = async { join_all(reads).await.into_iter().collect::<Result<Vec<_>, _>>() };
    let found = sync_if_possible_then_read(client.sync("/").in_session(session), read_all).await?;
    let mzxid = |stat: Option<Stat>| stat.map(|stat| stat.mzxid);
    Ok(found.into_iter().map(mzxid).eq(nodes.into_iter().map(|(_, expected)| mzxid(expected))))
}

/// Returns whether there was a moment during this call at which each node had the `mzxid` of its
/// given `Stat`. `None` stands for a missing node.
///
/// Reads all nodes twice. A node that shows the same zxid both times has not changed in
/// between, so at the moment between the two passes, all nodes were in the expected state.
pub(super) async fn is_unchanged(client: &Client, nodes: &[(&str, Option<Stat>)]) -> Result<bool, Error> {
    let session = wait_for_session(client).await?;
    // Read after a `sync`, in case the server lags. `sync_if_possible_then_read` also accepts a
    // read-only server, which cannot sync.
    let first_pass =
        sync_if_possible_then_read(client.sync("/").in_session(session), read_all(client, session, nodes)).await?;
    if first_pass.is_none() {
        return Ok(false);
    }
    let second_pass = read_all(client, session, nodes).await?;
    Ok(first_pass == second_pass)
}

/// Returns the zxid of each node's last change: its `mzxid`, or [`ancestor_pzxid`] for a missing
/// node. Returns `None` if a node differs from its given state.
async fn read_all(
    client: &Client,
    session: SessionId,
    nodes: &[(&str, Option<Stat>)],
) -> Result<Option<Vec<Zxid>>, Error> {
    let mut changes = Vec::with_capacity(nodes.len());
    for (path, expected) in nodes {
        let found = exists(client, session, path).await?;
        if found.map(|stat| stat.mzxid) != expected.map(|stat| stat.mzxid) {
            return Ok(None);
        }
        let change = match found {
            Some(stat) => stat.mzxid,
            None => match ancestor_pzxid(client, session, path).await? {
                Some(change) => change,
                None => return Ok(None),
            },
        };
        changes.push(change);
    }
    Ok(Some(changes))
}

/// Returns the `pzxid` of a missing node's nearest existing ancestor. That zxid changes even if the
/// node is created and deleted again. Returns `None` when the missing node, or one of its missing
/// ancestors, was created meanwhile.
async fn ancestor_pzxid(client: &Client, session: SessionId, path: &str) -> Result<Option<Zxid>, Error> {
    let mut missing = path;
    while let Some(parent) = path::parent(missing) {
        if let Some(stat) = exists(client, session, parent).await? {
            // `missing` may have been created just before its parent was read. Comparing this
            // `pzxid` with a later one would not reveal that, so check the node again.
            let is_still_missing = exists(client, session, missing).await?.is_none();
            return Ok(is_still_missing.then_some(stat.pzxid));
        }
        missing = parent;
    }
    // The client's chroot is missing, so nothing below it exists.
    Ok(Some(Zxid(0)))
}

async fn exists(client: &Client, session: SessionId, path: &str) -> Result<Option<Stat>, Error> {
    client.exists(path).in_session(session).retry_throttled().await
}
