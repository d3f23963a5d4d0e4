//! Decides what to do after the [transaction](super::transaction) that finishes an item of a work
//! queue has failed. An *entry* is the item's node.
//!
//! A worker reserves an item with a *claim*, an ephemeral node. `CHECK_CLAIM` checks only that a
//! claim exists, not whose it is. So this worker may have lost its claim even if the check passes.

use super::{
    ClaimedItem, Disposition, NextStep, Settled,
    transaction::{CHECK_CLAIM, CREATE_MOVED_ENTRY, DELETE_ENTRY},
};
use crate::{
    client::Error,
    code::ErrorCode,
    recipes::support::session::{ErrorClass, is_temporary_refusal, wait_if_retryable_in_session},
};

impl ClaimedItem<'_> {
    /// Handles an error after which the transaction was certainly not applied.
    pub(super) async fn handle_failure(&self, error: Error, disposition: Disposition<'_>) -> Result<NextStep, Error> {
        let Error::Multi(failure) = &error else {
            if ErrorClass::of(&error) == ErrorClass::SessionOver {
                // The claim has ended with its session.
                return Ok(NextStep::Return(Settled::ClaimLost));
            }
            // Backs off if the server has throttled the request, and returns other errors.
            return wait_if_retryable_in_session(&self.store.client, error).await.map(|()| NextStep::Resend);
        };
        match (failure.index, failure.error, disposition) {
            (CHECK_CLAIM, ErrorCode::NoNode, _) => Ok(NextStep::Return(Settled::ClaimLost)),
            (DELETE_ENTRY, ErrorCode::BadVersion, _) => self.explain_changed_version().await.map(NextStep::Return),
            // The claim exists, but another client has deleted the item.
            (DELETE_ENTRY, ErrorCode::NoNode, _) => Ok(NextStep::Return(Settled::Gone)),
            // The target queue does not exist.
            (CREATE_MOVED_ENTRY, ErrorCode::NoNode, Disposition::Move { to }) => {
                self.store.ensure_path(to).await.map(|()| NextStep::Resend)
            }
            _ => Err(error),
        }
    }

    /// Finds out why the entry's version has changed.
    ///
    /// The transaction checks that version only in queues where each claim increments it. So either
    /// another worker has claimed the item since, or the item is gone and a new entry has its name.
    ///
    /// # Errors
    ///
    /// When the server refuses to show the item or the claim, as an ACL may demand.
    async fn explain_changed_version(&self) -> Result<Settled, Error> {
        match self.store.entry_exists(self.item).await {
            // The original entry (same `czxid`) exists, so another worker has claimed it.
            Ok(true) => Ok(Settled::ClaimLost),
            // The item is `Gone` if the claim is still held. Otherwise the claim is lost.
            Ok(false) => self.explain_missing_item().await,
            Err(error) if is_temporary_refusal(&error) => Err(error),
            // `entry_exists` retries across sessions, so another error normally means that the
            // client has ended, and its ephemeral claim with it.
            Err(_) => Ok(Settled::ClaimLost),
        }
    }
}
