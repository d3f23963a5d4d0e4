//! Claims a given entry, and turns the claim into a [`Delivery`].
//!
//! [`claim`](super::claim) has the requests that create a claim. This module applies the queue's
//! [`divert_after`](super::WorkQueue::divert_after) setting to them. With `divert_after(3)`, for
//! example, each claim increments the entry's version, and the worker that makes the fourth claim
//! moves the item to the dead-letter queue instead of delivering it.

use super::{
    Delivery,
    choice::Candidate,
    claim::{ClaimOutcome, ClaimTarget, Strategy},
    raw::RawQueue,
};
use crate::{
    SessionId,
    client::Error,
    path,
    recipes::{locks::lock::LockGuard, queue::entries::item::Item},
};

impl RawQueue {
    /// Reads the entry if its claim will write the data back. Returns false if it is gone.
    pub(super) async fn read_for_count(&self, candidate: &mut Candidate) -> Result<bool, Error> {
        if !self.counts_with_claim(candidate.name()) {
            return Ok(true);
        }
        candidate.item = self.read_or_forget(candidate.session, candidate.name()).await?;
        if candidate.item.is_none() {
            self.worker.choice.note_loss(candidate);
        }
        Ok(candidate.item.is_some())
    }

    async fn read_or_forget(&self, session: SessionId, name: &str) -> Result<Option<Box<Item>>, Error> {
        let item = self.store.read_entry(session, name).await?;
        if item.is_none() {
            self.forget_entry(name);
        }
        Ok(item.map(Box::new))
    }

    /// Between a read and the claim, a new entry could get a name that repeats, and the count would
    /// overwrite its data. No other worker removes a claimed entry, so such a claim comes first.
    fn counts_with_claim(&self, name: &str) -> bool {
        self.counts_claims() && !self.store.name_format.may_repeat(name)
    }

    /// As [`claim`](Self::claim), and adapts the worker's choice to the result.
    pub(super) async fn claim_candidate(&self, candidate: &mut Candidate) -> Result<Option<Delivery>, Error> {
        let item = candidate.item.take();
        let delivery = self.claim(candidate.session, candidate.name(), item).await?;
        Ok(self.note_race(candidate, delivery))
    }

    fn note_race(&self, candidate: &Candidate, delivery: Option<Delivery>) -> Option<Delivery> {
        match delivery {
            Some(_) => self.worker.choice.note_win(),
            None => self.worker.choice.note_loss(candidate),
        }
        delivery
    }

    /// Claims the entry `name`, which the caller may have read as `item`. Returns `None` if another
    /// worker was faster, or the entry is gone.
    pub(super) async fn claim(
        &self,
        session: SessionId,
        name: &str,
        mut item: Option<Box<Item>>,
    ) -> Result<Option<Delivery>, Error> {
        let mut target = self.claim_target(session, name);
        if self.counts_with_claim(name) {
            // Only a write increments the version, so the claim needs the data to write back.
            if item.is_none() {
                item = self.read_or_forget(session, name).await?;
            }
            let Some(item) = item else { return Ok(None) };
            target.strategy = Strategy::ReadFirstAndCount(item);
        } else if self.counts_claims() {
            return self.delivery_for(name, Box::pin(self.claim_and_then_count(&target)).await?).await;
        }
        self.delivery_for(name, target.claim().await?).await
    }

    /// Claims an entry that many workers are claiming at the same moment. Only the winner reads the
    /// entry's data and counts the claim.
    ///
    /// If the item was claimed too often, moves it to the dead letters and returns `None`.
    pub(super) async fn claim_contested(&self, candidate: &Candidate) -> Result<Option<Delivery>, Error> {
        let mut target = self.claim_target(candidate.session, candidate.name());
        target.strategy = Strategy::ReadAfterWinning;
        let claimed = self.claim_and_then_count(&target).await?;
        let delivery = self.delivery_for(candidate.name(), claimed).await?;
        let Some(delivery) = self.note_race(candidate, delivery) else { return Ok(None) };
        self.divert_if_claimed_too_often(delivery).await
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
    fn claim_target(&self, session: SessionId, name: &str) -> ClaimTarget<'_> {
        ClaimTarget::new(&self.store, session, &self.claims_path, name)
    }

    /// Returns the delivery if this worker has won the claim. Forgets an entry that is gone.
    async fn delivery_for(&self, name: &str, claimed: ClaimOutcome) -> Result<Option<Delivery>, Error> {
        match claimed {
            ClaimOutcome::Won(claim_node, item) => {
                if !claim_node.wait_for_proof().await? {
                    claim_node.forget();
                    return Ok(None);
                }
                // Hold the claim like a lock, for as long as its node exists.
                let guard = LockGuard::for_claim(claim_node, self.watch_delay);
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

    /// Returns the delivery, unless its item was claimed more often than `divert_after` allows.
    pub(super) async fn divert_if_claimed_too_often(&self, delivery: Delivery) -> Result<Option<Delivery>, Error> {
        let Some(max_claims) = self.max_claims.filter(|max_claims| delivery.count() > Some(*max_claims)) else {
            self.store.note_success(delivery.item());
            return Ok(Some(delivery));
        };
        // Any `Ok` outcome will do: in each case, this worker no longer has the item.
        let moved = Box::pin(delivery.divert_for(None, &format!("it was delivered {max_claims} times"))).await;
        // Whatever the cause, the other items can still be delivered.
        moved.map(|_| None).inspect_err(|_| self.store.note_failed_entry(path::name(delivery.item().path())))
    }
}
