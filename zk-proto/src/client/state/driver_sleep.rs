//! Decides when the driver may sleep, without missing a change that another thread has made.
//!
//! A change, such as a new request, can affect the wanted connections (links), the deadline or the
//! output. The driver checks these one by one, and releases the lock in between. So changes are
//! counted, and the checks record which count they have seen.

use core::task::Waker;

use super::{ClientState, deferred_wakes::DeferredWakes};
use crate::{Instant, LinkId, Machine};

#[derive(Debug, Default)]
pub(super) struct DriverSleep {
    /// `Some` while the driver sleeps.
    waker: Option<Waker>,
    /// Counts the calls of `wake_driver` that found the driver awake.
    changes: u64,
    changes_at_sleep_attempt: u64,
    changes_at_link_check: u64,
    changes_at_deadline_check: u64,
}

impl ClientState {
    /// Wakes the driver if it sleeps. Otherwise makes it check for work again before it goes to
    /// sleep.
    #[inline]
    pub(crate) fn wake_driver(&mut self, wakes: &mut DeferredWakes) {
        match self.driver.waker.take() {
            Some(driver) => wakes.wake(Some(driver)),
            None => self.driver.changes += 1,
        }
    }

    /// Returns whether the driver's links are the wanted ones.
    #[inline]
    pub(crate) fn links_match(&mut self, link: Option<LinkId>, probe: Option<LinkId>) -> bool {
        self.driver.changes_at_link_check = self.driver.changes;
        self.session.links_match(link, probe)
    }

    /// Returns when the driver has to call `handle_timeout`.
    #[inline]
    pub(crate) fn poll_timeout(&mut self) -> Option<Instant> {
        self.driver.changes_at_deadline_check = self.driver.changes;
        self.deadline()
    }

    /// Marks the driver as awake, by moving its stored waker back to `waker`.
    #[inline]
    pub(crate) fn reclaim_driver_waker(&mut self, waker: &mut Option<Waker>, wakes: &mut DeferredWakes) {
        if let Some(driver) = self.driver.waker.take() {
            wakes.discard(waker.replace(driver));
        }
    }

    /// Stores the driver's waker and returns true if the driver may sleep. Returns false if a task
    /// is due, or if the driver may have missed a change by another thread.
    #[inline]
    pub(crate) fn try_park_driver(&mut self, waker: &mut Option<Waker>) -> bool {
        let driver = &mut self.driver;
        let has_changed = driver.changes_at_sleep_attempt != driver.changes;
        driver.changes_at_sleep_attempt = driver.changes;
        let is_seen =
            driver.changes_at_link_check == driver.changes && driver.changes_at_deadline_check == driver.changes;
        let has_unhandled_change = has_changed && (!is_seen || self.session.has_output());
        if has_unhandled_change || self.task_queue.has_runnable() {
            return false;
        }
        core::mem::swap(&mut self.driver.waker, waker);
        true
    }
}
