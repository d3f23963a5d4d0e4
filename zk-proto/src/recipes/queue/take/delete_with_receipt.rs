//! Deletes a queue's *entry*, the node that stores an item, and leaves proof of who deleted it.
//!
//! If the reply to a plain delete is lost and the entry is gone, any consumer may have deleted it.
//! So this module sends a transaction that also creates a *receipt*, an ephemeral node with a
//! unique name. A consumer that finds its receipt knows that the item is its own.
//! A missing receipt may not be final: a stalled server can still deliver the transaction. A
//! [`LateWriteTracker`] knows whether such a *late copy* is possible.
//!
//! The [`Receipt`] value is a guard, which cleans up in the background when it is dropped. This
//! module sets its `on_drop` by what is known about the transaction:
//!
//! | the transaction | `on_drop` | the background task |
//! |---|---|---|
//! | has no known result yet | `PutBack` | recreates the entry if the receipt exists |
//! | was applied | `Delete` | deletes the receipt |
//! | was not applied, or its session has ended | `Nothing` | is not needed |
//!
//! For example, a caller drops its take while the transaction is in flight. No consumer would get
//! the item, so the task puts the entry back, with the data and the ACL that were read before.

use std::sync::Arc;

use super::delete::DeleteOutcome;
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::{
        queue::entries::{
            acl::acl_to_copy,
            item::Item,
            put_back::DeletedEntry,
            receipt::{AfterFailure, OnDrop, Receipt},
            store::Store,
        },
        support::{
            guid::Guid,
            lost_write::{LateWriteTracker, with_late_write_tracker},
            session::{is_temporary_refusal, wait_if_retryable_in_session},
        },
    },
    record::Acl,
    session::WriteKind,
};

/// The positions of the operations in [`Store::send_delete_with_receipt`].
const DELETE_ENTRY: usize = 0;
const CREATE_RECEIPT: usize = 1;

impl Store {
    /// Returns the ACL for [putting the entry back](OnDrop::PutBack). `None` means the default.
    pub(super) async fn acl_for_put_back(&self, session: SessionId, name: &str) -> Result<Option<Arc<[Acl]>>, Error> {
        // No read is needed if entries are never put back, or if the queue sets the ACL itself.
        if self.receipts_path.is_none() || self.acl.is_some() {
            return Ok(self.acl.clone());
        }
        let path = self.child_path(name);
        // An entry is normally put back in place, so `path` is both source and target.
        acl_to_copy(&self.client, session, &path, &path).await
    }

    pub(super) async fn delete_with_receipt(
        &self,
        session: SessionId,
        item: &Item,
        acl: Option<Arc<[Acl]>>,
        receipts_path: &str,
    ) -> Result<DeleteOutcome, Error> {
        let receipt = self.receipt_for_delete(session, item, acl, receipts_path);
        // The tracker must begin before `send` runs. `resolve` then gets it, with `send`'s output.
        let send = || async move {
            let result = self.send_delete_with_receipt(&receipt, item).await;
            (receipt, result)
        };
        let resolve =
            |tracker, (receipt, result)| self.handle_transaction_result(tracker, receipt, result, item, receipts_path);
        with_late_write_tracker(&self.client, send, resolve).await
    }

    fn receipt_for_delete(
        &self,
        session: SessionId,
        item: &Item,
        acl: Option<Arc<[Acl]>>,
        receipts_path: &str,
    ) -> Receipt {
        let guid = Guid::new(&self.client, session).dashed();
        let entry = DeletedEntry {
            path: item.path().to_string(),
            // Used if `path` is taken at the put-back. Keeps the label (priority, due time or id).
            fallback_prefix: self.child_path(&self.name_format.prefix(item.label(), &guid)),
            parent_mode: self.name_format.parent_mode(),
            parent_acl: self.acl.clone(),
            data: item.raw().clone(),
            acl,
        };
        Receipt::new(&self.client, session, receipts_path, &guid, OnDrop::PutBack(entry))
    }

