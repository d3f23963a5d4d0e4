//! The phase of a client process, which commands from the main process advance.

use std::sync::{Condvar, Mutex, PoisonError};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    #[default]
    Run,
    /// Finish the operations that have begun, but start no new ones.
    Finish,
    /// Report the contents of caches, because nothing changes any more.
    Compare,
    Exit,
}

/// The current phase, with a way to block until a later one begins.
#[derive(Default)]
pub(super) struct SharedPhase {
    current: Mutex<Phase>,
    changed: Condvar,
}

impl SharedPhase {
    pub(super) fn get(&self) -> Phase {
        *self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set(&self, phase: Phase) {
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) = phase;
        self.changed.notify_all();
    }

    pub(super) fn wait_for(&self, phase: Phase) {
        let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.changed.wait_while(current, |current| *current < phase));
    }
}
