//! Counts a claim that a worker has already won, for queues that limit deliveries (`divert_after`).
//!
//! An *entry* is the node that stores an item. A *claim* is an ephemeral node that reserves it for
//! one worker. For each claim, the worker writes the entry's data back unchanged. An entry at
//! version 3 has therefore been claimed three times.
//!
//! Usually the write is part of the transaction that creates the claim. But if 100 workers compete,
//! all 100 would have to read and send the data. So they claim first, and only the winner writes.

use super::{ClaimOutcome, ClaimTarget, Item, OwnNode};
use crate::{
    client::Error,
    code::ErrorCode,
    recipes::support::{futures::join, session::retry_in_session},
    request::SetData,
};

impl ClaimTarget<'_> {
    /// Returns `Won` with the item's new version, unless the claim or the entry is gone.
    /// `claim_guard` owns the claim's node. `item` is the entry, as read after the claim.
    pub(in crate::recipes::queue::work) async fn count_won_claim(
        &self,
        claim_guard: OwnNode,
        item: Item,
    ) -> Result<ClaimOutcome, Error> {
        let client = &self.store.client;
        let session = self.session;
        let rewrite_entry = || {
            let request = SetData { path: &self.entry_path, data: item.raw().into(), version: item.version() };
            client.request(request).in_session(session)
        };
        // If another client deletes this claim, a second worker can claim and rewrite the entry. As
        // long as the claim exists with its original `czxid`, that has not happened.
        let still_holds_claim = || async {
            let claim = retry_in_session(client, || client.exists(&self.claim_path).in_session(session)).await?;
            Ok::<_, Error>(claim.is_some_and(|claim| claim.czxid == claim_guard.created()))
        };
        // `join` queues the rewrite first, so the claim is checked after it.
        let (rewritten, claim_check) = join(retry_in_session(client, rewrite_entry), still_holds_claim()).await;
        let updated_item = match rewritten {
            Ok(_) => claim_check?.then(|| item.with_next_version()),
            // An earlier rewrite may have been applied although its reply was lost. If so, this
            // worker still holds the claim, and only has to read the new version. A different `id`
            // means that a new entry has reused the name.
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
            Some(item) => Ok(ClaimOutcome::Won(claim_guard, Box::new(item))),
            // If only the entry is gone, the claim must still be deleted.
            None => claim_guard.delete().await.map(|()| ClaimOutcome::EntryOrClaimChanged),
        }
    }
}
