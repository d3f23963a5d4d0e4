//! Counts how often a queue entry was claimed, for queues that limit deliveries (`divert_after`).
//!
//! A *claim* is an ephemeral node that reserves an entry for one worker. The counter is the entry's
//! version, which the worker increments by rewriting the data unchanged. Usually the transaction
//! that creates the claim does that. But when many workers compete, each would have to read and
//! send the data. So they claim first, and only the winner rewrites the entry, here.

use super::{ClaimOutcome, ClaimTarget, Item, OwnNode};
use crate::{
    client::Error,
    code::ErrorCode,
    recipes::support::{futures::join, session::retry_in_session},
    request::SetData,
};

impl ClaimTarget<'_> {
    /// Returns the item with its new version, or `Changed` if the claim or the entry is gone.
    pub(in crate::recipes::queue::work) async fn count_won_claim(
        &self,
        guard: OwnNode,
        item: Item,
    ) -> Result<ClaimOutcome, Error> {
        let client = &self.store.client;
        let session = self.session;
        let rewrite_entry = || {
            let request = SetData { path: &self.entry_path, data: item.raw().into(), version: item.version() };
            client.request(request).in_session(session)
        };
        // Another client may delete the claim, and another worker may then claim and rewrite the
        // entry. Finding our claim intact rules that out, up to the time of the check.
        let still_holds_claim = || async {
            let claim = retry_in_session(client, || client.exists(&self.claim_path).in_session(session)).await?;
            Ok::<_, Error>(claim.is_some_and(|claim| claim.czxid == guard.created()))
        };
        // `join` queues the rewrite first, so the claim is checked after it.
        let (rewritten, claim_check) = join(retry_in_session(client, rewrite_entry), still_holds_claim()).await;
        let updated_item = match rewritten {
            Ok(_) => claim_check?.then(|| item.with_next_version()),
            // If the claim is still ours, the new version comes from an earlier attempt whose reply
            // was lost. Read the entry again; another id means that a new entry has reused the
            // name.
            Err(Error::Server(ErrorCode::BadVersion)) => {
                let current =
                    self.store.read_entry(session, self.name()).await?.filter(|current| current.id() == item.id());
                // `claim_check` is older than this read, so check again.
                if still_holds_claim().await? { current } else { None }
            }
            Err(Error::Server(ErrorCode::NoNode)) => None,
            Err(error) => return Err(error),
        };
        match updated_item {
            Some(item) => Ok(ClaimOutcome::Won(guard, Box::new(item))),
            // If only the entry is gone, the claim must still be deleted.
            None => guard.delete().await.map(|()| ClaimOutcome::Changed),
        }
    }
}
