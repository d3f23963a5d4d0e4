//! Simulated processes: groups of tasks and clients that `explore` crashes and pauses together.
//!
//! Each task of a process, including the driver of each client, runs inside
//! `Lifecycle::run_while_alive`. That stops polling the task during a pause, and for good once the
//! process ends.

use std::{
    future::{pending, poll_fn},
    mem::DropGuard,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker, ready},
    time::Duration,
};

use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};

use super::Cluster;
use crate::tokio::recording::{Recording, panics::reporting_panics};

/// The time from a crash to the next start.
const RESTART_DELAY: Duration = Duration::from_secs(1);

tokio::task_local! {
    /// The process that a task belongs to.
    static PROCESS: Arc<Lifecycle>;
}

impl Cluster {
    /// Runs `program` as a simulated process. Its `name` appears in reports.
    ///
    /// Besides its other faults, [`explore`](crate::tokio::explore()) can
    /// [pause](crate::tokio::Fault::Paused) the whole process, or
    /// [crash](crate::tokio::Fault::Crashed) it. After a crash, `program` is called again.
    ///
    /// `program` gets a handle of this cluster. All clients and [tasks](Self::spawn) that `program`
    /// starts belong to the process, whichever handle it uses. Tasks of `tokio::spawn` do not: they
    /// keep running in a pause and after a crash, until they await a client of the process. Such a
    /// call waits for the pause to end, or forever after a crash.
    ///
    /// `explore` can inject faults only at a client's requests. So it fails the test if no process
    /// with this `name` starts a client.
    ///
    /// A crash drops the process's futures. Its clients send nothing more, not even a close
    /// request, so their sessions remain until they expire. The same happens when `program` returns
    /// or its task is aborted: await [`Client::close`](zk_proto::client::Client::close) to end a
    /// session at once. Values that the `program` closure has captured survive a crash, so they can
    /// stand in for state on disk.
    pub fn process<F>(&self, name: &str, mut program: impl FnMut(Self) -> F + Send + 'static) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        if let Some(recording) = Recording::current() {
            recording.add_process(name);
        }
        let cluster = self.clone();
        let name = name.to_owned();
        self.runtime.spawn(reporting_panics(async move {
            loop {
                let lifecycle = Arc::new(Lifecycle { name: Some(name.clone()), ..Lifecycle::default() });
                let _exit = DropGuard::new((), |()| lifecycle.end());
                // `async` defers the call until `PROCESS` is set, because `program` may start
                // clients before it returns its future.
                let running = async { program(Self { process: Some(lifecycle.clone()), ..cluster.clone() }).await };
                let until_crash = lifecycle.run_while_alive(running, Duration::ZERO);
                if let Some(output) = PROCESS.scope(lifecycle.clone(), until_crash).await {
                    return output;
                }
                sleep(RESTART_DELAY).await;
            }
        }))
    }

    /// Spawns a task that belongs to the [process](Self::process) of this handle: it pauses and
    /// ends when the process does. Outside a process, it is an ordinary task.
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let task = reporting_panics(task);
        let Some(lifecycle) = self.lifecycle() else { return self.runtime.spawn(task) };
        self.runtime.spawn(PROCESS.scope(lifecycle.clone(), async move {
            // If the process ends first, there is no output, so the `JoinHandle` never resolves.
            let Some(output) = lifecycle.run_while_alive(task, Duration::ZERO).await else { return pending().await };
            output
        }))
    }

    /// Returns the process of this handle, or else that of the calling task.
    pub(super) fn lifecycle(&self) -> Option<Arc<Lifecycle>> {
        self.process.clone().or_else(|| PROCESS.try_with(Arc::clone).ok())
    }
}

/// Tracks whether a process is running, paused or has ended. Each restart gets a new `Lifecycle`,
/// and so does each client outside a process.
#[derive(Default)]
pub(super) struct Lifecycle {
    /// The process's name, or `None` for a client outside a process.
    pub(super) name: Option<String>,
    state: Mutex<LifecycleState>,
}

#[derive(Default)]
struct LifecycleState {
    paused_until: Option<Instant>,
    has_ended: bool,
    /// One waker for each task of the process.
    wakers: Vec<Waker>,
}

impl Lifecycle {
    pub(super) fn pause(&self, time: Duration) {
        let mut state = self.state();
        state.paused_until = Some(Instant::now() + time);
        // The session of a client that skips heartbeats stays alive until its driver is woken. Wake
        // it, so that the session can expire during the pause.
        state.wakers.iter().for_each(Waker::wake_by_ref);
    }

    pub(super) fn end(&self) {
        let mut state = self.state();
        state.has_ended = true;
        state.wakers.drain(..).for_each(Waker::wake);
    }

    /// Returns whether the process is paused or has ended.
    pub(super) fn is_halted(&self) -> bool {
        let state = self.state();
        state.has_ended || state.paused_until.is_some_and(|end| Instant::now() < end)
    }

    /// Runs the future of a task. Returns `None` if the process ends first.
    ///
    /// The future is not polled during a pause, nor for `resume_delay` after it. Only drivers have
    /// such a delay, so that the program's tasks first act on what they knew before the pause.
    pub(super) async fn run_while_alive<F: Future>(&self, future: F, resume_delay: Duration) -> Option<F::Output> {
        let mut future = pin!(future);
        let mut pause = pin!(sleep_until(Instant::now()));
        let mut is_registered = false;
        poll_fn(|cx| {
            let mut state = self.state();
            if state.has_ended {
                return Poll::Ready(None);
            }
            // One task polls this future throughout, so its waker is registered only once.
            if !is_registered {
                is_registered = true;
                state.wakers.push(cx.waker().clone());
            }
            let resume_at = state.paused_until.map(|end| end + resume_delay);
            drop(state);
            if let Some(resume_at) = resume_at.filter(|at| Instant::now() < *at) {
                pause.as_mut().reset(resume_at);
                ready!(pause.as_mut().poll(cx));
            }
            future.as_mut().poll(cx).map(Some)
        })
        .await
    }

    fn state(&self) -> MutexGuard<'_, LifecycleState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
