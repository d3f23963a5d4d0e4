//! The reads that follow the transaction that creates a *claim*, the node that reserves an entry.
//!
//! The worker needs the entry's item, and the claim's `czxid`. At first, it can recognize its claim
//! only by the unique *token* in the node's data. But other clients can change data. So the guard
//! ([`OwnNode`]), which deletes the claim when dropped, uses the `czxid` once that is known.
//!
//! The [`Strategy`] says when the entry is read: before the transaction (`ReadFirstAndCount`),
//! while it is in flight (`PipelineRead`), or after its reply (`ReadAfterWinning`).

use super::{ClaimOutcome, ClaimTarget, Item, OwnNode, Strategy};
use crate::{
    Zxid,
    client::Error,
    recipes::support::{futures::join, search::find_by_token, session::retry_throttled},
    request::OpResult,
};

/// What the reads that follow a claim have returned. A failed read leaves its field `None`.
#[derive(Default)]
pub(super) struct ReadBack {
    /// The transaction that created the claim, if it is this worker's.
    czxid: Option<Zxid>,
    pub(super) item: Option<Item>,
}

impl ReadBack {
    /// Takes the zxid from the transaction's `results`, or else from the read. In a transaction,
    /// servers before 3.9.0 answer a create2 without a `Stat` (ZOOKEEPER-4026).
    pub(super) fn claim_czxid(&self, results: &[OpResult]) -> Option<Zxid> {
        // All operations of a transaction share one zxid, so the `mzxid` of any result will do.
        let from_transaction = results.iter().find_map(|result| match result {
            OpResult::Created { stat: Some(stat), .. } | OpResult::DataSet(stat) => Some(stat.mzxid),
            OpResult::Created { stat: None, .. } | OpResult::Deleted | OpResult::Checked => None,
        });
        from_transaction.or(self.czxid)
    }
}

impl ClaimTarget<'_> {
    /// Reads the claim's zxid, and with `PipelineRead` the entry. The server executes the
    /// requests of a session in order, so these reads see a claim that was sent just before them.
    ///
    /// `ReadFirstAndCount` needs neither read. It has the item, and its transaction rewrites the
    /// entry, whose version thus counts the attempts to process it. That write returns the zxid.
    pub(super) async fn read_back(&self) -> ReadBack {
        let reads_entry = match self.strategy {
            Strategy::PipelineRead => true,
            Strategy::ReadAfterWinning => false,
            Strategy::ReadFirstAndCount(_) => return ReadBack::default(),
        };
        let Self { store, session, token, .. } = self;
        let read = |path| store.client.get_data(path).in_session(*session).into_future();
        let entry = async { if reads_entry { read(&self.entry_path).await.ok() } else { None } };
        let (claim, entry) = join(read(&self.claim_path), entry).await;
        let our_claim = claim.ok().filter(|(data, stat)| stat.ephemeral_owner == *session && data == token);
        let item = entry.map(|(data, stat)| Item::new(self.entry_path.clone(), store.name_format, data, &stat));
        ReadBack { czxid: our_claim.map(|(_, stat)| stat.czxid), item }
    }

    /// Gives the guard its `czxid`, and returns it with the item. Reads the entry if necessary.
    pub(super) async fn finish_won_claim(
        &self,
        mut guard: OwnNode,
        czxid: Zxid,
        item: Option<Item>,
    ) -> Result<ClaimOutcome, Error> {
        guard.identify_by_czxid(czxid);
        let item = match (item, &self.strategy) {
            (Some(item), _) => Some(item),
            // The item was read before the transaction raised its version.
            (None, Strategy::ReadFirstAndCount(item)) => Some(Item::clone(item).with_next_version()),
            (None, Strategy::PipelineRead | Strategy::ReadAfterWinning) => {
                self.store.read_entry(self.session, self.name()).await?
            }
        };
        match item {
            Some(item) => Ok(ClaimOutcome::Won(guard, Box::new(item))),
            // Delete the claim, or it would block a future entry with the same name.
            None => guard.delete().await.map(|()| ClaimOutcome::Gone),
        }
    }

    /// Finishes a claim whose [`transaction`](Self::transaction) has succeeded in a batch.
    pub(in crate::recipes::queue::work) async fn finish_batched_claim(
        &self,
        guard: OwnNode,
        results: &[OpResult],
    ) -> Result<ClaimOutcome, Error> {
        let client = &self.store.client;
        let read_back = self.read_back().await;
        // If neither reply has the claim's creation zxid, look the claim up by its token.
        let czxid = match read_back.claim_czxid(results) {
            Some(czxid) => Some(czxid),
            None => {
                retry_throttled(client, || find_by_token(client, self.session, &self.claim_path, &self.token)).await?
            }
        };
        match czxid {
            Some(czxid) => self.finish_won_claim(guard, czxid, read_back.item).await,
            // Another client has already deleted or overwritten the claim.
            None => Ok(ClaimOutcome::Changed),
        }
    }
}
