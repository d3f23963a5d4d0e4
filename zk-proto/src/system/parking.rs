//! Starts a thread for blocking work, and lets that thread wait for futures.
//!
//! Normally the thread runs freely. In a simulation, it [takes turns](Turns) with a task instead.

use core::{
    future::poll_fn,
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};
use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    task::Wake,
    thread::{self, Thread},
    time::Instant,
};

/// Blocks a thread that was started by [`spawn`].
#[derive(Clone, Debug)]
pub(crate) struct Parker(Option<Arc<Turns>>);

/// Runs `work` in a new thread.
pub(crate) fn spawn(work: impl FnOnce(Parker) + Send + 'static) -> io::Result<()> {
    start(move || work(Parker(None)))
}

/// As [`spawn`], but the thread runs only while the returned future is being polled. Dropping that
/// future unwinds the thread.
pub(crate) fn spawn_in_turns(
    work: impl FnOnce(Parker) + Send + 'static,
) -> io::Result<impl Future<Output = ()> + Send> {
    let turns = Arc::new(Turns::default());
    let own = turns.clone();
    start(move || {
        _ = catch_unwind(AssertUnwindSafe(|| {
            own.wait_for_turn(own.lock());
            work(Parker(Some(own.clone())));
        }));
        own.finish();
    })?;
    let task = TaskSide(turns);
    Ok(poll_fn(move |cx| task.poll(cx)))
}

fn start(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    super::spawn("zk-work", work)
}

impl Parker {
    /// Returns whether time is simulated, so that only a timer of the client can end a wait.
    pub(crate) fn is_simulated(&self) -> bool {
        self.0.is_some()
    }

    /// Returns `None` if `limit` passes first, in real time. A simulation ignores it.
    pub(crate) fn block_on<F: Future>(&self, future: F, limit: Option<Duration>) -> Option<F::Output> {
        let deadline = limit.and_then(|limit| Instant::now().checked_add(limit));
        let waker = match &self.0 {
            Some(turns) => Waker::from(turns.clone()),
            None => Waker::from(Arc::new(Unparker(thread::current()))),
        };
        let mut future = pin!(future);
        loop {
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Some(output);
            }
            match (&self.0, deadline) {
                (Some(turns), _) => turns.pass(),
                (None, Some(deadline)) => thread::park_timeout(deadline.checked_duration_since(Instant::now())?),
                (None, None) => thread::park(),
            }
        }
    }
}

struct Unparker(Thread);

impl Wake for Unparker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Lets either a thread or a task run, but never both, so that a simulation is repeatable. The task
/// blocks during the thread's turn, so virtual time stands still.
#[derive(Debug, Default)]
struct Turns {
    state: Mutex<TurnState>,
    turn_changed: Condvar,
}

#[derive(Debug, Default)]
struct TurnState {
    is_threads_turn: bool,
    /// Whether the thread waits for a future that has not woken it.
    is_waiting: bool,
    /// Whether a future has woken the thread since its turn began.
    is_woken: bool,
    is_finished: bool,
    must_unwind: bool,
    task: Option<Waker>,
}

impl Turns {
    fn lock(&self) -> MutexGuard<'_, TurnState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the thread's turn, and waits for the next.
    fn pass(&self) {
        let mut state = self.lock();
        state.is_threads_turn = false;
        state.is_waiting = !state.is_woken;
        self.turn_changed.notify_all();
        if !state.must_unwind {
            return self.wait_for_turn(state);
        }
        // A destructor waits during the unwinding. No task is left to give it another turn.
        drop(state);
        loop {
            thread::park();
        }
    }

    fn wait_for_turn(&self, state: MutexGuard<'_, TurnState>) {
        let state = self.turn_changed.wait_while(state, |state| !state.is_threads_turn);
        let must_unwind = state.unwrap_or_else(PoisonError::into_inner).must_unwind;
        // A second unwinding would abort the process.
        if must_unwind && !thread::panicking() {
            resume_unwind(Box::new("the simulated process has ended"));
        }
    }

    fn finish(&self) {
        let mut state = self.lock();
        state.is_finished = true;
        state.is_threads_turn = false;
        self.turn_changed.notify_all();
    }

    /// Blocks the task for one turn of the thread.
    fn give_turn<'a>(&self, mut state: MutexGuard<'a, TurnState>) -> MutexGuard<'a, TurnState> {
        state.is_threads_turn = !state.is_finished;
        state.is_woken = false;
        self.turn_changed.notify_all();
        self.turn_changed.wait_while(state, |state| state.is_threads_turn).unwrap_or_else(PoisonError::into_inner)
    }
}

/// Wakes the task, which gives the thread its next turn.
impl Wake for Turns {
    fn wake(self: Arc<Self>) {
        let mut state = self.lock();
        state.is_woken = true;
        state.is_waiting = false;
        let task = state.task.take();
        drop(state);
        task.into_iter().for_each(Waker::wake);
    }
}

struct TaskSide(Arc<Turns>);

impl TaskSide {
    fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if !state.is_waiting {
            state = self.0.give_turn(state);
        }
        if state.is_finished {
            return Poll::Ready(());
        }
        if state.is_waiting {
            state.task = Some(cx.waker().clone());
        } else {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Drop for TaskSide {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.must_unwind = true;
        drop(self.0.give_turn(state));
    }
}
