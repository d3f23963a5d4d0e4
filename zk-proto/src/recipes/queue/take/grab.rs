//! Takes an entry out of a queue: the consumer that deletes its node has it.

use std::{pin::pin, sync::Arc};

use super::wait_limit::WaitLimit;
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::{
        queue::entries::{
            item::Item,
            protection::list_to_keep,
            receipt::{self, OnDrop, Receipt},
            store::Store,
        },
        support::{
            futures::{first, join},
            guid::Guid,
            lost_write::Write,
            retry::pause::after_throttling,
            session::{is_refusal, recover_in_session},
        },
    },
    record::Acl,
};

/// The result of [`Store::grab`].
#[derive(Debug)]
pub(super) enum TakeOutcome {
    Ours(Item),
    /// Another client has deleted it.
    Gone,
    /// It was deleted, by this client or another. It cannot be found out by which.
    Unknown(Item),
    /// Another entry comes first. This one is still there.
    Overtaken,
}

/// The result of deleting an entry.
enum Deleted {
    Done,
    Gone,
    /// It was not deleted. The caller has to read it again, because its data may have changed, or
    /// another entry may have its name by now.
    NotYet,
    /// As `NotYet`, after a back-off.
    Throttled,
    Unknown,
}

impl Store {
    /// Takes an entry. Returns `None` when the time is up, and the entry is still in the queue.
    ///
    /// Calls `is_overtaken` after the read, and does not take the entry if that returns true.
    ///
    /// # Errors
    ///
    /// [`ErrorClass::SessionOver`](crate::recipes::support::session::ErrorClass::SessionOver) when the
    /// session of the list ended before the entry was touched, and the server's errors.
    pub(super) async fn grab(
        &self,
        session: SessionId,
        name: &str,
        wait_limit: &mut WaitLimit,
        is_overtaken: impl Fn() -> bool,
    ) -> Result<Option<TakeOutcome>, Error> {
        loop {
            // In layouts other than native, names repeat when the queue's node is created again. So
            // the entry is deleted right after it was read, in the same session, or read again.
            let reads = join(self.list_to_put_back(session, name), self.read(session, name));
            let Some((acl, read)) = wait_limit.wait_for(reads).await? else { return Ok(None) };
            let Some(item) = read? else { return Ok(Some(TakeOutcome::Gone)) };
            if is_overtaken() {
                return Ok(Some(TakeOutcome::Overtaken));
            }
            match self.delete_in_time(session, &item, acl?, wait_limit).await? {
                Deleted::Done => return Ok(Some(TakeOutcome::Ours(item))),
                Deleted::Gone => return Ok(Some(TakeOutcome::Gone)),
                Deleted::NotYet => {}
                Deleted::Throttled => match wait_limit.wait_for(after_throttling(&self.client)).await? {
                    Some(waited) => waited?,
                    None => return Ok(None),
                },
                Deleted::Unknown => return Ok(Some(TakeOutcome::Unknown(item))),
            }
        }
    }

    /// Returns the access control list that an entry gets if it is put back.
    async fn list_to_put_back(&self, session: SessionId, name: &str) -> Result<Option<Arc<[Acl]>>, Error> {
        if self.receipts.is_none() || self.acl.is_some() {
            return Ok(self.acl.clone());
        }
        let path = self.child(name);
        list_to_keep(&self.client, session, &path, &path).await
    }

    /// Deletes an entry that was read.
    async fn delete_in_time(
        &self,
        session: SessionId,
        item: &Item,
        acl: Option<Arc<[Acl]>>,
        limit: &mut WaitLimit,
    ) -> Result<Deleted, Error> {
        let Some(receipts) = &self.receipts else {
            let deleted = limit.wait_for(self.delete(session, item)).await;
            return deleted.ok().flatten().unwrap_or(Ok(Deleted::Unknown));
        };
        let mut deleting = pin!(self.delete_against_receipt(session, item, acl, receipts));
        if let Ok(Some(deleted)) = limit.wait_for(&mut deleting).await {
            return deleted;
        }
        // The receipt's drop would put the entry back, but only if the session lasts.
        first! {
            deleted = deleting => deleted,
            _ = self.client.sleep_until_lapse() => Ok(Deleted::Unknown),
        }
    }

    async fn delete(&self, session: SessionId, item: &Item) -> Result<Deleted, Error> {
        let write = Write::begin(&self.client);
        let deleted = self.client.delete(item.path()).version(item.version()).in_session(session).await;
        let Err(error) = deleted else { return Ok(Deleted::Done) };
        match error.code() {
            Some(ErrorCode::NoNode) => return Ok(Deleted::Gone),
            Some(ErrorCode::BadVersion) => return Ok(Deleted::NotYet),
            Some(ErrorCode::ThrottledOp) => return Ok(Deleted::Throttled),
            _ => {}
        }
        if error.is_certainly_not_applied() {
            return Err(error);
        }
        self.after_lost_reply(session, write, item).await
    }

