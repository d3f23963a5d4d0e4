//! The backups to which `Fault::Restored` can return.
//!
//! A restore undoes either the newest write, or all writes since the last one of a client that is
//! exempt from faults. Such a client prepares the test, so its writes are never undone.

use std::{
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::{server::Backup, tokio::recording::Variant};

/// The backups of one cluster, which the taps of all its connections share.
#[derive(Default)]
pub(super) struct Backups(Mutex<UndoableWrites>);

#[derive(Default)]
struct UndoableWrites {
    count: usize,
    before_oldest: Option<Backup>,
    /// `None` while there is only one write.
    before_newest: Option<Backup>,
}

impl Backups {
    /// Returns how many writes a restore can undo.
    pub(super) fn undoable_writes(&self) -> usize {
        self.lock().count
    }

    /// Counts a write that has changed a node. `backup` is the state before it. Only a run that
    /// plans a restore needs one.
    pub(super) fn add_write(&self, backup: Option<Backup>) {
        let mut writes = self.lock();
        writes.count += 1;
        if writes.count == 1 {
            writes.before_oldest = backup;
        } else {
            writes.before_newest = backup;
        }
    }

    /// Keeps a later restore from undoing any write so far.
    pub(super) fn clear(&self) {
        *self.lock() = UndoableWrites::default();
    }

    /// Takes the backup for this variant of the fault, and discards the other.
    pub(super) fn take(&self, variant: Variant) -> Option<Backup> {
        let writes = mem::take(&mut *self.lock());
        if variant == Variant::OneChangeBehind { writes.before_newest } else { writes.before_oldest }
    }

    fn lock(&self) -> MutexGuard<'_, UndoableWrites> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