    /// Decides what the transaction has done, and tells the receipt what is left to clean up.
    async fn handle_transaction_result(
        &self,
        tracker: LateWriteTracker,
        mut receipt: Receipt,
        result: Result<(), Error>,
        item: &Item,
        receipts_path: &str,
    ) -> Result<DeleteOutcome, Error> {
        match result {
            Ok(()) => {
                // The guard's delete waits behind queued requests, so receipts can pile up. If the
                // session has many ephemeral nodes, this sends an extra delete ahead of the queue.
                self.client.delete_receipt_early(receipt.path());
                receipt.on_drop = OnDrop::Delete;
                Ok(DeleteOutcome::Done)
            }
            Err(error) if error.is_certainly_not_applied() => {
                receipt.on_drop = OnDrop::Nothing;
                self.handle_failed_transaction(error, receipts_path).await
            }
            // The reply was lost.
            Err(_) => self.resolve_by_receipt(tracker, &mut receipt, item, receipts_path).await,
        }
    }

    async fn send_delete_with_receipt(&self, receipt: &Receipt, item: &Item) -> Result<(), Error> {
        let multi = self.client.multi().delete(item.path(), item.version()).ops(receipt.ops());
        // If the take is dropped before it reads the reply, the background task needs the receipt.
        // `WithKeptReceipt` tells the session not to delete it when the reply arrives.
        multi.write_kind(WriteKind::WithKeptReceipt).in_session(receipt.session()).await.map(|_| ())
    }

    async fn handle_failed_transaction(&self, error: Error, receipts_path: &str) -> Result<DeleteOutcome, Error> {
        match failed_operation(&error) {
            Some((DELETE_ENTRY, ErrorCode::NoNode)) => Ok(DeleteOutcome::Gone),
            Some((DELETE_ENTRY, ErrorCode::BadVersion)) => Ok(DeleteOutcome::Retry),
            Some((CREATE_RECEIPT, ErrorCode::NoNode)) => {
                self.ensure_path(receipts_path).await.map(|()| DeleteOutcome::Retry)
            }
            None if error.code() == Some(ErrorCode::ThrottledOp) => Ok(DeleteOutcome::Throttled),
            Some(_) | None => Err(error),
        }
    }

    async fn resolve_by_receipt(
        &self,
        tracker: LateWriteTracker,
        receipt: &mut Receipt,
        item: &Item,
        receipts_path: &str,
    ) -> Result<DeleteOutcome, Error> {
        let resend = || self.send_delete_with_receipt(receipt, item);
        let prepare_resend = |error| self.prepare_resend(error, receipts_path);
        // If the receipt is missing but a late copy may come, this resends the transaction: only
        // one copy can create the receipt. The guard has its own tracker for that.
        let was_applied = match receipt.confirm_or_resend(resend, prepare_resend).await {
            Ok(was_applied) => was_applied,
            // An ACL, a quota or a missing quorum prevents the check. `on_drop` stays `PutBack`: a
            // background task finds out later, and puts the entry back if it was deleted.
            Err(error) if is_temporary_refusal(&error) => return Err(error),
            // The session has ended, and the server has deleted any receipt with it. As in a plain
            // queue, the client can now only check whether the entry still exists.
            Err(_) => {
                receipt.on_drop = OnDrop::Nothing;
                return self.resolve_by_entry(receipt.session(), tracker, item).await;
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

    /// Decides whether to resend again after a resend has failed with `error`.
    async fn prepare_resend(&self, error: Error, receipts_path: &str) -> Result<AfterFailure, Error> {
        match failed_operation(&error) {
            // A late copy would fail in the same way, so the missing receipt is final.
            Some((DELETE_ENTRY, ErrorCode::NoNode | ErrorCode::BadVersion)) => return Ok(AfterFailure::Stop),
            Some((CREATE_RECEIPT, ErrorCode::NoNode)) => self.ensure_path(receipts_path).await?,
            // Accepts a lost connection, backs off after throttling, and returns other errors.
            _ => wait_if_retryable_in_session(&self.client, error).await?,
        }
        Ok(AfterFailure::Resend)
    }
}

fn failed_operation(error: &Error) -> Option<(usize, ErrorCode)> {
    match error {
        Error::Multi(failure) => Some((failure.index, failure.error)),
        _ => None,
    }
}
