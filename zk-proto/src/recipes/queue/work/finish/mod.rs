//! Finishes the work on a claimed item: acknowledges the item, or moves it.
//!
//! An item is stored in a node, its *entry*. A worker holds the item through its *claim*, an
//! ephemeral node. One transaction finishes the item:
//!
//! 1. It checks that the claim still exists.
//! 2. It deletes the item's entry.
//! 3. For a move, it creates the new entry.
//! 4. It deletes the claim.
//!
//! If an operation fails, its position says why: a failure of the first means that the claim is
//! lost, for example. If the reply is lost, [`lost_reply`] finds out what has happened.

mod lost_reply;

use std::sync::Arc;

use super::offer::Offers;
use crate::{
    client::{Call, Error},
    code::{CreateMode, ErrorCode},
    recipes::{
        lock::{LockGuard, LockStatus, Loss},
        queue::entries::{
            item::Item,
            protection::{acl_to_keep, is_hidden},
            store::Store,
        },
        support::{
            cleanup::child,
            futures::BoxFuture,
            guid::Guid,
            lost_write::with_remedy,
            session::{ErrorClass, exists_now, is_refusal, recover_in_session},
        },
    },
    record::Acl,
    request::{Create2, Multi, OpResult, Version},
};

/// The positions of the operations in the transaction.
const CHECK_CLAIM: usize = 0;
const DELETE_ENTRY: usize = 1;
const CREATE_MOVED_ENTRY: usize = 2;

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

/// What to do with an item.
#[derive(Clone, Copy, Debug)]
pub(super) enum Disposition<'a> {
    /// Delete the item.
    Delete,
    /// Move the item to the end of the queue whose node is `to`.
    Move { to: &'a str },
}

/// An item, and the claim that this worker holds on it.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClaimedItem<'a> {
    pub(super) store: &'a Store,
    pub(super) claim: &'a LockGuard,
    pub(super) item: &'a Item,
    /// Whether the queue counts claims. Each claim then raises the entry's version.
    pub(super) is_counted: bool,
    /// Remembers this worker's recent items by name, so a move has to report the new name.
    pub(super) offers: &'a Offers,
}

/// The entry that a move creates.
struct NewEntry {
    /// The path, without the sequence number.
    prefix: String,
    /// `None` stands for the client's default.
    acl: Option<Arc<[Acl]>>,
}

/// The result of one attempt at the transaction.
enum SendOutcome {
    Finished(Settled),
    /// The transaction has failed, and was certainly not applied.
    NotApplied(Error),
    ReplyLost,
}

/// What to do after an attempt.
enum AfterSend {
    Return(Settled),
    Resend,
}

/// The result of all attempts, before a late write is taken into account.
struct TransactOutcome {
    result: Result<Settled, Error>,
    /// Whether any copy of the transaction got no reply.
    has_lost_reply: bool,
}

