//! Takes one entry out of a queue: reads it, and then deletes it.
//!
//! An *entry* is the node that stores an item, such as `/mail/qn-0000000007`. Several consumers may
//! read the same entry. The consumer whose delete succeeds gets the item.
//!
//! The reply to that delete may be lost. If the entry is then gone, any consumer may have deleted
//! it. So there are two ways to delete:
//!
//! * By default, a queue sends a [plain delete](super::delete), and reports this case as
//!   [`TakeOutcome::Unknown`].
//! * With the setting `exact`, it [also creates a *receipt*](super::delete_with_receipt), a node
//!   that shows which consumer has deleted the entry.

use std::{pin::pin, sync::Arc};

use super::{
    delete::DeleteOutcome,
    wait_limit::{WaitLimit, Waited},
};
use crate::{
    SessionId,
    client::Error,
    recipes::{
        queue::entries::{item::Item, store::Store},
        support::{
            futures::{first, join},
            retry::backoff::throttling_backoff,
        },
    },
    record::Acl,
};

#[derive(Debug)]
pub(super) enum TakeOutcome {
    /// This consumer has deleted the entry, so it gets the item.
    Taken(Item),
    /// Another client has deleted the entry.
    Gone,
    /// The client cannot find out whether this consumer or another has deleted the entry.
    Unknown(Item),
    /// Another entry must be taken first. This entry is still in the queue.
    Overtaken,
    /// The caller's wait limit has passed. This consumer has not deleted the entry.
    TimedOut,
}

impl Store {
    /// Takes the entry `name`, which the caller has found in a child list of `session`.
    ///
    /// Between the read and the delete, `is_overtaken` says whether the caller has meanwhile
    /// learned of an entry that comes first. If so, this entry stays in the queue.
    ///
    /// # Errors
    ///
    /// Server errors, and a
    /// [`SessionOver`](crate::recipes::support::session::ErrorClass::SessionOver) error if
    /// `session` ended before the entry was touched.
    pub(super) async fn take_entry_unless(
        &self,
        session: SessionId,
        name: &str,
        wait_limit: &mut WaitLimit,
        is_overtaken: impl Fn() -> bool,
    ) -> Result<TakeOutcome, Error> {
        loop {
            // If the queue's node is created again, its sequence numbers restart, and a new entry
            // may get this name. So every attempt reads the entry, and deletes it right afterwards
            // in the same session.
            let reads = join(self.acl_for_put_back(session, name), self.read_entry(session, name));
            let (acl, read) = match wait_limit.timeout(reads).await {
                Waited::Ready(replies) => replies,
                Waited::TimedOut => return Ok(TakeOutcome::TimedOut),
                Waited::DriverGone(error) => return Err(error),
            };
            let Some(item) = read? else { return Ok(TakeOutcome::Gone) };
            if is_overtaken() {
                return Ok(TakeOutcome::Overtaken);
            }
            // The ACL is needed only to undo the delete, so the returns above ignore its error.
            let acl = acl?;
            match self.delete_entry(session, &item, acl, wait_limit).await? {
                DeleteOutcome::Done => return Ok(TakeOutcome::Taken(item)),
                DeleteOutcome::Gone => return Ok(TakeOutcome::Gone),
                DeleteOutcome::Retry => {}
                DeleteOutcome::Throttled => match wait_limit.timeout(throttling_backoff(&self.client)).await {
                    Waited::Ready(backed_off) => backed_off?,
                    Waited::TimedOut => return Ok(TakeOutcome::TimedOut),
                    Waited::DriverGone(error) => return Err(error),
                },
                DeleteOutcome::Unknown => return Ok(TakeOutcome::Unknown(item)),
            }
        }
    }

    /// Deletes an entry that was just read. `acl` is for recreating it if the take is cancelled.
    ///
    /// Without receipts, the result is `Unknown` as soon as `limit` passes. With receipts, the call
    /// keeps waiting beyond `limit`, until the session may have expired.
    async fn delete_entry(
        &self,
        session: SessionId,
        item: &Item,
        acl: Option<Arc<[Acl]>>,
        limit: &mut WaitLimit,
    ) -> Result<DeleteOutcome, Error> {
        // Only an `exact` queue has this path.
        let Some(receipts_path) = &self.receipts_path else {
            return match limit.timeout(self.delete_without_receipt(session, item)).await {
                Waited::Ready(deleted) => deleted,
                Waited::TimedOut | Waited::DriverGone(_) => Ok(DeleteOutcome::Unknown),
            };
        };
        let mut deleting = pin!(self.delete_with_receipt(session, item, acl, receipts_path));
        if let Waited::Ready(deleted) = limit.timeout(&mut deleting).await {
            return deleted;
        }
        // The time is up, but the server may have deleted the entry already. Dropping `deleting`
        // would recreate the entry in the background, but if the session expired first, the item
        // would be lost without notice. So keep waiting for the result.
        first! {
            deleted = deleting => deleted,
            // The session may have expired.
            _ = self.client.sleep_until_lapse() => Ok(DeleteOutcome::Unknown),
        }
    }
}
