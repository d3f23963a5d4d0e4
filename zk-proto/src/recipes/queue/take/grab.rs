//! Takes one entry out of a queue: reads it, and then deletes it.
//!
//! An *entry* is the node that stores an item. Several consumers may read the same entry. The
//! consumer whose delete succeeds gets the item.
//!
//! If the reply to the delete is lost and the entry is gone, any consumer may have deleted it. A
//! plain queue then reports [`TakeOutcome::Unknown`]. A queue with [receipts](receipt) creates a
//! receipt node in the same transaction as the delete, and that node shows which consumer won.
//!
//! A receipt also saves the item of a cancelled take. If the entry was deleted but the caller never
//! got the item, dropping the [`Receipt`] *puts the entry back*: a background task creates it
//! again, with the data and the ACL that were read before the delete.

use std::{pin::pin, sync::Arc};

use super::wait_limit::WaitLimit;
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::{
        queue::entries::{
            item::Item,
            protection::acl_to_keep,
            receipt::{self, OnDrop, Receipt},
            store::Store,
        },
        support::{
            futures::{first, join},
            guid::Guid,
            lost_write::{LateWriteTracker, Verdict, with_remedy},
            retry::pause::after_throttling,
            session::{is_refusal, recover_in_session},
        },
    },
    record::Acl,
    session::WriteKind,
};

/// The positions of the operations in [`Store::send_delete_with_receipt`].
const DELETE_ENTRY: usize = 0;
const CREATE_RECEIPT: usize = 1;

/// The result of [`Store::grab`].
#[derive(Debug)]
pub(super) enum TakeOutcome {
    /// This consumer has deleted the entry, so it gets the item.
    Ours(Item),
    /// Another client has deleted the entry.
    Gone,
    /// The client cannot find out whether this consumer or another has deleted the entry.
    Unknown(Item),
    /// Another entry must be taken first. This entry is still in the queue.
    Overtaken,
}

/// The result of one attempt to delete an entry.
enum DeleteOutcome {
    /// This consumer has deleted the entry.
    Done,
    /// Another client has deleted the entry.
    Gone,
    /// The delete was not applied. Read the entry again before the next attempt: its data may have
    /// changed, or another entry may have its name by now.
    Retry,
    /// As `Retry`, but back off first.
    Throttled,
    /// The delete may or may not have been applied.
    Unknown,
}

impl Store {
    /// Takes the entry `name`, which the caller has found in a child list of `session`. Returns
    /// `None` if `wait_limit` passes while the entry is still in the queue.
    ///
    /// Calls `is_overtaken` between the read and the delete. If that returns true, the entry stays.
    ///
    /// # Errors
    ///
    /// Server errors, and a
    /// [`SessionOver`](crate::recipes::support::session::ErrorClass::SessionOver) error if
    /// `session` ended before the entry was touched.
    pub(super) async fn grab(
        &self,
        session: SessionId,
        name: &str,
        wait_limit: &mut WaitLimit,
        is_overtaken: impl Fn() -> bool,
    ) -> Result<Option<TakeOutcome>, Error> {
        loop {
            // In most name formats, names are reused if the queue's node is created again. So every
            // attempt reads the entry, and deletes it right afterwards in the same session.
            let reads = join(self.acl_for_put_back(session, name), self.read(session, name));
            let Some((acl, read)) = wait_limit.wait_for(reads).await? else { return Ok(None) };
            let Some(item) = read? else { return Ok(Some(TakeOutcome::Gone)) };
            if is_overtaken() {
                return Ok(Some(TakeOutcome::Overtaken));
            }
            // Only the delete needs the ACL, so an error in reading it has not mattered until now.
            let acl = acl?;
            match self.delete_in_time(session, &item, acl, wait_limit).await? {
                DeleteOutcome::Done => return Ok(Some(TakeOutcome::Ours(item))),
                DeleteOutcome::Gone => return Ok(Some(TakeOutcome::Gone)),
                DeleteOutcome::Retry => {}
                DeleteOutcome::Throttled => match wait_limit.wait_for(after_throttling(&self.client)).await? {
                    Some(backed_off) => backed_off?,
                    None => return Ok(None),
                },
                DeleteOutcome::Unknown => return Ok(Some(TakeOutcome::Unknown(item))),
            }
        }
    }

