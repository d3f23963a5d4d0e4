//! Builds and sends the transaction that finishes an item of a work queue.
//!
//! The transaction has these operations:
//!
//! 1. Check that the worker's *claim*, the ephemeral node that reserves the item, still exists.
//! 2. Delete the item's *entry*, the node that stores it.
//! 3. If the item is *moved* (to the tail, or to the dead letters), create its new entry.
//! 4. Delete the claim.
//!
//! If the queue *counts claims*, each claim increments the entry's version, and step 2 checks it.

use std::sync::Arc;

use super::{ClaimState, ClaimedItem, Disposition, Settled};
use crate::{
    client::{Call, Error},
    code::{CreateMode, ErrorCode},
    recipes::{
        lock::{LockStatus, Loss},
        queue::entries::acl::{acl_to_copy, has_masked_digest},
        support::{cleanup::child, guid::Guid},
    },
    record::Acl,
    request::{Create2, Multi, OpResult, Version},
};

/// The positions of the operations in the transaction.
pub(super) const CHECK_CLAIM: usize = 0;
pub(super) const DELETE_ENTRY: usize = 1;
pub(super) const CREATE_MOVED_ENTRY: usize = 2;

/// The entry that a move creates.
pub(super) struct NewEntry {
    /// The path, without the sequence number.
    prefix: String,
    /// `None` stands for the client's default.
    acl: Option<Arc<[Acl]>>,
}

pub(super) enum SendOutcome {
    Finished(Settled),
    /// The transaction has failed, and was certainly not applied.
    NotApplied(Error),
    ReplyLost,
}

impl ClaimedItem<'_> {
    /// Chooses the name and the ACL for a move. Returns `None` for a delete.
    ///
    /// # Errors
    ///
    /// When the session has ended, and `NoAuth` if the server hides the old ACL or a part of it.
    pub(super) async fn prepare_new_entry(&self, disposition: Disposition<'_>) -> Result<Option<NewEntry>, Error> {
        let Self { store, claim, item, .. } = *self;
        let uuid = Guid::new(&store.client, claim.session()).dashed();
        match disposition {
            Disposition::Move { to } => {
                // The label is the item's priority, due time or id.
                let prefix = child(to, &store.name_format.prefix(item.label(), &uuid));
                let acl = match &store.acl {
                    Some(queue_acl) => Some(queue_acl.clone()),
                    None => self.inherited_acl(&prefix).await?,
                };
                Ok(Some(NewEntry { prefix, acl }))
            }
            Disposition::Delete => Ok(None),
        }
    }

    /// Returns the old entry's ACL, or `None` if the new entry gets the client's default.
    async fn inherited_acl(&self, new_prefix: &str) -> Result<Option<Arc<[Acl]>>, Error> {
        match acl_to_copy(&self.store.client, self.claim.session(), self.item.path(), new_prefix).await? {
            // The server hides digests from clients without `ADMIN`, so the ACL cannot be copied.
            Some(acl) if acl.iter().any(has_masked_digest) => Err(Error::Server(ErrorCode::NoAuth)),
            acl => Ok(acl),
        }
    }

    /// Sends the transaction once, unless a read before it finds the item or the claim gone.
    ///
    /// # Errors
    ///
    /// Those of the reads before the transaction.
    pub(super) async fn send_once(&self, new_entry: Option<&NewEntry>) -> Result<SendOutcome, Error> {
        let Self { store, claim, item, .. } = *self;
        // A delete goes by name, so first check by `czxid` that the entry is still this item's.
        if self.may_delete_wrong_entry() && !store.entry_exists(item).await? {
            return self.explain_missing_item().await.map(SendOutcome::Finished);
        }

        let Some(multi) = self.begin_transaction().await? else { return Ok(SendOutcome::Finished(Settled::ClaimLost)) };
        // With the version, the delete fails if another worker has claimed the entry since, or if a
        // new, unclaimed entry has its name.
        let version = if self.counts_claims { item.version() } else { Version::Any };
        let mut multi = multi.delete(item.path(), version);
        if let Some(NewEntry { prefix, acl }) = new_entry {
            let mut create = Create2::new(prefix, item.raw()).mode(CreateMode::PersistentSequential);
            create.acl = acl.as_deref();
            multi = multi.create_with(create);
        }
        match multi.delete(claim.path(), None).await {
            Ok(results) => {
                self.remember_move(&results);
                Ok(SendOutcome::Finished(Settled::Done))
            }
            Err(error) if error.is_certainly_not_applied() => Ok(SendOutcome::NotApplied(error)),
            Err(_) => Ok(SendOutcome::ReplyLost),
        }
    }

    /// Returns whether the delete could hit a newer entry with the same name. Sequence numbers
    /// restart when the queue's node is recreated, so names without a UUID can repeat.
    ///
    /// With `counts_claims`, the delete guards against that by checking the entry's version.
    fn may_delete_wrong_entry(&self) -> bool {
        !self.counts_claims && !self.store.name_format.has_uuid()
    }

    /// Records a moved entry's new name, so that the worker notices if it gets the item again.
    fn remember_move(&self, results: &[OpResult]) {
        if let [.., OpResult::Created { path: new_path, .. }, _claim_deleted] = results {
            self.offer_history.rename_entry(self.item.path(), new_path);
        }
    }

    /// Starts the transaction with the check of the claim. Returns `None` if a read finds the claim
    /// gone.
    async fn begin_transaction(&self) -> Result<Option<Call<'_, Multi<'_>, Vec<OpResult>>>, Error> {
        let Self { store, claim, .. } = *self;
        // If the claim's status is `Lost`, `fenced_multi` uses a check that always fails. The
        // status can change at any time, so read it afterwards, or the `match` could miss that.
        let fenced = claim.fenced_multi();
        match claim.status() {
            // The server checks a claim that may be held. For one that is gone, failing is right.
            LockStatus::Held | LockStatus::InDoubt { .. } | LockStatus::Lost(Loss::SessionOver | Loss::Removed) => {
                Ok(Some(fenced))
            }
            // No server has answered for so long that the session may have expired. `fenced` would
            // fail even if the claim has survived, so ask the server.
            LockStatus::Lost(Loss::Presumed) => match self.read_claim().await {
                ClaimState::Held => {
                    Ok(Some(store.client.multi().check(claim.path(), None).in_session(claim.session())))
                }
                ClaimState::Refused(error) => Err(error),
                ClaimState::Missing | ClaimState::SessionOver => Ok(None),
            },
        }
    }
}
