//! Detects a candidate that is a temporary, as in `latch.campaign().gained().await?;`.
//!
//! That statement withdraws the candidate as soon as it leads, so every process gets a term. A
//! correct program *checks* its leadership at some time: it reads or awaits the candidate's state,
//! or uses the term as a fence. A temporary is dropped before the program can do either.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// What the program has done with a candidate and its terms.
#[derive(Debug, Default)]
pub(super) struct Usage {
    has_gained: AtomicBool,
    has_checked: AtomicBool,
}

impl Usage {
    /// Records that `Candidate::gained` has returned a term.
    pub(super) fn record_gain(&self) {
        // A program that calls `gained` before each step checks its leadership that way.
        if self.has_gained.load(Relaxed) {
            self.record_check();
        }
        self.has_gained.store(true, Relaxed);
    }

    pub(super) fn record_check(&self) {
        self.has_checked.store(true, Relaxed);
    }

    /// Returns whether the program has got a term, but would not have noticed its loss.
    pub(super) fn has_unchecked_term(&self) -> bool {
        self.has_gained.load(Relaxed) && !self.has_checked.load(Relaxed)
    }
}