    /// Returns the ACL to create the entry with if it has to be [put back](OnDrop::PutBack).
    async fn acl_for_put_back(&self, session: SessionId, name: &str) -> Result<Option<Arc<[Acl]>>, Error> {
        // No read is needed if entries are never put back, or if the queue sets the ACL itself.
        if self.receipts.is_none() || self.acl.is_some() {
            return Ok(self.acl.clone());
        }
        let old_path = self.child(name);
        // An entry is put back under its old name, if that is still free.
        let new_path = &old_path;
        acl_to_keep(&self.client, session, &old_path, new_path).await
    }

    /// Deletes an entry that was just read.
    ///
    /// Without receipts, the result is `Unknown` as soon as `limit` passes. With receipts, the call
    /// keeps waiting beyond `limit`, until the session may have expired.
    async fn delete_in_time(
        &self,
        session: SessionId,
        item: &Item,
        acl: Option<Arc<[Acl]>>,
        limit: &mut WaitLimit,
    ) -> Result<DeleteOutcome, Error> {
        let Some(receipts) = &self.receipts else {
            return match limit.wait_for(self.delete_without_receipt(session, item)).await {
                Ok(Some(deleted)) => deleted,
                // The time is up, or the driver is gone.
                Ok(None) | Err(_) => Ok(DeleteOutcome::Unknown),
            };
        };
        let mut deleting = pin!(self.delete_with_receipt(session, item, acl, receipts));
        if let Ok(Some(deleted)) = limit.wait_for(&mut deleting).await {
            return deleted;
        }
        // Do not give up yet. Dropping the receipt would put the entry back, but only if the
        // session survives. Otherwise the item could be lost without notice.
        first! {
            deleted = deleting => deleted,
            // The session may have expired.
            _ = self.client.sleep_until_lapse() => Ok(DeleteOutcome::Unknown),
        }
    }

    /// Deletes an entry with a plain `delete`.
    async fn delete_without_receipt(&self, session: SessionId, item: &Item) -> Result<DeleteOutcome, Error> {
        let send = || self.client.delete(item.path()).version(item.version()).in_session(session);
        // The tracker `write` knows whether a stalled server may still deliver a lost delete.
        with_remedy(&self.client, send, |write, result| async move {
            let Err(error) = result else { return Ok(DeleteOutcome::Done) };
            match error.code() {
                Some(ErrorCode::NoNode) => return Ok(DeleteOutcome::Gone),
                Some(ErrorCode::BadVersion) => return Ok(DeleteOutcome::Retry),
                Some(ErrorCode::ThrottledOp) => return Ok(DeleteOutcome::Throttled),
                _ => {}
            }
            if error.is_certainly_not_applied() {
                return Err(error);
            }
            self.resolve_by_entry(session, write, item).await
        })
        .await
    }

    /// Decides the result of a lost delete by whether the entry still exists.
    ///
    /// `session` is that of the lost delete, and may have ended. If the entry exists and the lost
    /// delete may still arrive, this resends a plain delete in the client's current session.
    async fn resolve_by_entry(
        &self,
        session: SessionId,
        write: LateWriteTracker,
        item: &Item,
    ) -> Result<DeleteOutcome, Error> {
        let exists = || self.is_there(item);
        Ok(match write.resend_delete(&self.client, session, item.path(), item.version(), exists).await? {
            Verdict::Applied(()) => DeleteOutcome::Done,
            Verdict::NotApplied => DeleteOutcome::Retry,
            // The entry cannot be read or deleted, or any consumer may have deleted it.
            Verdict::MayLand(_) | Verdict::Unknown => DeleteOutcome::Unknown,
        })
    }

    /// Deletes an entry, and creates a receipt below the node `receipts`, in one transaction.
    async fn delete_with_receipt(
        &self,
        session: SessionId,
        item: &Item,
        acl: Option<Arc<[Acl]>>,
        receipts: &str,
    ) -> Result<DeleteOutcome, Error> {
        let guid = Guid::new(&self.client, session).dashed();
        let entry = receipt::Entry {
            path: item.path().to_string(),
            // A new name in the queue's name format, in case the old one is taken by then.
            prefix: self.child(&self.form.prefix(item.label(), &guid)),
            parent_mode: self.form.parent_mode(),
            parent_acl: self.acl.clone(),
            data: item.raw().clone(),
            acl,
        };
        // If this future is dropped before the result is known, the receipt puts the entry back.
        let receipt = Receipt::new(&self.client, session, receipts, &guid, OnDrop::PutBack(entry));
        // Both steps need the receipt, so the first one hands it on to the second.
        let send = || async move {
            let result = self.send_delete_with_receipt(&receipt, item).await;
            (receipt, result)
        };
        let remedy = |write, (receipt, result)| self.handle_transaction_result(write, receipt, result, item, receipts);
        with_remedy(&self.client, send, remedy).await
    }

