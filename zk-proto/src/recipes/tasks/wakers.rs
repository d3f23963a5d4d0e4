//! A list of the tasks that wait for the same event. A cancelled wait removes its waker.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Wake, Waker},
};

/// A waker that wakes all registered tasks, in the order of their registration.
#[derive(Debug, Default)]
pub(crate) struct Wakers(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    wakers: BTreeMap<u64, Waker>,
    /// The tasks that [`Wakers::wake_for_progress`] skips.
    ignoring_progress: BTreeMap<u64, Waker>,
    last_key: u64,
}

impl Table {
    fn list_of(&mut self, wait: &Wait) -> &mut BTreeMap<u64, Waker> {
        if wait.ignores_progress { &mut self.ignoring_progress } else { &mut self.wakers }
    }
}

/// One task's registration in [`Wakers`]. Dropping it removes the task's waker.
#[derive(Debug)]
pub(crate) struct Wait {
    wakers: Arc<Wakers>,
    key: Option<u64>,
    ignores_progress: bool,
}

impl Wakers {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an empty registration. Call [`Wait::register`] on it in each poll.
    pub(crate) fn registration(self: &Arc<Self>) -> Wait {
        Wait { wakers: self.clone(), key: None, ignores_progress: false }
    }

    /// As [`registration`](Self::registration), for a task that waits only for a result.
    pub(crate) fn registration_for_result(self: &Arc<Self>) -> Wait {
        Wait { wakers: self.clone(), key: None, ignores_progress: true }
    }

    /// Wakes all tasks except those that wait only for a result.
    pub(crate) fn wake_for_progress(&self) {
        let wakers = mem::take(&mut self.lock().wakers);
        wakers.into_values().for_each(Waker::wake);
    }

    /// Wakes only the tasks that wait for a result.
    pub(crate) fn wake_for_result(&self) {
        let wakers = mem::take(&mut self.lock().ignoring_progress);
        wakers.into_values().for_each(Waker::wake);
    }
}

impl Wake for Wakers {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut table = self.lock();
        let mut wakers = mem::take(&mut table.wakers);
        wakers.append(&mut table.ignoring_progress);
        drop(table);
        wakers.into_values().for_each(Waker::wake);
    }
}

impl Wait {
    /// Registers the task for the next wake, and returns the waker that this replaces. Dropping
    /// that waker may drop a task, so the caller must not hold a lock when it does so.
    pub(crate) fn register(&mut self, cx: &Context<'_>) -> Option<Waker> {
        let mut table = self.wakers.lock();
        if let Some(waker) = self.key.and_then(|key| table.list_of(self).get_mut(&key)) {
            if waker.will_wake(cx.waker()) {
                return None;
            }
            return Some(mem::replace(waker, cx.waker().clone()));
        }
        // This is the first registration, or a wake has emptied the table since the last one.
        table.last_key += 1;
        let key = table.last_key;
        self.key = Some(key);
        table.list_of(self).insert(key, cx.waker().clone());
        None
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let waker = self.key.and_then(|key| self.wakers.lock().list_of(self).remove(&key));
        // Outside the lock, because dropping a waker may drop a task.
        drop(waker);
    }
}
