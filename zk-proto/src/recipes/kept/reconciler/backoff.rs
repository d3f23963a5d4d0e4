//! Limits how often a `KeptNode` is repaired (recreated, replaced or overwritten), so that two
//! clients cannot fight over a node at full speed.

use std::time::Duration;

use super::{Phase, Reconciler};
use crate::recipes::support::retry::backoff::jittered;

/// A repair ignores a back-off delay of up to this length. That covers the first two delays, so
/// waiting begins with the third repair in a row.
const SKIPPED_DELAY: Duration = Duration::from_millis(200);

impl Reconciler {
    /// Runs `repair`, unless repairs come too often. Then the task sleeps, checks the node again,
    /// and returns here with `has_backed_off` set if the repair is still needed.
    pub(super) fn repair_or_back_off(&mut self, repair: impl FnOnce(&mut Self)) {
        if self.has_backed_off {
            self.has_backed_off = false;
            return repair(self);
        }
        let delay = self.backoff.next_delay(self.client.driver_time());
        if delay <= SKIPPED_DELAY {
            return repair(self);
        }
        let sleep = self.client.sleep(jittered(&self.client, delay));
        self.back_off(Phase::BackingOff(sleep));
    }

    /// Enters `phase`, which is `BackingOff` or `Refused`.
    ///
    /// The caller can end `Refused` early, by setting new data (which raises `generation`) or by
    /// asking for a retry. This records both counters, so that only later calls do so.
    pub(super) fn back_off(&mut self, phase: Phase) {
        let status = self.status.get();
        self.handled_generation = status.generation;
        self.handled_retry_requests = status.retry_requests;
        self.phase = phase;
    }
}
