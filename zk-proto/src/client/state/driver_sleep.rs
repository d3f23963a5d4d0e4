//! Decides when the driver, the client's event loop, may sleep.
//!
//! Before it sleeps, the driver checks which connections (links) are wanted, and its next deadline.
//! It releases the lock after each check. If a caller then submits a request with an earlier
//! deadline, the driver would oversleep. So such changes are counted, and each check records the
//! count that it has seen.

use core::task::Waker;

use super::{ClientState, deferred_wakes::DeferredWakes};
use crate::{Instant, LinkId, Machine};

#[derive(Debug, Default)]
pub(super) struct DriverSleep {
    /// `Some` while the driver sleeps.
    waker: Option<Waker>,
    /// Counts the calls of `wake_driver` that found the driver awake.
    changes: u64,
    // The value of `changes` when the driver last took each of these steps.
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

    /// Returns whether the driver may sleep, and if so stores its waker.
    #[inline]
    pub(crate) fn try_park_driver(&mut self, waker: &mut Option<Waker>) -> bool {
        let driver = &mut self.driver;
        let has_changed = driver.changes_at_sleep_attempt != driver.changes;
        driver.changes_at_sleep_attempt = driver.changes;
        let are_checks_outdated =
            driver.changes_at_link_check != driver.changes || driver.changes_at_deadline_check != driver.changes;
        if has_changed && (are_checks_outdated || self.session.has_output()) {
            return false;
        }
        if self.task_queue.has_runnable() {
            return false;
        }
        core::mem::swap(&mut self.driver.waker, waker);
        true
    }
}
