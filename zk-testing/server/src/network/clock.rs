//! Virtual time for fixtures without a runtime.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use zk_proto::{
    Instant,
    client::{ClockedDriver, Driver},
};

/// A clock that moves only when the test moves it. Clones share their time.
#[derive(Clone)]
pub struct Clock(Arc<Mutex<Instant>>);

impl Clock {
    /// Creates a clock that shows `now`.
    pub fn new(now: Instant) -> Self {
        Self(Arc::new(Mutex::new(now)))
    }

    /// Returns the time.
    pub fn get(&self) -> Instant {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the time.
    pub fn set(&self, now: Instant) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = now;
    }

    /// Lets time pass, and returns the new time.
    pub fn advance(&self, time: Duration) -> Instant {
        let now = self.get() + time;
        self.set(now);
        now
    }

    /// Returns a function that reads this clock from any thread.
    pub fn reader(&self) -> impl Fn() -> Instant + Send + Sync + use<> {
        let clock = self.clone();
        move || clock.get()
    }

    /// Makes a driver and its client read this clock.
    pub fn lend_to(&self, driver: Driver) -> ClockedDriver {
        driver.with_clock(self.reader())
    }
}
