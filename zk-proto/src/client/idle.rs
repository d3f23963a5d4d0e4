//! Lets `zk_testing::tokio::Cluster` skip the periodic work of an idle client. Not part of the API.
//!
//! Suppose that a test holds a lock for a simulated day. The client sends tens of thousands of
//! requests in that time, which take seconds in a debug build. They are of three kinds:
//!
//! * Heartbeats. The driver sleeps through them. Afterwards they count as sent and answered.
//! * The `sync` with which a lock holder confirms its session.
//! * Rechecks (see `recheck_timers`).
//!
//! The cluster controls them through [`Idling`], in three ways:
//!
//! * It skips heartbeats while the client is idle.
//! * It suspends syncs and rechecks. Once an ACL restricts reading, a recipe could miss an event,
//!   so the cluster resumes both for good.
//! * It exempts syncs and rechecks from injected faults, because the test might end before the
//!   client has recovered.
//!
//! With the feature `test-hooks`, this costs other clients a branch each time they take their lock.
//! A longer session timeout in tests would need no hook, but the tested client would then differ
//! from the client in production.

use core::fmt;
use std::sync::{Arc, Weak};

use super::state::{ClientState, shared::Shared};
use crate::Instant;

/// Controls the heartbeats and rechecks of one client.
#[derive(Debug)]
pub struct Idling(pub(super) Weak<Shared>);

/// The state of a client whose driver sleeps through heartbeats.
pub(crate) struct SkippedHeartbeats {
    /// The driver's clock. While the driver sleeps, each task that locks the state uses this to
    /// update the client's time, in [`ClientState::count_skipped_heartbeats`].
    clock: Arc<dyn Fn() -> Instant + Send + Sync>,
    /// The number of heartbeats that those tasks have counted so far.
    count: u64,
}

/// # Syncs and rechecks
impl Idling {
    /// Suspends rechecks and syncs if `suspend` is true, and resumes them if it is false.
    pub fn hold_rechecks(&self, suspend: bool) {
        let Some(shared) = self.0.upgrade() else { return };
        shared.with(|state, wakes| {
            state.are_rechecks_suspended = suspend;
            state.session.skip_syncs(suspend);
            if !suspend {
                state.timers.resume_suspended();
                state.wake_driver(wakes);
            }
        });
    }

    /// Makes recipes record their rechecks for [`take_check`](Self::take_check). On the wire, a
    /// recheck looks like any other `exists`.
    pub fn note_checks(&self) {
        if let Some(shared) = self.0.upgrade() {
            shared.lock().rechecks_in_flight = Some(Vec::new());
        }
    }

    /// Returns whether a recipe has sent a recheck of this node, and removes it from the record.
    pub fn take_check(&self, path: &str) -> bool {
        let Some(shared) = self.0.upgrade() else { return false };
        let mut state = shared.lock();
        let Some(paths) = &mut state.rechecks_in_flight else { return false };
        let Some(index) = paths.iter().position(|rechecked| rechecked == path) else { return false };
        paths.swap_remove(index);
        true
    }

    /// Returns whether this request in flight is the periodic `sync` of a client that holds a
    /// guard, such as a lock.
    pub fn is_holders_sync(&self, xid: i32) -> bool {
        self.0.upgrade().is_some_and(|shared| shared.lock().session.is_holders_sync(xid))
    }
}

/// # Heartbeats
impl Idling {
    /// Begins to skip heartbeats. Call [`resume_heartbeats`](Self::resume_heartbeats) before the
    /// driver is polled again, so that it does not find them overdue.
    ///
    /// * `None`: the client is busy or was dropped, and skips nothing.
    /// * `Some(None)`: the driver can sleep indefinitely.
    /// * `Some(Some(deadline))`: the driver must wake then, for work other than heartbeats.
    pub fn skip_heartbeats(&self, clock: &Arc<dyn Fn() -> Instant + Send + Sync>) -> Option<Option<Instant>> {
        let shared = self.0.upgrade()?;
        let mut state = shared.lock();
        if !state.session.is_idle() {
            return None;
        }
        state.skipped_heartbeats = Some(Box::new(SkippedHeartbeats { clock: clock.clone(), count: 0 }));
        Some(state.deadline_without_heartbeats())
    }

    /// Stops skipping. Returns what the server needs to catch up: the number of skipped heartbeats,
    /// and the time of the last send, real or skipped. `None` if the client is gone or not
    /// skipping.
    pub fn resume_heartbeats(&self, now: Instant) -> Option<(u64, Instant)> {
        let shared = self.0.upgrade()?;
        let mut state = shared.lock();
        let counted_by_tasks = state.skipped_heartbeats.take()?.count;
        // Add the heartbeats that have become due since the state was last locked.
        let (newly_counted, last_sent) = state.session.skip_heartbeats(now);
        Some((counted_by_tasks + newly_counted, last_sent))
    }
}

impl ClientState {
    /// Runs whenever the state is locked. Treats the heartbeats due by now as sent and answered,
    /// and advances the client's time to the last one, as a driver that woke for each would have.
    pub(super) fn count_skipped_heartbeats(&mut self) {
        let Some(skipped_heartbeats) = &mut self.skipped_heartbeats else { return };
        let now = (skipped_heartbeats.clock)();
        let (count, last_sent) = self.session.skip_heartbeats(now);
        skipped_heartbeats.count += count;
        self.advance_time(last_sent);
    }
}

impl fmt::Debug for SkippedHeartbeats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SkippedHeartbeats").field("count", &self.count).finish_non_exhaustive()
    }
}
