//! Claims the first free one of several entries, in one round trip.
//!
//! A worker sends a transaction for each entry, in their order and without waiting for replies.
//! Each creates the entry's claim and the same marker, an ephemeral node beside the claims. So the
//! first that finds its entry free succeeds, and the later ones fail. The marker is deleted at
//! once. Other clients only compare the claims' names with those of entries, and no entry has a
//! marker's name.
//!
//! # Why it is safe
//!
//! * **Exclusion.** A claim is the same node as ever, created under the same check of the entry.
//!   The marker only makes transactions fail.
//! * **Order.** A claim is used only if the server has said of each earlier entry that it is
//!   claimed or gone. After any other answer, such as for a throttled request, the claim is given
//!   back.
//! * **Lost replies, dropped futures, expiry.** Each possible claim and the marker have an
//!   [`OwnNode`] before anything is sent, which deletes the node unless a reply rules it out. That
//!   does not rely on the marker, which an operator may delete. All of them end with the session.
//! * **Refusals, quotas, ACLs.** A flight never fails a take. The worker goes on with a single
//!   claim, which needs no marker, and which returns the error if it is refused too.
//! * **Withheld events.** A flight waits for no event.

use super::claim::{ClaimTarget, Claimed, refusal};
use crate::{
    client::Error,
    code::CreateMode,
    recipes::support::{
        cleanup::{Leftover, child},
        futures::join_all,
        protected::OwnNode,
    },
    request::Create2,
};

/// The result of a flight.
pub(super) enum Flight {
    /// The position of the entry, and what became of its claim.
    Won(usize, Box<Claimed>),
    /// All entries were claimed or gone.
    Lost,
    /// An entry may still be free. The worker has no claim.
    Interrupted(Error),
}

/// Claims the first free one of these entries of one queue.
///
/// # Errors
///
/// When a claim cannot be given back or read. The client then deletes it in the background.
pub(super) async fn claim_first(targets: &[ClaimTarget<'_>]) -> Result<Flight, Error> {
    let Some(ClaimTarget { store, session, claims, token, .. }) = targets.first() else { return Ok(Flight::Lost) };
    let client = &store.client;
    let path = child(claims, &format!("marker-{token}"));
    let marker = OwnNode::expected(client, *session, path.clone(), Leftover::Node { path: path.clone() });
    let owners: Vec<_> = targets.iter().map(ClaimTarget::owner).collect();
    let create_marker = Create2 { acl: store.acl(), ..Create2::new(&path, b"").mode(CreateMode::Ephemeral) };
    let attempts: Vec<_> =
        targets.iter().map(|target| target.transaction().create_with(create_marker.clone()).into_future()).collect();
    let replies = join_all(attempts).await;

    let mut won = None;
    let mut interruption = None;
    let mut unwanted = Vec::new();
    for (position, (own, reply)) in owners.into_iter().zip(replies).enumerate() {
        let is_open = won.is_none() && interruption.is_none();
        let error = match reply {
            Ok(results) if is_open => {
                won = Some((position, own, results));
                continue;
            }
            Ok(_) => {
                unwanted.push(own);
                continue;
            }
            Err(error) => error,
        };
        if error.is_certainly_not_applied() {
            own.forget();
        } else {
            unwanted.push(own);
        }
        match refusal(&error) {
            Some(Claimed::Gone) => store.backlog.remove(targets[position].name()),
            None if is_open => interruption = Some(error),
            Some(_) | None => {}
        }
    }
    if won.is_none() && unwanted.is_empty() {
        marker.forget();
    } else {
        drop(marker);
    }
    if let Some((position, own, results)) = won {
        return Ok(Flight::Won(position, Box::new(targets[position].adopt(own, &results).await?)));
    }
    // Otherwise the next list would show these entries as claimed, and the worker would skip them.
    join_all(unwanted.into_iter().map(OwnNode::delete)).await.into_iter().collect::<Result<(), _>>()?;
    Ok(interruption.map_or(Flight::Lost, Flight::Interrupted))
}
