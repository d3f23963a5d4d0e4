//! What recipes need to size their transactions, and to recover from a write whose reply is lost.

use core::time::Duration;

use super::Client;
use crate::session::late_writes::{Stall, WriteMark};

/// How long the client stops combining writes into transactions after such a batch was lost in a
/// disconnect. The size of the batch may have caused the disconnect.
const LOST_BATCH_COOLDOWN: Duration = Duration::from_secs(60);

impl Client {
    /// Returns `(frame_bytes, id_bytes)`: the maximum size of a request, and an estimate of how
    /// much an ACL grows when the server replaces an `auth` entry with the session's identities.
    pub(crate) fn write_sizes(&self) -> (usize, usize) {
        self.session_ref.shared.lock().session.write_sizes()
    }

    /// Lets `change` update the write credit. Recipes limit the average size of their transactions:
    /// a small one earns credit, in bytes, which a later large one can spend.
    pub(crate) fn with_write_credit<T>(&self, change: impl FnOnce(&mut u32) -> T) -> T {
        change(&mut self.session_ref.shared.lock().recipes.write_credit)
    }

    pub(crate) fn may_combine_writes(&self) -> bool {
        let state = self.session_ref.shared.lock();
        let Some(lost_at) = state.recipes.batch_lost_at else { return true };
        state.now() >= lost_at + LOST_BATCH_COOLDOWN
    }

    /// Records that a batch was lost in a disconnect.
    pub(crate) fn suspend_write_combining(&self) {
        let mut state = self.session_ref.shared.lock();
        state.recipes.batch_lost_at = Some(state.now());
    }

    /// Marks the start of a write. If the reply is lost, pass the mark to
    /// [`stall_since`](Self::stall_since). Only the module `lost_write` may call either.
    pub(crate) fn write_mark(&self) -> WriteMark {
        self.session_ref.shared.lock().session.write_mark()
    }

    /// Returns the latest server stall that may have delayed a write made since `mark`. A stalled
    /// server can still apply the write after the client has disconnected from it.
    pub(crate) fn stall_since(&self, mark: WriteMark) -> Option<Stall> {
        self.session_ref.shared.lock().session.stall_since(mark)
    }

    /// Returns whether any caller got a successful reply to the create of this ephemeral node. If
    /// so, the node does not come from a lost write that a stalled server has delivered late.
    pub(crate) fn has_created(&self, path: &str, czxid: crate::Zxid) -> bool {
        self.session_ref.shared.lock().session.has_created(&self.root.to_server(path), czxid)
    }

    /// If the session's ephemeral nodes pile up, deletes a *receipt* ahead of the queued requests.
    /// A receipt is an ephemeral node that a transaction creates to prove that it was applied.
    ///
    /// The recipe must still send its own delete: this one may be skipped, and is never resent.
    pub(crate) fn delete_receipt_early(&self, path: &str) {
        self.session_ref.shared.with(|state, wakes| {
            if state.session.wants_early_deletes() {
                state.session.delete_receipt_early(&self.root().to_server(path));
                state.wake_driver(wakes);
            }
        });
    }

    /// Counts a write that a recipe cannot retry, because the program has asked to close.
    pub(crate) fn count_abandoned_write(&self) {
        self.session_ref.shared.lock().session.count_abandoned_write();
    }
}