    /// Decides what the transaction has done, and tells the receipt what is left to clean up.
    async fn handle_transaction_result(
        &self,
        write: LateWriteTracker,
        mut receipt: Receipt,
        result: Result<(), Error>,
        item: &Item,
        receipts: &str,
    ) -> Result<DeleteOutcome, Error> {
        match result {
            Ok(()) => {
                // The caller gets the item, so only the receipt node is left to delete.
                self.client.delete_receipt_early(receipt.path());
                receipt.on_drop = OnDrop::Delete;
                Ok(DeleteOutcome::Done)
            }
            Err(error) if error.is_certainly_not_applied() => {
                receipt.on_drop = OnDrop::Nothing;
                self.handle_failed_transaction(error, receipts).await
            }
            // The reply was lost.
            Err(_) => self.resolve_by_receipt(write, &mut receipt, item, receipts).await,
        }
    }

    async fn send_delete_with_receipt(&self, receipt: &Receipt, item: &Item) -> Result<(), Error> {
        let multi = self.client.multi().delete(item.path(), item.version()).ops(receipt.ops());
        multi.write_kind(WriteKind::WithKeptReceipt).in_session(receipt.session()).await.map(|_| ())
    }

    /// Handles an error after which the transaction was certainly not applied.
    async fn handle_failed_transaction(&self, error: Error, receipts: &str) -> Result<DeleteOutcome, Error> {
        match failed_operation(&error) {
            Some((DELETE_ENTRY, ErrorCode::NoNode)) => Ok(DeleteOutcome::Gone),
            Some((DELETE_ENTRY, ErrorCode::BadVersion)) => Ok(DeleteOutcome::Retry),
            // The parent of the receipts is missing, so create it.
            Some((CREATE_RECEIPT, ErrorCode::NoNode)) => self.ensure(receipts).await.map(|()| DeleteOutcome::Retry),
            None if error.code() == Some(ErrorCode::ThrottledOp) => Ok(DeleteOutcome::Throttled),
            Some(_) | None => Err(error),
        }
    }

    /// Decides the result of a lost transaction by whether its receipt exists.
    async fn resolve_by_receipt(
        &self,
        write: LateWriteTracker,
        receipt: &mut Receipt,
        item: &Item,
        receipts: &str,
    ) -> Result<DeleteOutcome, Error> {
        let resend = || self.send_delete_with_receipt(receipt, item);
        let fix_failure = |error| self.fix_failed_resend(error, receipts);
        // `settle` looks for the receipt. If it is missing but a stalled server may still deliver
        // the transaction, `settle` resends it, so that the late copy fails.
        let was_applied = match receipt.settle(resend, fix_failure).await {
            Ok(was_applied) => was_applied,
            // `on_drop` stays `PutBack`: a background task finds out later, and puts the entry back
            // if it was deleted.
            Err(error) if is_refusal(&error) => return Err(error),
            // The session has ended, and the server has deleted any receipt with it. Only the entry
            // can tell now, as in a plain queue. The client reads it in its next session.
            Err(_) => {
                receipt.on_drop = OnDrop::Nothing;
                return self.resolve_by_entry(receipt.session(), write, item).await;
            }
        };
        if was_applied {
            receipt.on_drop = OnDrop::Delete;
            Ok(DeleteOutcome::Done)
        } else {
            receipt.on_drop = OnDrop::Nothing;
            Ok(DeleteOutcome::Retry)
        }
    }

    /// Prepares the next resend after one has failed. Returns false if the entry is gone or has
    /// changed, so that no copy of the transaction can succeed.
    async fn fix_failed_resend(&self, error: Error, receipts: &str) -> Result<bool, Error> {
        match failed_operation(&error) {
            Some((DELETE_ENTRY, ErrorCode::NoNode | ErrorCode::BadVersion)) => return Ok(false),
            Some((CREATE_RECEIPT, ErrorCode::NoNode)) => self.ensure(receipts).await?,
            // Accepts a lost connection, backs off after throttling, and returns other errors.
            _ => recover_in_session(&self.client, error).await?,
        }
        Ok(true)
    }
}

/// Returns the position and the error of the operation that made a transaction fail.
fn failed_operation(error: &Error) -> Option<(usize, ErrorCode)> {
    match error {
        Error::Multi(failure) => Some((failure.index, failure.error)),
        _ => None,
    }
}
