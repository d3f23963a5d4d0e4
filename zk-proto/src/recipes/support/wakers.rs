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
    last_key: u64,
}

/// One task's registration in [`Wakers`]. Dropping it removes the task's waker.
#[derive(Debug)]
pub(crate) struct Wait {
    wakers: Arc<Wakers>,
    key: Option<u64>,
}

impl Wakers {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an empty registration. Call [`Wait::register`] on it in each poll.
    pub(crate) fn registration(self: &Arc<Self>) -> Wait {
        Wait { wakers: self.clone(), key: None }
    }
}

impl Wake for Wakers {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let wakers = mem::take(&mut self.lock().wakers);
        wakers.into_values().for_each(Waker::wake);
    }
}

impl Wait {
    /// Registers the task for the next wake, and returns the waker that this replaces. Dropping
    /// that waker may drop a task, so the caller must not hold a lock when it does so.
    pub(crate) fn register(&mut self, cx: &Context<'_>) -> Option<Waker> {
        let mut table = self.wakers.lock();
        if let Some(waker) = self.key.and_then(|key| table.wakers.get_mut(&key)) {
            if waker.will_wake(cx.waker()) {
                return None;
            }
            return Some(mem::replace(waker, cx.waker().clone()));
        }
        // This is the first registration, or a wake has emptied the table since the last one.
        table.last_key += 1;
        let key = table.last_key;
        self.key = Some(key);
        table.wakers.insert(key, cx.waker().clone());
        None
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        let waker = self.key.and_then(|key| self.wakers.lock().wakers.remove(&key));
        // Outside the lock, because dropping a waker may drop a task.
        drop(waker);
    }
}
