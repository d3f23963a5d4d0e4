//! Limits how often a `KeptNode` is repaired (recreated, replaced or overwritten), so that two
//! clients cannot fight over a node at full speed.

use std::time::Duration;

use super::{Phase, Reconciler};
use crate::recipes::support::retry::backoff::jittered;

/// Short delays are skipped, so that an occasional repair is immediate. Delays double from 100 ms,
/// so the third repair in a row is the first to wait.
const MAX_SKIPPED_DELAY: Duration = Duration::from_millis(200);

impl Reconciler {
    /// Runs `repair` now, or starts a delay if repairs are too frequent.
    ///
    /// After the delay, `Reconciler::run` sets `may_repair_at_once` and checks the node again.
    pub(super) fn repair_or_back_off(&mut self, repair: impl FnOnce(&mut Self)) {
        if self.may_repair_at_once {
            self.may_repair_at_once = false;
            return repair(self);
        }
        // The delays start over after a quiet period.
        let delay = self.backoff.next_delay(self.client.driver_time());
        if delay <= MAX_SKIPPED_DELAY {
            return repair(self);
        }
        let sleep = self.client.sleep(jittered(&self.client, delay));
        self.back_off(Phase::BackingOff(sleep));
    }

    /// Enters `phase`, which holds the timer of a delay.
    pub(super) fn back_off(&mut self, phase: Phase) {
        // The caller can end any delay with `retry`, and the delay after a server error with
        // `set_data` too. `retry_requests` and `generation` count those calls. Calls from before
        // the delay must not end it, so mark them as handled.
        let status = self.status.get();
        self.handled_generation = status.generation;
        self.handled_retry_requests = status.retry_requests;
        self.phase = phase;
    }
}