/// What a read of the claim has shown.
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
        // `with_remedy` runs `send`, and then `remedy`. It also passes `remedy` a tracker, which
        // knows whether a stalled server may still deliver a transaction whose reply was lost.
        let send = move || self.transact(disposition);
        let remedy = move |tracker, outcome| self.account_for_late_write(tracker, outcome);
        Box::pin(with_remedy(&self.store.client, send, remedy))
    }

    /// Sends the transaction until it has a result.
    async fn transact(&self, disposition: Disposition<'_>) -> TransactOutcome {
        let mut has_lost_reply = false;
        let new_entry = match self.prepare_new_entry(disposition).await {
            Ok(new_entry) => new_entry,
            Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => {
                return TransactOutcome { result: Ok(Settled::ClaimLost), has_lost_reply };
            }
            Err(error) => return TransactOutcome { result: Err(error), has_lost_reply },
        };
        loop {
            let next = match self.attempt(new_entry.as_ref()).await {
                Ok(SendOutcome::Finished(settled)) => Ok(AfterSend::Return(settled)),
                Ok(SendOutcome::NotApplied(error)) => self.handle_failure(error, disposition).await,
                Ok(SendOutcome::ReplyLost) => {
                    has_lost_reply = true;
                    self.resolve_lost_reply().await
                }
                Err(error) => Err(error),
            };
            match next {
                Ok(AfterSend::Resend) => {}
                Ok(AfterSend::Return(settled)) => return TransactOutcome { result: Ok(settled), has_lost_reply },
                Err(error) => return TransactOutcome { result: Err(error), has_lost_reply },
            }
        }
    }

    /// Chooses the name and the ACL for a move. Returns `None` for a delete.
    ///
    /// # Errors
    ///
    /// When the session has ended, and `NoAuth` if the server hides the old ACL or a part of it.
    async fn prepare_new_entry(&self, disposition: Disposition<'_>) -> Result<Option<NewEntry>, Error> {
        let Self { store, claim, item, .. } = *self;
        let guid = Guid::new(&store.client, claim.session()).dashed();
        let Disposition::Move { to } = disposition else { return Ok(None) };
        // `form` is the queue's name format. The label is the item's priority, due time or id.
        let prefix = child(to, &store.form.prefix(item.label(), &guid));
        if store.acl.is_some() {
            return Ok(Some(NewEntry { prefix, acl: store.acl.clone() }));
        }
        // The queue has no ACL of its own, so the new entry may have to take over the old one's.
        let acl = acl_to_keep(&store.client, claim.session(), item.path(), &prefix).await?;
        if acl.as_deref().is_some_and(|acl| acl.iter().any(is_hidden)) {
            // The server has masked a digest, so the ACL cannot be copied.
            return Err(Error::Server(ErrorCode::NoAuth));
        }
        Ok(Some(NewEntry { prefix, acl }))
    }

    /// Sends the transaction once, unless the item or the claim is already known to be gone.
    ///
    /// # Errors
    ///
    /// Those of the reads before the transaction.
    async fn attempt(&self, new_entry: Option<&NewEntry>) -> Result<SendOutcome, Error> {
        let Self { store, claim, item, is_counted, offers } = *self;
        // If a client has deleted the queue's node, the sequence numbers have restarted, and
        // another entry may have this name by now. That entry is not claimed, and must not be
        // deleted. If claims are counted, the expected version protects it. Otherwise only a read
        // can: `is_there` compares the creation zxid, after a `sync`.
        let version = if is_counted { item.version() } else { Version::Any };
        let may_name_be_reused = !is_counted && !store.form.is_unique();
        if may_name_be_reused && !store.is_there(item).await? {
            return self.explain_missing_item().await.map(SendOutcome::Finished);
        }

        let Some(multi) = self.begin_transaction().await? else { return Ok(SendOutcome::Finished(Settled::ClaimLost)) };
        let mut multi = multi.delete(item.path(), version);
        if let Some(NewEntry { prefix, acl }) = new_entry {
            let mut create = Create2::new(prefix, item.raw()).mode(CreateMode::PersistentSequential);
            create.acl = acl.as_deref();
            multi = multi.create_with(create);
        }
        match multi.delete(claim.path(), None).await {
            Ok(results) => {
                if let [.., OpResult::Created { path: new_path, .. }, _claim_deleted] = results.as_slice() {
                    offers.note_move(item.path(), new_path);
                }
                Ok(SendOutcome::Finished(Settled::Done))
            }
            Err(error) if error.is_certainly_not_applied() => Ok(SendOutcome::NotApplied(error)),
            Err(_) => Ok(SendOutcome::ReplyLost),
        }
    }

    /// Starts the transaction with the check of the claim. Returns `None` if the claim is lost.
    ///
    /// # Errors
    ///
    /// When the server refuses to show the claim.
    async fn begin_transaction(&self) -> Result<Option<Call<'_, Multi<'_>, Vec<OpResult>>>, Error> {
        let Self { store, claim, .. } = *self;
        // `fenced` begins with a check of the claim's node. Once the guard is lost, it uses a check
        // that always fails, because the next claim has the same path. If `status` came first, the
        // guard could be lost between the two calls, and a claim that has survived would be given
        // up.
        let fenced = claim.fenced();
        if claim.status() != LockStatus::Lost(Loss::Presumed) {
            return Ok(Some(fenced));
        }
        // The guard presumes that the session has expired, but the claim may have survived. So ask
        // the server, and check the node directly.
        match self.read_claim().await {
            ClaimState::Held => Ok(Some(store.client.multi().check(claim.path(), None).in_session(claim.session()))),
            ClaimState::Refused(error) => Err(error),
            ClaimState::Missing | ClaimState::SessionOver => Ok(None),
        }
    }

    /// Handles an error after which the transaction was certainly not applied.
    async fn handle_failure(&self, error: Error, disposition: Disposition<'_>) -> Result<AfterSend, Error> {
        let Error::Multi(failure) = &error else {
            if ErrorClass::of(&error) == ErrorClass::SessionOver {
                return Ok(AfterSend::Return(Settled::ClaimLost));
            }
            // Backs off if the server has throttled the request, and returns other errors.
            return recover_in_session(&self.store.client, error).await.map(|()| AfterSend::Resend);
        };
        match (failure.index, failure.error, disposition) {
            (CHECK_CLAIM, ErrorCode::NoNode, _) => Ok(AfterSend::Return(Settled::ClaimLost)),
            (DELETE_ENTRY, ErrorCode::BadVersion, _) => self.explain_changed_version().await.map(AfterSend::Return),
            (DELETE_ENTRY, ErrorCode::NoNode, _) => Ok(AfterSend::Return(Settled::Gone)),
            // The node of the target queue is missing, so create it.
            (CREATE_MOVED_ENTRY, ErrorCode::NoNode, Disposition::Move { to }) => {
                self.store.ensure(to).await.map(|()| AfterSend::Resend)
            }
            _ => Err(error),
        }
    }

    /// Finds out why the entry's version has changed: either another worker has claimed the item,
    /// or the item is gone and another entry has its name.
    ///
    /// # Errors
    ///
    /// When the server refuses to show the item or the claim.
    async fn explain_changed_version(&self) -> Result<Settled, Error> {
        match self.store.is_there(self.item).await {
            Ok(true) => Ok(Settled::ClaimLost),
            Ok(false) => self.explain_missing_item().await,
            Err(error) if is_refusal(&error) => Err(error),
            // The read retries in any session, so this normally means that the client has ended.
            Err(_) => Ok(Settled::ClaimLost),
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
        match exists_now(&self.store.client, self.claim.session(), self.claim.path()).await {
            // The node may be another worker's claim on the same item.
            Ok(Some(stat)) if self.claim.is_shown_by(&stat) => ClaimState::Held,
            Ok(_) => ClaimState::Missing,
            Err(error) if is_refusal(&error) => ClaimState::Refused(error),
            Err(_) => ClaimState::SessionOver,
        }
    }
}
