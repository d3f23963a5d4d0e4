//! Limits how often a `KeptNode` is repaired (recreated, replaced or overwritten), so that two
//! clients cannot fight over a node at full speed.

use std::time::Duration;

use super::{Phase, Reconciler};
use crate::recipes::support::retry::backoff::jittered;

/// The longest delay that is skipped, so that an occasional repair is immediate. Delays double from
/// 100 ms, so the third repair in a row is the first to wait.
const SKIPPED_DELAY: Duration = Duration::from_millis(200);

impl Reconciler {
    /// Runs `repair` now, or starts a delay if repairs are too frequent.
    ///
    /// After the delay, `Reconciler::run` sets `has_backed_off` and checks the node again. If the
    /// node still needs a repair, the next call of this method runs it at once.
    pub(super) fn repair_or_back_off(&mut self, repair: impl FnOnce(&mut Self)) {
        if self.has_backed_off {
            self.has_backed_off = false;
            return repair(self);
        }
        // The delays start over after a quiet period.
        let delay = self.backoff.next_delay(self.client.driver_time());
        if delay <= SKIPPED_DELAY {
            return repair(self);
        }
        let sleep = self.client.sleep(jittered(&self.client, delay));
        self.back_off(Phase::BackingOff(sleep));
    }

    /// Starts a delay: `BackingOff` before a repair, or `Refused` after a server error.
    ///
    /// The application's `retry` ends either delay. Its `set_data`, which raises `generation`, ends
    /// only `Refused`. Calls made before the delay must not end it, so they are marked as handled.
    pub(super) fn back_off(&mut self, phase: Phase) {
        let status = self.status.get();
        self.handled_generation = status.generation;
        self.handled_retry_requests = status.retry_requests;
        self.phase = phase;
    }
}
