//! Detects a candidate that is a temporary, as in `latch.campaign().gained().await?;`.
//!
//! That statement withdraws the candidate as soon as it leads, so every process gets a term. A
//! correct program keeps its candidate while it works, or *checks* its leadership: it reads or awaits
//! the candidate's state, or uses the term as a fence. A temporary is dropped before the program can
//! do either.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::Instant;

/// A temporary is dropped microseconds after `gained` has returned. If its thread is preempted for
/// longer than this, only the warning is lost.
const MAX_LIFE_OF_TEMPORARY: Duration = Duration::from_millis(1);

/// What the program has done with a candidate and its terms.
#[derive(Debug, Default)]
pub(super) struct Usage {
    first_gain: OnceLock<Instant>,
    has_checked: AtomicBool,
}

impl Usage {
    /// Records that `Candidate::gained` has returned a term.
    pub(super) fn record_gain(&self, now: Instant) {
        // A program that calls `gained` before each step checks its leadership that way.
        if self.first_gain.set(now).is_err() {
            self.record_check();
        }
    }

    pub(super) fn record_check(&self) {
        self.has_checked.store(true, Relaxed);
    }

    /// Returns whether the program has only just got a term, and has done nothing with it.
    pub(super) fn is_temporary(&self, now: impl FnOnce() -> Instant) -> bool {
        let unchecked_gain = self.first_gain.get().filter(|_| !self.has_checked.load(Relaxed));
        unchecked_gain.is_some_and(|gained_at| now().saturating_since(*gained_at) < MAX_LIFE_OF_TEMPORARY)
    }
}
