//! Runs blocking calls of the system's GSS library in a separate thread.

use std::{
    collections::VecDeque,
    future::Future,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    thread,
};

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs one after the other in a thread, which exists as long as there are jobs.
#[derive(Default)]
pub(crate) struct Helper {
    queue: Mutex<JobQueue>,
}

#[derive(Default)]
struct JobQueue {
    jobs: VecDeque<Job>,
    is_running: bool,
}

impl Helper {
    /// Queues `job`, and returns a future of its result: `None` when no thread could be created, or
    /// the job has panicked. Dropping the future before the job has started cancels the job.
    pub(crate) fn run<T: Send + 'static>(self: &Arc<Self>, job: impl FnOnce() -> T + Send + 'static) -> JobFuture<T> {
        let slot = Arc::new(Mutex::new(JobState::Pending(None)));
        let promise = Promise(slot.clone());
        let mut queue = lock(&self.queue);
        queue.jobs.push_back(Box::new(move || {
            // The future holds the other reference, unless it was dropped.
            if Arc::strong_count(&promise.0) > 1 {
                promise.fulfil(job());
            }
        }));
        if !queue.is_running {
            let helper = self.clone();
            let thread = thread::Builder::new().name("zk-gssapi".to_owned());
            queue.is_running = thread.spawn(move || helper.run_queued_jobs()).is_ok();
        }
        if !queue.is_running {
            // The thread could not be spawned. Dropping the jobs completes their futures with
            // `None`. That calls wakers, so release the lock first.
            let jobs = mem::take(&mut queue.jobs);
            drop(queue);
            drop(jobs);
        }
        JobFuture(slot)
    }

    /// The thread's main loop. Returns when the queue is empty.
    fn run_queued_jobs(&self) {
        loop {
            let mut queue = lock(&self.queue);
            let Some(job) = queue.jobs.pop_front() else {
                queue.is_running = false;
                return;
            };
            drop(queue);
            // After a panic, dropping the job's `Promise` completes the future.
            _ = catch_unwind(AssertUnwindSafe(job));
        }
    }
}

/// Passes a job's result from its `Promise` to its `JobFuture`.
type Slot<T> = Mutex<JobState<T>>;

enum JobState<T> {
    Pending(Option<Waker>),
    /// `None` if the job gave no result, or if the future has already returned it.
    Done(Option<T>),
}

pub(crate) struct JobFuture<T>(Arc<Slot<T>>);

impl<T> Future for JobFuture<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        match &mut *lock(&self.0) {
            JobState::Pending(waker) => {
                *waker = Some(cx.waker().clone());
                Poll::Pending
            }
            JobState::Done(result) => Poll::Ready(result.take()),
        }
    }
}

/// Completes the future: with the job's result, or with `None` when it is dropped.
struct Promise<T>(Arc<Slot<T>>);

impl<T> Promise<T> {
    fn fulfil(&self, result: T) {
        self.complete(Some(result));
    }

    fn complete(&self, result: Option<T>) {
        let mut state = lock(&self.0);
        if let JobState::Pending(waker) = &mut *state {
            let waker = waker.take();
            *state = JobState::Done(result);
            drop(state);
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }
}

impl<T> Drop for Promise<T> {
    fn drop(&mut self) {
        self.complete(None);
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::task::Wake;

    use super::*;

    struct Unpark(thread::Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    fn wait<T>(mut outcome: JobFuture<T>) -> Option<T> {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        loop {
            match Pin::new(&mut outcome).poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(result) => return result,
                Poll::Pending => thread::park(),
            }
        }
    }

    #[test]
    fn jobs_run_in_their_order_on_another_thread() {
        let helper = Arc::new(Helper::default());
        let here = thread::current().id();
        let (sender, receiver) = mpsc::channel();
        // The first job blocks until the `send` below, so the second is queued behind it.
        let first = helper.run(move || receiver.recv().unwrap());
        let second = helper.run(move || thread::current().id() != here);
        sender.send(7).unwrap();
        assert_eq!(wait(first), Some(7));
        assert_eq!(wait(second), Some(true));
        assert_eq!(wait(helper.run(|| 8)), Some(8), "a later job gets a thread too");
    }

    #[test]
    fn a_panicking_job_returns_none_and_the_next_job_runs() {
        let helper = Arc::new(Helper::default());
        let panicking: JobFuture<u32> = helper.run(|| panic!("deliberate panic"));
        let next = helper.run(|| 1);
        assert_eq!(wait(panicking), None);
        assert_eq!(wait(next), Some(1));
    }

    #[test]
    fn dropping_the_future_cancels_a_job_that_has_not_started() {
        let helper = Arc::new(Helper::default());
        let (sender, receiver) = mpsc::channel::<()>();
        let (signal, signals) = mpsc::channel();
        // This job blocks the thread, so the next cannot start before its future is dropped.
        let first = helper.run(move || receiver.recv().is_ok());
        drop(helper.run(move || signal.send(()).unwrap()));
        sender.send(()).unwrap();
        assert_eq!(wait(first), Some(true));
        assert_eq!(wait(helper.run(|| ())), Some(()));
        // The cancelled job was dropped without sending.
        assert!(signals.recv().is_err());
    }
}
