//! Claims a given entry, and turns the claim into a [`Delivery`].
//!
//! [`claim`](super::claim) has the requests that create a claim. This module applies the queue's
//! [`divert_after`](WorkQueue::divert_after) setting to them. With `divert_after(3)`, for example,
//! each claim increments the entry's version, and the worker that makes the fourth claim moves the
//! item to a separate queue, the *dead letters*, instead of delivering it.

use super::{
    Delivery, WorkQueue,
    claim::{ClaimOutcome, ClaimTarget, Strategy},
};
use crate::{SessionId, client::Error, path, recipes::lock::LockGuard};

impl WorkQueue {
    /// Claims the entry `name`. Returns `None` if another worker was faster, or the entry is gone.
    ///
    /// The caller must check [`exceeds_max_claims`](Self::exceeds_max_claims), and divert such an
    /// item. This method does not, because the caller would mistake the resulting `None` for a lost
    /// race, and try more entries at once.
    pub(super) async fn claim(&self, session: SessionId, name: &str) -> Result<Option<Delivery>, Error> {
        let mut target = self.claim_target(session, name);
        if self.counts_claims() && self.store.name_format.may_repeat(name) {
            // Between a read and the claim, a new entry could get this name, and the count would
            // overwrite its data. No other worker removes a claimed entry, so claim first.
            return self.delivery_for(name, Box::pin(self.claim_and_then_count(&target)).await?).await;
        }
        if self.counts_claims() {
            // Only a write increments the version, so read the data for the claim to write back.
            let Some(item) = self.store.read_entry(session, name).await? else {
                self.forget_entry(name);
                return Ok(None);
            };
            target.strategy = Strategy::ReadFirstAndCount(Box::new(item));
        }
        self.delivery_for(name, target.claim().await?).await
    }

    /// Claims an entry that many workers are claiming at the same moment. Only the winner reads the
    /// entry's data and counts the claim.
    ///
    /// If the item was claimed too often, moves it to the dead letters and returns `None`.
    pub(super) async fn claim_contested(&self, session: SessionId, name: &str) -> Result<Option<Delivery>, Error> {
        let mut target = self.claim_target(session, name);
        target.strategy = Strategy::ReadAfterWinning;
        let claimed = self.claim_and_then_count(&target).await?;
        let Some(delivery) = self.delivery_for(name, claimed).await? else { return Ok(None) };
        if self.exceeds_max_claims(&delivery) {
            self.move_to_dead_letters(delivery).await?;
            return Ok(None);
        }
        self.store.note_success(delivery.item());
        Ok(Some(delivery))
    }

    /// Claims `target`. If this worker wins and the queue counts claims, a second write counts it.
    async fn claim_and_then_count(&self, target: &ClaimTarget<'_>) -> Result<ClaimOutcome, Error> {
        match target.claim().await? {
            ClaimOutcome::Won(claim_node, item) if self.counts_claims() => {
                target.count_won_claim(claim_node, *item).await
            }
            claimed => Ok(claimed),
        }
    }

    /// Prepares a claim of the entry `name`. Sends nothing.
    pub(super) fn claim_target(&self, session: SessionId, name: &str) -> ClaimTarget<'_> {
        ClaimTarget::new(&self.store, session, &self.claims_path, name)
    }

    /// Returns the delivery if this worker has won the claim. Forgets an entry that is gone.
    pub(super) async fn delivery_for(&self, name: &str, claimed: ClaimOutcome) -> Result<Option<Delivery>, Error> {
        match claimed {
            ClaimOutcome::Won(claim_node, item) => {
                if !claim_node.wait_for_proof().await? {
                    claim_node.forget();
                    return Ok(None);
                }
                // Hold the claim like a lock, for as long as its node exists.
                let guard = LockGuard::for_node(claim_node, None);
                Ok(Some(Delivery::new(self, *item, guard)))
            }
            ClaimOutcome::EntryGone => {
                self.forget_entry(name);
                Ok(None)
            }
            ClaimOutcome::HeldByOther | ClaimOutcome::EntryOrClaimChanged => Ok(None),
        }
    }

    /// Removes a deleted entry from the cached child list. Its `NodeDeleted` event may never come:
    /// servers withhold it if the client may not read the node.
    fn forget_entry(&self, name: &str) {
        self.store.list_cache.remove_entry(name);
    }

    /// Returns whether each claim increments the version of its entry.
    pub(super) fn counts_claims(&self) -> bool {
        self.max_claims.is_some()
    }

    /// Returns whether the item was claimed more often than `divert_after` allows.
    pub(super) fn exceeds_max_claims(&self, delivery: &Delivery) -> bool {
        match (self.max_claims, delivery.count()) {
            (Some(max_claims), Some(claims)) => claims > max_claims,
            (None, _) | (_, None) => false,
        }
    }

    pub(super) async fn move_to_dead_letters(&self, delivery: Delivery) -> Result<(), Error> {
        let name = path::name(delivery.item().path()).to_owned();
        // Any `Ok` outcome will do: in each case, this worker no longer has the item.
        let moved = delivery.divert_without_timeout().await.map(drop);
        // Whatever the cause, the other items can still be delivered.
        moved.inspect_err(|_| self.store.note_failed_entry(&name))
    }
}
