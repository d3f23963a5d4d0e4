//! Background tasks: cleaning up after a dropped guard, keeping a node, filling a cache.
//!
//! The driver polls them itself, so they need no runtime. In each *turn* (iteration of its loop),
//! it does its IO, and then polls a limited number of tasks. They make requests like any caller,
//! but do not keep the session open.

use core::{fmt, future::Future, pin::Pin};
use std::collections::VecDeque;

use super::slots::Key;

/// How many background tasks the driver polls before it returns to IO.
const MAX_POLLS_PER_TURN: usize = 64;

pub(crate) type BoxedTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// New tasks, and the keys of tasks to poll. Shared by callers and driver; `None` while there is no
/// task.
#[derive(Default)]
pub(crate) struct TaskQueue(Option<Box<Work>>);

#[derive(Default)]
struct Work {
    /// New tasks. The driver takes over their futures when it first polls them.
    incoming: VecDeque<BoxedTask>,
    /// The keys of started tasks that were woken.
    due: VecDeque<Key>,
    /// The number of unfinished tasks, new ones included.
    unfinished: usize,
}

impl TaskQueue {
    pub(crate) fn add(&mut self, future: BoxedTask) {
        let work = self.0.get_or_insert_default();
        work.incoming.push_back(future);
        work.unfinished += 1;
    }

    /// Returns whether no task is left.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns whether there is a task to poll.
    pub(crate) fn is_due(&self) -> bool {
        self.0.as_ref().is_some_and(|work| !work.incoming.is_empty() || !work.due.is_empty())
    }

    /// Queues a task to be polled. It may have finished in the meantime.
    pub(crate) fn mark_due(&mut self, key: Key) {
        if let Some(work) = &mut self.0 {
            work.due.push_back(key);
        }
    }

    /// Takes the tasks that the driver polls in one turn.
    pub(crate) fn take(&mut self) -> TaskBatch {
        let Some(work) = &mut self.0 else { return TaskBatch::default() };
        let incoming = work.incoming.len().min(MAX_POLLS_PER_TURN);
        let due = work.due.len().min(MAX_POLLS_PER_TURN - incoming);
        TaskBatch { incoming: work.incoming.drain(..incoming).collect(), due: work.due.drain(..due).collect() }
    }

    /// Notes that `count` tasks have finished.
    pub(crate) fn finish(&mut self, count: usize) {
        let Some(work) = &mut self.0 else { return };
        work.unfinished -= count;
        if work.unfinished == 0 {
            self.0 = None;
        }
    }

    /// Removes all tasks and returns the new ones. The caller drops them after it has unlocked the
    /// client's state, which contains this queue.
    pub(crate) fn clear(&mut self) -> VecDeque<BoxedTask> {
        self.0.take().map(|work| work.incoming).unwrap_or_default()
    }
}

impl fmt::Debug for TaskQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unfinished = self.0.as_ref().map_or(0, |work| work.unfinished);
        f.debug_struct("TaskQueue").field("unfinished", &unfinished).finish_non_exhaustive()
    }
}

/// The tasks that the driver polls in one turn.
#[derive(Default)]
pub(crate) struct TaskBatch {
    pub(crate) incoming: Vec<BoxedTask>,
    pub(crate) due: Vec<Key>,
}
