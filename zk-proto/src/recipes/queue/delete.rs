//! Deletes the entry that a take has read, and owns its item until a take returns it.
//!
//! The take queues the delete. A background task waits for the reply, and offers the item through
//! a [handover](super::handover). If no take wants it, or the client closes, the task puts it back.
//!
//! Several consumers may read the same entry. The one whose delete succeeds gets the item. If the
//! reply is lost and the entry is gone, any consumer may have deleted it. So there are two ways to
//! delete:
//!
//! * By default, a queue sends a plain delete, and reports this case as [`Taken::Unknown`].
//! * With the setting `exact`, it also creates a receipt, which shows who has deleted the entry.
//!
//! At an exhausted sequence counter, both also carry a [`Fence`].

use std::{future::pending, sync::Arc};

use bytes::Bytes;

use super::{
    entries::{
        acl::has_masked_digest,
        fence::Fence,
        item::{Item, Taken},
        put_back::Name,
        receipt::{AfterFailure, OnDrop, Receipt},
        store::Store,
    },
    handover::{self, Receiver, Sender},
};
use crate::{
    SessionId,
    client::{Client, Error, ErrorKind, ResponseFuture},
    code::ErrorCode,
    recipes::{
        data::update::Witness,
        lost_write::{LateWriteTracker, Verdict},
        nodes::guid::Guid,
        requests::{
            backoff::Backoff,
            session::{client_ended_error, wait_for_close, wait_if_retryable_in_session},
        },
        tasks::futures::first,
    },
    record::{Acl, Stat},
};

/// The positions of the operations in the transaction of [`Deletion::send`].
const DELETE_ENTRY: usize = 0;
const CREATE_RECEIPT: usize = 1;

pub(super) enum DeleteOutcome {
    /// This consumer has deleted the entry, or may have.
    Taken(Taken),
    /// Another client has deleted the entry.
    Gone,
    /// The delete was not applied. Read the entry again before the next attempt: its data may have
    /// changed, or another entry may have its name by now.
    Retry,
    /// As `Retry`, but back off first.
    Throttled,
}

impl Store {
    /// Begins to delete the entry of `item`, which was just read in `session`. `acl` is for putting
    /// it back, and `None` means the client's default.
    pub(super) fn begin_delete(
        &self,
        session: SessionId,
        item: Item,
        fence: Option<Fence>,
        acl: Option<Arc<[Acl]>>,
    ) -> Result<Receiver<'_>, Error> {
        let _due = self.client.expect_task().ok_or_else(|| client_ended_error(&self.client))?;
        // The task must not keep the session open, so it shares neither the client nor the cache.
        let mut store = self.with_path_and_format(self.path.clone(), self.name_format);
        store.client = Client::clone(&self.client.for_background());
        let receipt = self.receipts_path.as_ref().map(|parent| {
            let name = Guid::new(&self.client, session).dashed();
            Receipt::new(&store.client, session, parent, &name, OnDrop::Delete)
        });
        let (sender, receiver) = handover::channel(self, &store.client, item.clone());
        // The tracker moves into the task, so `with_late_write_tracker` does not fit.
        let tracker = LateWriteTracker::begin(&self.client);
        let mut deletion = Deletion { store, session, tracker, item, fence, acl, receipt, name: Name::Original };

        let reread = (!self.name_format.has_uuid())
            .then(|| self.client.get_data(deletion.item.path()).in_session(session).fail_if_lost().enqueue());
        match deletion.send(&self.client).into_queued() {
            Ok(reply) => self.client.spawn(|_| deletion.run(reread, reply, sender)),
            Err(refusal) => {
                deletion.forget_receipt();
                sender.miss(Err(refusal.clone()));
                return Err(refusal);
            }
        }
        Ok(receiver)
    }
}

/// A read of the entry that directly precedes its delete.
///
/// Without a UUID, a new entry can have the name of the one that the take has read: the server may
/// have deleted the queue's container while the consumer was paused. The delete would then remove
/// the new entry, so the take must return that one.
type Reread = ResponseFuture<(Bytes, Stat)>;

/// The state of the background task.
struct Deletion {
    store: Store,
    session: SessionId,
    tracker: LateWriteTracker,
    item: Item,
    fence: Option<Fence>,
    acl: Option<Arc<[Acl]>>,
    /// `None` unless the queue is `exact`.
    receipt: Option<Receipt>,
    /// The name under which the entry can be put back.
    name: Name,
}

impl Deletion {
    fn send(&self, client: &Client) -> ResponseFuture<()> {
        let Self { store, session, item, fence, receipt, .. } = self;
        if fence.is_none() && receipt.is_none() {
            return client.delete(item.path()).expecting(item.version()).in_session(*session).enqueue();
        }
        let mut multi = client.multi().delete(item.path(), item.version());
        if let Some(receipt) = receipt {
            multi = multi.ops(receipt.ops(store.acl())).keeping_receipt();
        }
        multi.ops(fence.as_ref().map(|fence| fence.op(&store.path))).in_session(*session).without_results().enqueue()
    }

