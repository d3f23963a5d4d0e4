//! Deletes a queue's *entry*, the node that stores an item, with a plain `delete`.
//!
//! The consumer whose delete succeeds gets the item. If the reply is lost, the consumer checks
//! whether the entry still exists:
//!
//! * If it is gone, the outcome is unknown, because any consumer may have deleted it.
//! * If it exists, the delete was not applied, and the take starts again.
//!
//! The second case has an exception. A stalled server may still
//! [deliver](crate::recipes::support::lost_write) the lost delete, which would remove an item that
//! no consumer got. If that is possible, the consumer resends the delete at once, so that the late
//! copy finds no node.

use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::{
        queue::entries::{item::Item, store::Store},
        support::lost_write::{LateWriteTracker, Verdict, with_late_write_tracker},
    },
};

pub(super) enum DeleteOutcome {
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
    /// Deletes an entry without creating a *receipt*, a node that records who has deleted it.
    pub(super) async fn delete_without_receipt(&self, session: SessionId, item: &Item) -> Result<DeleteOutcome, Error> {
        let send = || self.client.delete(item.path()).version(item.version()).in_session(session);
        // `with_late_write_tracker` runs `send`, and passes its result to the closure. The tracker
        // knows whether a stalled server may still deliver a lost delete.
        with_late_write_tracker(&self.client, send, |tracker, result| async move {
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
            self.resolve_by_entry(session, tracker, item).await
        })
        .await
    }

    /// Decides the result of a lost delete by whether the entry still exists.
    ///
    /// `session` is that of the lost delete, and may have ended. If the entry exists and the lost
    /// delete may still arrive, this resends a plain delete in the client's current session.
    pub(super) async fn resolve_by_entry(
        &self,
        session: SessionId,
        tracker: LateWriteTracker,
        item: &Item,
    ) -> Result<DeleteOutcome, Error> {
        let exists = || self.entry_exists(item);
        Ok(match tracker.resend_delete(&self.client, session, item.path(), item.version(), exists).await? {
            Verdict::Applied(()) => DeleteOutcome::Done,
            Verdict::NotApplied => DeleteOutcome::Retry,
            // `MayArriveLate`: the lost delete may still arrive. `Unknown`: the entry cannot be
            // read, or is gone and any consumer may have deleted it.
            Verdict::MayArriveLate(_) | Verdict::Unknown => DeleteOutcome::Unknown,
        })
    }
}
