//! Lets `zk_testing::tokio::Cluster` skip the periodic work of an idle client. Not part of the API.
//!
//! A day has 26,000 heartbeats, and up to 52,000 *rechecks*, in which a recipe reads a watched
//! node's `Stat` in case an ACL has hidden an event. They take seconds in a debug build. A server
//! in the same process knows when they can change nothing.

use core::fmt;
use std::sync::{Arc, Weak};

use super::state::{ClientState, shared::Shared};
use crate::Instant;

/// The periodic work of one client.
#[derive(Debug)]
pub struct Idling(pub(super) Weak<Shared>);

/// The state of a client whose driver sleeps through heartbeats.
pub(crate) struct Skipping {
    /// The driver's clock. Without it, the client's time would stand still for callers.
    clock: Arc<dyn Fn() -> Instant + Send + Sync>,
    count: u64,
}

impl Idling {
    /// Suspends or resumes the rechecks, and the periodic `sync` of a client that holds a guard.
    pub fn hold_rechecks(&self, is_held: bool) {
        let Some(shared) = self.0.upgrade() else { return };
        shared.with(|inner, wakes| {
            inner.holds_rechecks = is_held;
            inner.session.skip_syncs(is_held);
            if !is_held {
                inner.timers.release();
                inner.wake_driver(wakes);
            }
        });
    }

    /// Starts to record the paths of rechecks, and forgets those of an earlier connection.
    pub fn note_checks(&self) {
        if let Some(shared) = self.0.upgrade() {
            shared.lock().checks = Some(Vec::new());
        }
    }

    /// Returns whether a recipe has sent a check of this node, and forgets that check.
    pub fn take_check(&self, path: &str) -> bool {
        let Some(shared) = self.0.upgrade() else { return false };
        let mut inner = shared.lock();
        let Some(checks) = &mut inner.checks else { return false };
        checks.iter().position(|checked| checked == path).map(|index| checks.swap_remove(index)).is_some()
    }

    /// Returns whether this request in flight is the periodic `sync` of a holder.
    pub fn is_holders_sync(&self, xid: i32) -> bool {
        self.0.upgrade().is_some_and(|shared| shared.lock().session.is_holders_sync(xid))
    }

    /// Begins to skip heartbeats if the client is idle, and returns its next other deadline, which
    /// may be none. Call [`resume_heartbeats`](Self::resume_heartbeats) before the driver runs.
    pub fn skip_heartbeats(&self, clock: &Arc<dyn Fn() -> Instant + Send + Sync>) -> Option<Option<Instant>> {
        let shared = self.0.upgrade()?;
        let mut inner = shared.lock();
        if !inner.session.is_idle() {
            return None;
        }
        inner.skipping = Some(Box::new(Skipping { clock: clock.clone(), count: 0 }));
        Some(inner.deadline_without_heartbeats())
    }

    /// Ends the skipping. Returns how many heartbeats were skipped, and when the last one or the
    /// last request was sent.
    pub fn resume_heartbeats(&self, now: Instant) -> Option<(u64, Instant)> {
        let shared = self.0.upgrade()?;
        let mut inner = shared.lock();
        let before = inner.skipping.take()?.count;
        let (count, last) = inner.session.skip_heartbeats(now);
        Some((before + count, last))
    }
}

impl ClientState {
    /// Accounts for the heartbeats that were skipped until now, if any are.
    pub(super) fn note_skipped_heartbeats(&mut self) {
        let Some(skipping) = &mut self.skipping else { return };
        let (count, last) = self.session.skip_heartbeats((skipping.clock)());
        skipping.count += count;
        self.advance_time(last);
    }
}

impl fmt::Debug for Skipping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Skipping").field("count", &self.count).finish_non_exhaustive()
    }
}
