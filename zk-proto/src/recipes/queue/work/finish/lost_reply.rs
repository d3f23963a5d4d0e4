//! Finds out whether a work queue's item was finished, after the transaction's reply was lost.
//!
//! The transaction deletes both the item and the worker's *claim*, the ephemeral node that reserves
//! the item. So reading the two usually tells:
//!
//! | claim | item | was it applied? | result |
//! |---|---|---|---|
//! | `Held` | not read | no | resend |
//! | `Refused` (unreadable) | exists | no | the server's error |
//! | `Missing` or `SessionOver` | exists | no | `ClaimLost` |
//! | `Missing`, in a live session | gone | probably | `Done` |
//! | `Refused` or `SessionOver` | gone | perhaps, or another worker finished it | `Unknown` |
//! | any but `Held` | unreadable | perhaps | `Unknown` |
//!
//! A stalled server may still [deliver](crate::recipes::support::lost_write) the lost transaction
//! after those reads. For example, the worker finds its claim and resends, but the lost copy
//! arrives first. The resend fails although the item was finished.

use super::{ClaimState, ClaimedItem, NextStep, Settled, TentativeResult};
use crate::{client::Error, recipes::support::lost_write::LateWriteTracker};

impl ClaimedItem<'_> {
    /// Reads the claim and the item, and decides by the table above.
    pub(super) async fn resolve_lost_reply(&self) -> Result<NextStep, Error> {
        let claim = self.read_claim().await;
        if matches!(claim, ClaimState::Held) {
            return Ok(NextStep::Resend);
        }
        let Ok(item_exists) = self.store.entry_exists(self.item).await else {
            return Ok(NextStep::Return(Settled::Unknown));
        };
        let settled = match (claim, item_exists) {
            (ClaimState::Refused(error), true) => return Err(error),
            (_, true) => Settled::ClaimLost,
            // The session is alive, so assume that the transaction has deleted both nodes. This is
            // not certain: another client may have deleted the claim, and another worker the item.
            (ClaimState::Missing, false) => Settled::Done,
            (_, false) => Settled::Unknown,
        };
        Ok(NextStep::Return(settled))
    }

    /// Returns `tentative`, the result after all resends. But a failure becomes `Unknown` if a lost
    /// copy of the transaction may have been applied, or may still be.
    pub(super) async fn account_for_late_write(
        &self,
        tracker: LateWriteTracker,
        tentative: TentativeResult,
    ) -> Result<Settled, Error> {
        let TentativeResult { result, has_lost_reply } = tentative;
        // `Gone` means that another client deleted the item while the claim remained. It is final,
        // because every copy of the transaction needs the item.
        if !has_lost_reply || matches!(result, Ok(Settled::Done | Settled::Gone)) {
            return result;
        }
        // A copy must delete the claim, so none can succeed once the claim is lost. If the item
        // then still exists, no copy has succeeded earlier either, and the failure is final.
        let is_claim_lost = matches!(result, Ok(Settled::ClaimLost));
        let rule_out_late_copy =
            || async move { is_claim_lost && self.store.entry_exists(self.item).await == Ok(true) };
        // Only a stalled server delivers late, so the tracker checks only after a possible stall.
        let is_failure_final = tracker.confirm_not_applied(&self.store.client, rule_out_late_copy).await;
        if is_failure_final { result } else { Ok(Settled::Unknown) }
    }
}
