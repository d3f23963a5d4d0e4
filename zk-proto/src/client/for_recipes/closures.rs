//! Delays the close while a closure of `run_blocking` or `lead_blocking` runs.
//!
//! If the session closed, the next holder would start while the closure still runs. So `close`
//! first tells the closures to stop. Until they do, the client stays usable, so that they can store
//! their progress.

use core::fmt;
use std::{io, sync::Arc};

use crate::{
    client::{
        Client,
        state::{ClientState, deferred_wakes::DeferredWakes, task_queue::BoxedTask},
    },
    system::{
        ThreadId,
        parking::{self, Parker},
        thread_id,
    },
};

/// See [`Driver::set_turn_spawner`](crate::client::Driver::set_turn_spawner).
pub(crate) type TurnSpawner = Arc<dyn Fn(BoxedTask) + Send + Sync>;

#[derive(Default)]
pub(in crate::client) struct Closures {
    running: u32,
    /// Whether the client closes as soon as no closure is running.
    is_close_requested: bool,
    /// How many of them have lost their guard during a close.
    lost: u32,
    threads: Vec<ThreadId>,
    pub(in crate::client) turn_spawner: Option<TurnSpawner>,
}

impl fmt::Debug for Closures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Closures").field("running", &self.running).finish_non_exhaustive()
    }
}

impl Closures {
    pub(super) fn are_running(&self) -> bool {
        self.running > 0
    }

    /// Returns whether the caller of `close` must not wait for the closures. After a loss, the next
    /// holder may start at any moment, and the program must be able to exit before that.
    pub(super) fn forbid_waiting(&self) -> bool {
        self.lost > 0 || self.threads.contains(&thread_id())
    }
}

/// Keeps the session open until it is dropped.
#[derive(Debug)]
pub(crate) struct RunningClosure {
    client: Client,
    thread: Option<ThreadId>,
}

impl RunningClosure {
    /// Notes that the closure runs in this thread, where `close` would wait for itself.
    pub(crate) fn enter(&mut self) {
        let thread = *self.thread.insert(thread_id());
        self.client.session_ref.shared.lock().recipes.closures.threads.push(thread);
    }
}

impl Client {
    /// Returns `None` if the client is closing.
    pub(crate) fn begin_closure(&self) -> Option<RunningClosure> {
        let mut state = self.session_ref.shared.lock();
        if state.is_close_requested() {
            return None;
        }
        state.recipes.closures.running += 1;
        Some(RunningClosure { client: self.clone(), thread: None })
    }

    /// Returns whether the client is closing or has ended, even if it still waits for closures.
    pub(crate) fn is_close_requested(&self) -> bool {
        self.session_ref.shared.lock().is_close_requested()
    }

    pub(crate) async fn wait_for_close_request(&self) {
        self.states().wait_until(ClientState::is_close_requested).await;
    }

    /// Lets the callers of `close` return until `closure_returned` completes.
    pub(crate) async fn fail_close_until(&self, closure_returned: impl Future<Output = ()>) {
        let shared = &self.session_ref.shared;
        shared.with(|state, wakes| {
            state.recipes.closures.lost += 1;
            state.states.wake_all(wakes);
        });
        closure_returned.await;
        shared.lock().recipes.closures.lost -= 1;
    }

    pub(crate) fn spawn_thread(&self, work: impl FnOnce(Parker) + Send + 'static) -> io::Result<()> {
        let turn_spawner = self.session_ref.shared.lock().recipes.closures.turn_spawner.clone();
        match turn_spawner {
            Some(spawn_task) => parking::spawn_in_turns(work).map(|turns| spawn_task(Box::pin(turns))),
            None => parking::spawn(work),
        }
    }
}

impl Drop for RunningClosure {
    fn drop(&mut self) {
        self.client.session_ref.shared.with(|state, wakes| {
            state.recipes.closures.running -= 1;
            state.recipes.closures.threads.retain(|thread| Some(*thread) != self.thread);
            if state.recipes.closures.is_close_requested {
                state.close(wakes);
            }
        });
    }
}

impl ClientState {
    fn is_close_requested(&self) -> bool {
        !self.is_open() || self.recipes.closures.is_close_requested
    }

    pub(in crate::client) fn has_running_closures(&self) -> bool {
        self.recipes.closures.are_running()
    }

    /// Returns whether closing has to wait. In that case, tells the closures to stop.
    pub(in crate::client) fn defer_close_for_closures(&mut self, wakes: &mut DeferredWakes) -> bool {
        let closures = &mut self.recipes.closures;
        if !closures.are_running() {
            return false;
        }
        closures.is_close_requested = true;
        self.states.wake_all(wakes);
        true
    }
}
