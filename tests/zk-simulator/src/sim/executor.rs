//! A deterministic, single-threaded executor for the tasks of all simulated processes.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use super::Rng;

pub(crate) type TaskFuture = Pin<Box<dyn Future<Output = ()>>>;

/// Futures that wait to be started, each with its process.
pub(crate) type SpawnQueue = Rc<RefCell<Vec<(u32, TaskFuture)>>>;

/// The tasks that were woken and wait to be polled.
type ReadyQueue = Arc<Mutex<VecDeque<u64>>>;

struct Task {
    process: u32,
    future: TaskFuture,
    task_waker: Arc<TaskWaker>,
    /// `task_waker`, converted once for all polls.
    waker: Waker,
}

/// Wakes a task: puts it into the queue, unless it is there already.
struct TaskWaker {
    task: u64,
    is_queued: AtomicBool,
    queue: ReadyQueue,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            self.queue.lock().unwrap_or_else(PoisonError::into_inner).push_back(self.task);
        }
    }
}

#[derive(Default)]
pub(crate) struct Executor {
    tasks: BTreeMap<u64, Task>,
    queue: ReadyQueue,
    spawn_queue: SpawnQueue,
    next_task: u64,
    /// The paused processes, each with its tasks that were woken during the pause.
    paused: BTreeMap<u32, Vec<u64>>,
}

impl Executor {
    pub(crate) fn spawn_queue(&self) -> SpawnQueue {
        self.spawn_queue.clone()
    }

    fn start_spawned(&mut self) {
        for (process, future) in self.spawn_queue.take() {
            let task = self.next_task;
            self.next_task += 1;
            let task_waker = Arc::new(TaskWaker { task, is_queued: AtomicBool::new(false), queue: self.queue.clone() });
            task_waker.wake_by_ref();
            self.tasks.insert(task, Task { process, future, waker: Waker::from(task_waker.clone()), task_waker });
        }
    }

    /// Polls one of the tasks that were woken, in random order. Returns its process, or `None` if
    /// no task waits.
    pub(crate) fn step(&mut self, rng: &mut Rng) -> Option<u32> {
        loop {
            self.start_spawned();
            let id = {
                let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
                // Three times in four, takes the task that has waited longest, so that a task that
                // wakes itself cannot starve the others.
                let index = if queue.len() > 1 && rng.once_in(4) { rng.below(queue.len()) } else { 0 };
                queue.remove(index)?
            };
            // The task may have finished or been killed since it was woken.
            let Some(task) = self.tasks.get_mut(&id) else { continue };
            if let Some(paused) = self.paused.get_mut(&task.process) {
                // `is_queued` stays set, so further wake-ups add no duplicates before `resume`.
                paused.push(id);
                continue;
            }
            // Cleared before the poll, so that a wake-up during the poll causes another one.
            task.task_waker.is_queued.store(false, Ordering::Release);
            let process = task.process;
            if let Poll::Ready(()) = task.future.as_mut().poll(&mut Context::from_waker(&task.waker)) {
                self.tasks.remove(&id);
            }
            return Some(process);
        }
    }

    pub(crate) fn pause(&mut self, process: u32) {
        self.paused.entry(process).or_default();
    }

    pub(crate) fn resume(&mut self, process: u32) {
        if let Some(woken) = self.paused.remove(&process) {
            self.queue.lock().unwrap_or_else(PoisonError::into_inner).extend(woken);
        }
    }

    /// Drops all tasks of a process, in the order in which they were started.
    pub(crate) fn kill(&mut self, process: u32) {
        // Moves futures from the spawn queue into `tasks`, so that they are dropped too.
        self.start_spawned();
        self.paused.remove(&process);
        let of_process = self.tasks.iter().filter(|(_, task)| task.process == process).map(|(id, _)| *id);
        for id in of_process.collect::<Vec<_>>() {
            self.tasks.remove(&id);
        }
    }

    pub(crate) fn task_count(&self, process: u32) -> usize {
        self.tasks.values().filter(|task| task.process == process).count()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_paused_process_catches_up_and_a_killed_one_does_not() {
        let mut executor = Executor::default();
        let mut rng = Rng::new(1);
        let done = Rc::new(RefCell::new(Vec::new()));
        for process in 1..=3 {
            let done = done.clone();
            let future = Box::pin(async move { done.borrow_mut().push(process) });
            executor.spawn_queue().borrow_mut().push((process, future));
        }
        executor.pause(1);
        executor.kill(3);

        while executor.step(&mut rng).is_some() {}
        assert_eq!(*done.borrow(), [2]);
        executor.resume(1);
        while executor.step(&mut rng).is_some() {}

        assert_eq!(*done.borrow(), [2, 1]);
        assert_eq!(executor.task_count(1), 0);
    }
}
