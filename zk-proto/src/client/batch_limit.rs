//! When and how far the client combines independent writes into a transaction.

use core::time::Duration;

use super::Client;

/// The maximum size of such a transaction in a server's log. Half of what the followers of 3.4
/// accept.
const BYTES: usize = 512 << 10;

/// How long the client makes none after one was lost with its connection, because its size may
/// have been the reason.
const AFTER_LOSS: Duration = Duration::from_secs(60);

impl Client {
    /// Returns how many bytes the next batch may take in a server's log, and about how long the ids
    /// are for which the client's credentials stand, all together.
    pub(crate) fn batch_sizes(&self) -> (usize, usize) {
        let (frame_bytes, id_bytes) = self.session_ref.shared.lock().session.write_sizes();
        (BYTES.min(frame_bytes / 2), id_bytes)
    }

    /// Returns whether a batch may be sent as one transaction.
    pub(crate) fn may_combine_writes(&self) -> bool {
        let state = self.session_ref.shared.lock();
        state.batch_lost.is_none_or(|lost| lost + AFTER_LOSS <= state.now())
    }

    /// Notes that such a transaction was lost with its connection.
    pub(crate) fn note_lost_batch(&self) {
        let mut state = self.session_ref.shared.lock();
        state.batch_lost = Some(state.now());
    }
}
