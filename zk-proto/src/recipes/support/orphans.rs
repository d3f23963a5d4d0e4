//! Deletes the nodes of recipes that a restore has brought back.
//!
//! Sessions that are in a backup go on after it is restored. A lock that was released since is then
//! held again, by a node that no guard owns. Nothing tells a client of a restore, and a single
//! server does not even begin a new epoch. So after each reconnect, a session in which recipes have
//! created nodes lists its ephemeral nodes, which costs one request.
//!
//! A node is deleted only if it is certainly a recipe's. The program's own nodes stay, and so do
//! those of a process whose session this one has resumed.
//!
//! * Locks, elections, semaphores, barriers and markers have unique names. These end with a tag of
//!   the client, so it recognizes them however many it has released.
//! * For other names the client remembers the [`Place`].

use std::pin::{Pin, pin};

use super::{
    cleanup::{Leftover, clean_up},
    futures::select,
    guid::{Guid, hex},
    session::{reconnected, wait_for_close},
};
use crate::{
    SessionId, Zxid,
    client::{Background, Client, Error, NodeClaim, NodeLedger, Ownership, Place},
    code::ErrorCode,
    path,
};

/// Returns a unique name for the node of an [`OwnNode`](super::protected::OwnNode), or for its
/// data. The client deletes any other node with such a name.
pub(crate) fn tagged_name(client: &Client, session: SessionId) -> Guid {
    let guid = Guid::new(client, session);
    guid.with_tag(client.with_ledger(|ledger| *ledger.tag.get_or_insert(guid.tag())))
}

/// Notes that a node with this name or data has an owner, if it is tagged.
pub(super) fn own(client: &Client, name: &str) -> Option<Ownership> {
    let name = client.with_ledger(|ledger| {
        ledger.after_reconnect = Some(start);
        up_to_tag(ledger, name)
    })?;
    Some(Ownership::new(client, name))
}

/// Notes that a recipe has had nodes at a place, which transactions up to `until` have created.
pub(crate) fn note_place(client: &Client, session: SessionId, place: fn(String) -> Place, path: &str, until: Zxid) {
    if client.session() == Some(session) {
        let place = place(client.root().to_server(path).into());
        client.with_ledger(|ledger| {
            ledger.after_reconnect = Some(start);
            ledger.add_place(place, until);
        });
    }
}

/// Returns the name up to the end of the client's tag. `None` if it has no such tag.
fn up_to_tag<'a>(ledger: &NodeLedger, name: &'a str) -> Option<&'a str> {
    let tag = hex(&ledger.tag?);
    name.rfind(&tag).map(|at| &name[..at + tag.len()])
}

fn is_unowned(ledger: &NodeLedger, name: &str) -> bool {
    up_to_tag(ledger, name).is_some_and(|name| !ledger.owned.contains(name))
}

fn start(client: Background) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        // The next connection starts another task, which also makes up for any error of this one.
        let mut connections = client.connections();
        let (next, closing) = (pin!(reconnected(&client, &mut connections)), pin!(wait_for_close(&client)));
        select(pin!(sweep(&client)), pin!(select(next, closing))).await;
    })
}

async fn sweep(client: &Client) -> Result<(), Error> {
    let Some(session) = client.session() else { return Ok(()) };
    let listed = client.get_ephemerals("/").in_session(session).retry_throttled().await;
    if listed == Err(Error::Server(ErrorCode::Unimplemented)) {
        // Such a server also closes the connection, so the client does not ask the next one.
        client.with_ledger(|ledger| ledger.is_unsupported = true);
    }
    for path in listed? {
        match orphan(client, session, path).await {
            Ok(Some(orphan)) => clean_up(client, session, orphan),
            Ok(None) | Err(Error::Server(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns what to delete if a node of the session is a recipe's, and has no owner.
async fn orphan(client: &Client, session: SessionId, path: String) -> Result<Option<Leftover>, Error> {
    if client.with_ledger(|ledger| is_unowned(ledger, path::name(&path))) {
        return Ok(Some(Leftover::Node { path }));
    }
    let until = |place| client.with_ledger(|ledger| ledger.places.get(&place).copied());
    if until(Place::Claims(path::parent(&path).unwrap_or("/").to_string())).is_some() {
        let (data, _) = client.get_data(&path).in_session(session).retry_throttled().await?;
        let token = String::from_utf8_lossy(&data).into_owned();
        let is_orphan = client.with_ledger(|ledger| is_unowned(ledger, &token));
        return Ok(is_orphan.then_some(Leftover::Shared { path, token }));
    }
    let beginning = without_number(&path);
    let numbered = (beginning != path).then(|| until(Place::Numbered(beginning.to_string()))).flatten();
    let Some(until) = until(Place::Node(path.clone())).max(numbered) else { return Ok(None) };
    let stat = client.exists(&path).in_session(session).retry_throttled().await?;
    let stat = stat.filter(|stat| stat.ephemeral_owner == session && stat.czxid <= until);
    Ok(stat.and_then(|stat| NodeClaim::new(client, stat.czxid)).map(|claim| Leftover::Claimed { path, claim }))
}

/// Returns the path of a sequential node without its number.
pub(super) fn without_number(path: &str) -> &str {
    path.trim_end_matches(|last: char| last.is_ascii_digit() || last == '-')
}