    async fn run(mut self, reread: Option<Reread>, reply: ResponseFuture<()>, handover: Sender) {
        let mut outcome = self.find_outcome(reread, reply, &handover).await;
        if matches!(outcome, Ok(DeleteOutcome::Taken(Taken::Unknown(_))))
            && Box::pin(self.finds_receipt_later(&handover)).await
        {
            outcome = Ok(self.taken(Taken::Item));
        }
        // Dropping the receipt deletes it.
        let is_exact = self.receipt.take().is_some();
        let Ok(DeleteOutcome::Taken(taken)) = outcome else { return handover.miss(outcome) };
        let is_certain = taken.is_certain();
        if handover.offer(taken) {
            self.keep_item(is_certain, &handover).await;
        } else if is_exact && is_certain {
            // The caller has timed out with `Unknown`, and may leave the item to other consumers.
            _ = Box::pin(self.store.put_back(&self.item, self.acl.as_deref(), self.name)).await;
        }
    }

    /// Waits until a take has returned the offered item. Puts it back if none waits for it, or if
    /// the client closes. After a refusal, the item is on offer again.
    ///
    /// An item that another consumer may have is never put back, because the next consumer would
    /// get it as a certain one.
    async fn keep_item(&self, mut is_certain: bool, handover: &Sender) {
        let client = &self.store.client;
        // An ACL with masked digests cannot be copied. Its replacement blocks the queue for
        // consumers with other credentials, so that is the last resort, unless the queue is `exact`.
        let is_masked = self.acl.iter().flat_map(|acl| acl.iter()).any(has_masked_digest);
        let waits_for_close = is_masked && self.store.receipts_path.is_none();
        let mut backoff = Backoff::LONG;
        let mut delay = None;
        loop {
            let due = async {
                if !is_certain || waits_for_close {
                    return pending().await;
                }
                if let Some(delay) = delay.take() {
                    _ = delay.await;
                }
                handover.unwanted().await;
            };
            let is_closing = first! {
                () = handover.collected() => return,
                () = wait_for_close(client) => true,
                () = due => false,
            };
            if !is_certain || !handover.begin_put_back() {
                return;
            }
            let Err(kept) = Box::pin(self.store.put_back(&self.item, self.acl.as_deref(), self.name)).await else {
                return handover.finish_put_back();
            };
            is_certain = kept.is_certain();
            handover.offer(kept);
            if is_closing {
                return;
            }
            delay = Some(backoff.wait(client));
        }
    }

    fn forget_receipt(&mut self) {
        if let Some(receipt) = &mut self.receipt {
            receipt.on_drop = OnDrop::Nothing;
        }
    }

    fn taken(&self, kind: fn(Item) -> Taken) -> DeleteOutcome {
        DeleteOutcome::Taken(kind(self.item.clone()))
    }
}

/// Finding out what the delete has done.
impl Deletion {
    async fn find_outcome(
        &mut self,
        reread: Option<Reread>,
        reply: ResponseFuture<()>,
        handover: &Sender,
    ) -> Result<DeleteOutcome, Error> {
        let lost = match self.reply_or_withdraw(reply, handover).await {
            Ok(()) => false,
            Err(error) if error.is_certainly_not_applied() => {
                self.forget_receipt();
                return Box::pin(self.handle_refusal(error)).await;
            }
            Err(_) => true,
        };
        if let Some(reread) = reread {
            match reread.await {
                Ok((data, stat)) => self.item = Item::new(self.item.path().into(), self.store.name_format, data, &stat),
                // The delete may have removed an entry that appeared between the two requests.
                Err(error) if !lost && error.is_server_code(ErrorCode::NoNode) => return Ok(self.taken(Taken::Unknown)),
                Err(_) => {}
            }
        }
        if lost {
            return Ok(Box::pin(self.resolve_lost_reply()).await);
        }
        if let Some(receipt) = &self.receipt {
            // The guard's delete waits behind queued requests, so receipts can pile up. If the
            // session has many ephemeral nodes, this sends an extra delete ahead of the queue.
            self.store.client.delete_receipt_early(receipt.path());
        }
        Ok(self.taken(Taken::Item))
    }

    /// Withdraws a delete that is still queued when its take is dropped, or the client closes.
    async fn reply_or_withdraw(&self, mut reply: ResponseFuture<()>, handover: &Sender) -> Result<(), Error> {
        let client = &self.store.client;
        first! {
            result = &mut reply => return result,
            () = handover.take_dropped() => {},
            () = wait_for_close(client) => {},
        }
        reply.into_sent().ok_or_else(|| client_ended_error(client))?.await
    }

