//! The size limits for the transactions of a client's recipes.

use core::time::Duration;

use crate::{Instant, client::Client};

/// How long the client stops combining writes into transactions after such a batch was lost in a
/// disconnect. The size of the batch may have caused the disconnect.
const LOST_BATCH_COOLDOWN: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct WriteLimits {
    /// When a transaction of combined writes was last lost with its connection.
    batch_lost_at: Option<Instant>,
    /// Servers keep recent transactions in memory, so recipes limit their average size. This is the
    /// number of bytes by which recent transactions have stayed below that limit.
    credit: u32,
}

impl Client {
    /// Returns `(frame_bytes, id_bytes)`: the maximum size of a request, and an estimate of how
    /// much an ACL grows when the server replaces an `auth` entry with the session's identities.
    pub(crate) fn write_sizes(&self) -> (usize, usize) {
        self.session_ref.shared.lock().session.write_sizes()
    }

    /// Lets `change` update the write credit. Recipes limit the average size of their transactions:
    /// a small one earns credit, in bytes, which a later large one can spend.
    pub(crate) fn with_write_credit<T>(&self, change: impl FnOnce(&mut u32) -> T) -> T {
        change(&mut self.session_ref.shared.lock().recipes.write_limits.credit)
    }

    pub(crate) fn may_combine_writes(&self) -> bool {
        let state = self.session_ref.shared.lock();
        let Some(lost_at) = state.recipes.write_limits.batch_lost_at else { return true };
        state.now() >= lost_at + LOST_BATCH_COOLDOWN
    }

    /// Records that a batch was lost in a disconnect.
    pub(crate) fn suspend_write_combining(&self) {
        let mut state = self.session_ref.shared.lock();
        state.recipes.write_limits.batch_lost_at = Some(state.now());
    }
}
