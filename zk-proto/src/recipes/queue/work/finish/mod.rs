//! Finishes the work on an item of a work queue: deletes the item, or moves it to the end of a
//! queue.
//!
//! An item is stored in a node, its *entry*. A worker reserves the item with a *claim*, an
//! ephemeral node. The worker can lose its claim at any time, for example when its session expires,
//! and another worker then gets the item. So one transaction checks the claim, deletes or moves the
//! entry, and deletes the claim.
//!
//! This file has the retry loop around that transaction. The steps are in submodules:
//!
//! * [`transaction`] builds the transaction, and sends it once.
//! * [`failure`] decides what to do if it was certainly not applied.
//! * [`lost_reply`] finds out whether it was applied, if its reply is lost.

mod failure;
mod lost_reply;
mod transaction;

use super::offer::OfferHistory;
use crate::{
    client::Error,
    recipes::{
        lock::LockGuard,
        queue::entries::{item::Item, store::Store},
        support::{
            futures::BoxFuture,
            lost_write::with_late_write_tracker,
            session::{ErrorClass, exists_after_sync, is_temporary_refusal},
        },
    },
};

use transaction::SendOutcome;

/// The result of acknowledging or requeueing a [`Delivery`](super::Delivery).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[must_use = "another worker may be working on the item"]
#[non_exhaustive]
pub enum Settled {
    /// The item was acknowledged or requeued, and its claim was released.
    Done,
    /// The claim had already been lost, so another worker has the item or will get it. The call
    /// changed nothing.
    ClaimLost,
    /// The reply was lost, and the client cannot find out whether the call took effect. The
    /// possible reasons are:
    ///
    /// * The session has ended, and the item is gone.
    /// * The server refuses to show the item or the claim.
    /// * A stalled server may have delivered the request late.
    Unknown,
    /// Another client has deleted the item although it was claimed. The call changed nothing.
    Gone,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Disposition<'a> {
    /// Delete the item.
    Delete,
    /// Move the item to the end of the queue whose node is `to`.
    Move { to: &'a str },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ClaimedItem<'a> {
    pub(super) store: &'a Store,
    pub(super) claim: &'a LockGuard,
    pub(super) item: &'a Item,
    /// Whether the queue counts how often an item was claimed. Each claim then raises the entry's
    /// version.
    pub(super) counts_claims: bool,
    /// Detects that this worker keeps getting the same item. It knows items by their entry names,
    /// so a move has to tell it the new name.
    pub(super) offer_history: &'a OfferHistory,
}

enum NextStep {
    Return(Settled),
    Resend,
}

/// The result of the retry loop. A failure is not final if a reply was lost, because a stalled
/// server may still deliver that copy of the transaction.
struct TentativeResult {
    result: Result<Settled, Error>,
    /// Whether any copy of the transaction got no reply.
    has_lost_reply: bool,
}

enum ClaimState {
    Held,
    /// The session is alive, but this worker no longer holds the claim.
    Missing,
    /// The server refuses to show the claim, for example because of an ACL.
    Refused(Error),
    /// The session has ended, and the claim with it. Any other failure of the read counts as this
    /// too, for example that of a closed client.
    SessionOver,
}

impl ClaimedItem<'_> {
    /// Deletes or moves the item and deletes the claim, if the claim is still held.
    pub(super) fn finish<'a>(&'a self, disposition: Disposition<'a>) -> BoxFuture<'a, Result<Settled, Error>> {
        // Runs `send`, then `confirm` on its result. `confirm` turns a failure into `Unknown` if a
        // stalled server may have delivered a lost transaction, or may still do so.
        let send = move || self.send_with_retries(disposition);
        let confirm = move |tracker, outcome| self.account_for_late_write(tracker, outcome);
        Box::pin(with_late_write_tracker(&self.store.client, send, confirm))
    }

    async fn send_with_retries(&self, disposition: Disposition<'_>) -> TentativeResult {
        let mut has_lost_reply = false;
        let new_entry = match self.prepare_new_entry(disposition).await {
            Ok(new_entry) => new_entry,
            Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => {
                return TentativeResult { result: Ok(Settled::ClaimLost), has_lost_reply };
            }
            Err(error) => return TentativeResult { result: Err(error), has_lost_reply },
        };
        loop {
            let next = match self.send_once(new_entry.as_ref()).await {
                Ok(SendOutcome::Finished(settled)) => Ok(NextStep::Return(settled)),
                Ok(SendOutcome::NotApplied(error)) => self.handle_failure(error, disposition).await,
                Ok(SendOutcome::ReplyLost) => {
                    has_lost_reply = true;
                    self.resolve_lost_reply().await
                }
                Err(error) => Err(error),
            };
            match next {
                Ok(NextStep::Resend) => {}
                Ok(NextStep::Return(settled)) => return TentativeResult { result: Ok(settled), has_lost_reply },
                Err(error) => return TentativeResult { result: Err(error), has_lost_reply },
            }
        }
    }

    /// Finds out why the item is missing. If the claim is still held, another client has deleted
    /// the item. Otherwise the next worker may have acknowledged it.
    ///
    /// # Errors
    ///
    /// When the server refuses to show the claim.
    async fn explain_missing_item(&self) -> Result<Settled, Error> {
        match self.read_claim().await {
            ClaimState::Held => Ok(Settled::Gone),
            ClaimState::Refused(error) => Err(error),
            ClaimState::Missing | ClaimState::SessionOver => Ok(Settled::ClaimLost),
        }
    }

    /// Reads the claim's node after a `sync`, in the claim's session. Retries after lost
    /// connections.
    async fn read_claim(&self) -> ClaimState {
        match exists_after_sync(&self.store.client, self.claim.session(), self.claim.path()).await {
            // The node may be another worker's claim on the same item.
            Ok(Some(stat)) if self.claim.is_own_node(&stat) => ClaimState::Held,
            Ok(_) => ClaimState::Missing,
            Err(error) if is_temporary_refusal(&error) => ClaimState::Refused(error),
            Err(_) => ClaimState::SessionOver,
        }
    }
}