    async fn handle_refusal(&self, error: Error) -> Result<DeleteOutcome, Error> {
        if Witness::remove_all(&self.store.client, self.item.path(), &error).await? {
            return Ok(DeleteOutcome::Retry);
        }
        match (failed_operation(&error), &self.store.receipts_path) {
            (Some((CREATE_RECEIPT, ErrorCode::NoNode)), Some(parent)) => {
                self.store.ensure_path(parent).await.map(|()| DeleteOutcome::Retry)
            }
            (Some((_, ErrorCode::NoNode)), _) => Ok(DeleteOutcome::Gone),
            // The entry or the fence has changed.
            (Some((_, ErrorCode::BadVersion)), _) => Ok(DeleteOutcome::Retry),
            (Some((_, ErrorCode::ThrottledOp)), _) => Ok(DeleteOutcome::Throttled),
            _ => Err(error),
        }
    }

    /// A consumer that finds its receipt knows that the item is its own. If the receipt is missing
    /// but a late copy may come, this resends the transaction: only one copy can create the receipt.
    async fn resolve_lost_reply(&mut self) -> DeleteOutcome {
        if let Some(receipt) = &self.receipt {
            let resend = || self.send(&self.store.client);
            match receipt.confirm_or_resend(resend, |error| self.prepare_resend(error)).await {
                Ok(true) => return self.taken(Taken::Item),
                Ok(false) => {
                    self.forget_receipt();
                    return DeleteOutcome::Retry;
                }
                // The receipt has ended with its session, or the server refuses the check.
                Err(_) => {}
            }
        }
        // If a late copy of the delete arrived, it would remove an entry of the same name.
        self.name = Name::NEW;
        self.resolve_by_entry().await
    }

    /// Looks for the receipt again after the server has refused that, for as long as no take waits.
    /// Only a certain item can be put back.
    async fn finds_receipt_later(&self, handover: &Sender) -> bool {
        let Some(receipt) = &self.receipt else { return false };
        let client = &self.store.client;
        let find = async {
            let mut backoff = Backoff::SHORT;
            while client.session() == Some(self.session) && backoff.wait(client).await.is_ok() {
                if let Ok(found) = client.exists(receipt.path()).in_session(self.session).await {
                    return found.is_some();
                }
            }
            false
        };
        first! {
            () = handover.wanted() => false,
            () = wait_for_close(client) => false,
            is_found = find => is_found,
        }
    }

    /// Decides whether to resend again after a resend has failed with `error`.
    async fn prepare_resend(&self, error: Error) -> Result<AfterFailure, Error> {
        match (failed_operation(&error), &self.store.receipts_path) {
            // A late copy would fail in the same way, so the missing receipt is final.
            (Some((DELETE_ENTRY, ErrorCode::NoNode) | (_, ErrorCode::BadVersion)), _) => return Ok(AfterFailure::Stop),
            (Some((CREATE_RECEIPT, ErrorCode::NoNode)), Some(parent)) => self.store.ensure_path(parent).await?,
            // Accepts a lost connection, backs off after throttling, and returns other errors.
            _ => wait_if_retryable_in_session(&self.store.client, error).await?,
        }
        Ok(AfterFailure::Resend)
    }

    /// Decides the result of a lost delete by whether the entry still exists:
    ///
    /// * If it is gone, the outcome is unknown, because any consumer may have deleted it.
    /// * If it exists, the delete was not applied, and the take starts again.
    ///
    /// The second case has an exception. A stalled server may still
    /// [deliver](crate::recipes::lost_write) the lost delete, which would remove an item
    /// that no consumer got. If that is possible, the consumer resends a plain delete in its current
    /// session, so that the late copy finds no node.
    async fn resolve_by_entry(&self) -> DeleteOutcome {
        let Self { store, session, tracker, item, .. } = self;
        let client = &store.client;
        if self.fence.is_some() {
            // A plain delete could hit a newer entry, so resend nothing.
            let is_unapplied = store.entry_exists(item).await == Ok(true)
                && client.session() == Some(*session)
                && !tracker.may_be_late(client);
            return if is_unapplied { DeleteOutcome::Retry } else { self.taken(Taken::Unknown) };
        }
        let exists = || store.entry_exists(item);
        match tracker.resend_delete(client, *session, item.path(), item.version(), exists).await {
            Verdict::Applied(()) => self.taken(Taken::Item),
            Verdict::NotApplied => DeleteOutcome::Retry,
            // `MayArriveLate`: the lost delete may still arrive. `Unknown`: the entry cannot be
            // read, or is gone and any consumer may have deleted it.
            Verdict::MayArriveLate(_) | Verdict::Unknown => self.taken(Taken::Unknown),
        }
    }
}

/// Returns the position and the code of the operation that the server has refused. A plain delete
/// counts as a transaction of one operation.
fn failed_operation(error: &Error) -> Option<(usize, ErrorCode)> {
    match error.kind() {
        ErrorKind::Multi(failure) => Some((failure.index, failure.error)),
        _ => Some((DELETE_ENTRY, error.code()?)),
    }
}
