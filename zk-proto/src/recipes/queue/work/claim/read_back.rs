//! Reads what a worker needs after it has reserved an item of a work queue.
//!
//! For example, the item is stored in `/jobs/entries/x`, its *entry*. The worker has sent a
//! transaction to create the ephemeral node `/jobs/taken/x`, its *claim*. It now needs:
//!
//! * The entry's data, to work on the item.
//! * The claim's `czxid`, to tell this node from another worker's later claim at the same path.
//!
//! A [`ClaimTarget`] is one such attempt. Its [`Strategy`] says what it reads at once:
//!
//! * `PipelineRead`: both.
//! * `ReadAfterWinning`: only the claim. The entry is read once the claim has succeeded.
//! * `ReadFirstAndCount`: neither. The worker has read the entry before. Its transaction counts
//!   deliveries in the entry's version, with a `setData` whose result has the zxid.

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
    /// The claim's `czxid`, if the claim is this worker's.
    czxid: Option<Zxid>,
    pub(super) item: Option<Item>,
}

impl ReadBack {
    /// Returns the claim's `czxid` from the transaction's `results`. Falls back on the read,
    /// because servers before 3.9.0 return no `Stat` for a transaction's create2 (ZOOKEEPER-4026).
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
    /// Sends the reads that the strategy needs. They need not wait for the transaction's reply,
    /// because a session's requests execute in order.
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
        // Workers may share a session, so also check the unique token in the claim's data.
        let our_claim = claim.ok().filter(|(data, stat)| stat.ephemeral_owner == *session && data == token);
        let item = entry.map(|(data, stat)| Item::new(self.entry_path.clone(), store.name_format, data, &stat));
        ReadBack { czxid: our_claim.map(|(_, stat)| stat.czxid), item }
    }

    /// Reads the entry, unless the worker already has its data.
    ///
    /// Also passes the `czxid` to `guard`, which deletes the claim when dropped. Until now, the
    /// guard could recognize the claim only by its data, which other clients can change.
    pub(super) async fn read_after_win(
        &self,
        mut guard: OwnNode,
        czxid: Zxid,
        pipelined_item: Option<Item>,
    ) -> Result<ClaimOutcome, Error> {
        guard.identify_by_czxid(czxid);
        let item = match (pipelined_item, &self.strategy) {
            (Some(item), _) => Some(item),
            // `item` was read before the transaction, whose `setData` has raised the version.
            (None, Strategy::ReadFirstAndCount(item)) => Some(Item::clone(item).with_next_version()),
            (None, Strategy::PipelineRead | Strategy::ReadAfterWinning) => {
                self.store.read_entry(self.session, self.name()).await?
            }
        };
        match item {
            Some(item) => Ok(ClaimOutcome::Won(guard, Box::new(item))),
            // Delete the claim, or it would block a future entry with the same name.
            None => guard.delete().await.map(|()| ClaimOutcome::EntryGone),
        }
    }

    /// Reads the entry and the claim's `czxid`, after the worker has tried several entries at once
    /// and won this one. `results` is the reply to its [`transaction`](Self::transaction).
    pub(in crate::recipes::queue::work) async fn read_after_batch_win(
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
            Some(czxid) => self.read_after_win(guard, czxid, read_back.item).await,
            // Another client has already deleted or overwritten the claim.
            None => Ok(ClaimOutcome::EntryOrClaimChanged),
        }
    }
}
