//! Tracks whether the current thread is inside `Wait::wait` or inside a driver.

use std::{cell::Cell, mem::DropGuard};

thread_local! {
    static ROLE: Cell<ThreadRole> = const { Cell::new(ThreadRole::Other) };
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ThreadRole {
    /// The thread polls a future inside `Wait::wait`.
    InWait,
    /// The thread is inside `MioDriver::turn`. Waiting for a reply there would deadlock.
    InDriver,
    Other,
}

impl ThreadRole {
    pub(crate) fn current() -> Self {
        ROLE.get()
    }

    /// Gives the current thread this role until the returned guard is dropped.
    pub(crate) fn enter(self) -> impl Drop {
        DropGuard::new(ROLE.replace(self), |previous| ROLE.set(previous))
    }
}
