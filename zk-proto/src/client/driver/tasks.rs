//! A small executor, with which the driver polls the client's background tasks.

#[cfg(not(all(test, zk_shuttle)))]
use core::sync::atomic::{AtomicBool, Ordering};
use core::task::{Context, Poll, Waker};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, Weak},
    task::Wake,
};

#[cfg(all(test, zk_shuttle))]
use shuttle::sync::atomic::{AtomicBool, Ordering};

use crate::client::state::{
    shared::Shared,
    slots::{Key, Slots},
    task_queue::{BoxedTask, TaskBatch},
};

/// The futures of the tasks, which the driver keeps outside the client's lock. `None` until the
/// first task starts.
#[derive(Default)]
pub(crate) struct Tasks(Option<Box<Slots<Task>>>);

struct Task {
    future: BoxedTask,
    task_waker: Arc<TaskWaker>,
    /// `task_waker`, converted to a `Waker`.
    waker: Waker,
}

/// Queues a task to be polled, and wakes the driver.
struct TaskWaker {
    key: Key,
    is_queued: AtomicBool,
    /// Weak, because the shared state holds wakers.
    shared: Weak<Shared>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        if let Some(shared) = self.shared.upgrade() {
            shared.with(|state, wakes| {
                state.task_queue.mark_woken(self.key);
                state.wake_driver(wakes);
            });
        }
    }
}

impl Tasks {
    /// Polls a batch of tasks, and returns how many have finished. Must not run under the lock.
    pub(crate) fn run(&mut self, batch: TaskBatch, shared: &Arc<Shared>) -> usize {
        let tasks = self.0.get_or_insert_default();
        let mut due = Vec::with_capacity(batch.spawned.len() + batch.woken.len());
        for future in batch.spawned {
            let key = tasks.next_key();
            // A new task is already queued, in `due`.
            let task_waker =
                Arc::new(TaskWaker { key, is_queued: AtomicBool::new(true), shared: Arc::downgrade(shared) });
            due.push(tasks.insert(Task { future, waker: Waker::from(task_waker.clone()), task_waker }));
        }
        due.extend(batch.woken);
        let mut finished = 0;
        for key in due {
            if tasks.poll(key) {
                finished += 1;
            }
        }
        finished
    }
}

impl Slots<Task> {
    /// Polls one task, if it still exists. Returns whether this poll finished it.
    fn poll(&mut self, key: Key) -> bool {
        let Some(Task { future, task_waker, waker }) = self.get_mut(key) else { return false };
        // Reset the flag before the poll: a wake during the poll asks for another one.
        task_waker.is_queued.store(false, Ordering::Release);
        // As in a runtime, a panic ends that task alone; the session goes on.
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(&mut Context::from_waker(waker))));
        let is_finished = !matches!(polled, Ok(Poll::Pending));
        if is_finished {
            self.remove(key);
        }
        is_finished
    }
}