    /// Finds out what a deletion without a reply has done. An entry that still exists proves that
    /// it was not applied, but only while its session lasts, and unless it may land late.
    async fn after_lost_reply(&self, session: SessionId, write: Write, item: &Item) -> Result<Deleted, Error> {
        while matches!(self.is_there(item).await, Ok(true)) {
            if self.client.session() == Some(session) && write.unsettled(&self.client).is_none() {
                return Ok(Deleted::NotYet);
            }
            // The first deletion may still arrive: late, with local sessions, or on Keeper. So if
            // this one finds no entry, that need not be the work of another consumer.
            match self.client.delete(item.path()).version(item.version()).retry_throttled().await {
                Ok(()) => return Ok(Deleted::Done),
                Err(Error::Server(ErrorCode::NoNode)) => break,
                Err(Error::Server(ErrorCode::BadVersion)) => return Ok(Deleted::NotYet),
                Err(error) if error.code().is_some() && write.unsettled(&self.client).is_some() => break,
                Err(error) if error.code().is_some() => return Err(error),
                Err(_) => {}
            }
        }
        Ok(Deleted::Unknown)
    }

    async fn delete_against_receipt(
        &self,
        session: SessionId,
        item: &Item,
        acl: Option<Arc<[Acl]>>,
        receipts: &str,
    ) -> Result<Deleted, Error> {
        let guid = Guid::new(&self.client, session).dashed();
        let entry = receipt::Entry {
            path: item.path().to_string(),
            prefix: self.child(&self.form.prefix(item.label(), &guid)),
            parent_mode: self.form.parent_mode(),
            parent_acl: self.acl.clone(),
            data: item.raw().clone(),
            acl,
        };
        let mut receipt = Receipt::new(&self.client, session, receipts, &guid, OnDrop::PutBack(entry));
        let write = Write::begin(&self.client);
        let Err(error) = self.delete_with(&receipt, item).await else {
            receipt.on_drop = OnDrop::Delete;
            return Ok(Deleted::Done);
        };
        if let Error::Multi(failure) = &error {
            receipt.on_drop = OnDrop::Nothing;
            return match (failure.index, failure.error) {
                (0, ErrorCode::NoNode) => Ok(Deleted::Gone),
                (0, ErrorCode::BadVersion) => Ok(Deleted::NotYet),
                (1, ErrorCode::NoNode) => self.ensure(receipts).await.map(|()| Deleted::NotYet),
                _ => Err(error),
            };
        }
        if error.is_certainly_not_applied() {
            receipt.on_drop = OnDrop::Nothing;
            if error.code() == Some(ErrorCode::ThrottledOp) {
                return Ok(Deleted::Throttled);
            }
            return Err(error);
        }
        match receipt.settle(|| self.delete_with(&receipt, item), |error| self.prepare_deletion(error, receipts)).await
        {
            Ok(true) => {
                receipt.on_drop = OnDrop::Delete;
                return Ok(Deleted::Done);
            }
            Ok(false) => {
                receipt.on_drop = OnDrop::Nothing;
                return Ok(Deleted::NotYet);
            }
            // The receipt's drop finds out later, and puts the entry back if it was deleted.
            Err(error) if is_refusal(&error) => return Err(error),
            Err(_) => receipt.on_drop = OnDrop::Nothing,
        }
        // The server has deleted the receipt with the session.
        self.after_lost_reply(session, write, item).await
    }

    async fn delete_with(&self, receipt: &Receipt, item: &Item) -> Result<(), Error> {
        let multi = self.client.multi().delete(item.path(), item.version()).ops(receipt.ops());
        multi.in_session(receipt.session()).await.map(|_| ())
    }

    /// Removes the cause of a failed deletion. Returns false if the entry is gone or has changed.
    async fn prepare_deletion(&self, error: Error, receipts: &str) -> Result<bool, Error> {
        let failure = if let Error::Multi(failure) = &error { Some((failure.index, failure.error)) } else { None };
        match failure {
            Some((0, ErrorCode::NoNode | ErrorCode::BadVersion)) => return Ok(false),
            Some((1, ErrorCode::NoNode)) => self.ensure(receipts).await?,
            _ => recover_in_session(&self.client, error).await?,
        }
        Ok(true)
    }
}
