//! Keeps a closing client open while a closure of `run_blocking` or `lead_blocking` runs.
//!
//! Closing the session would start the next holder beside the closure. So `close` first only tells
//! the closures to stop. The client works as before meanwhile, so they can store their progress.

use core::fmt;
use std::sync::Arc;

use crate::{
    client::{
        Client,
        state::{ClientState, deferred_wakes::DeferredWakes, shutdown::Phase, task_queue::BoxedTask},
    },
    system::parking::{self, Parker},
};

/// See [`Driver::set_turn_spawner`](crate::client::Driver::set_turn_spawner).
pub(crate) type TurnSpawner = Arc<dyn Fn(BoxedTask) + Send + Sync>;

#[derive(Default)]
pub(in crate::client) struct Closures {
    running: u32,
    /// Whether the client closes as soon as no closure is running.
    is_close_requested: bool,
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
}

/// Keeps the session open until it is dropped.
#[derive(Debug)]
pub(crate) struct RunningClosure(Client);

impl Client {
    /// Returns `None` if the client is closing.
    pub(crate) fn begin_closure(&self) -> Option<RunningClosure> {
        let mut state = self.session_ref.shared.lock();
        if state.is_close_requested() {
            return None;
        }
        state.recipes.closures.running += 1;
        Some(RunningClosure(self.clone()))
    }

    /// Returns whether the client is closing or has ended, even if it still waits for closures.
    pub(crate) fn is_close_requested(&self) -> bool {
        self.session_ref.shared.lock().is_close_requested()
    }

    pub(crate) async fn wait_for_close_request(&self) {
        self.states().wait_until(ClientState::is_close_requested).await;
    }

    /// Waits for as long as a closing client waits for closures.
    pub(crate) async fn wait_for_close_timeout(&self) {
        let limit = self.session_ref.shared.lock().session.config().close_wait();
        _ = self.sleep(limit).await;
    }

    /// Stops waiting for the closures. The client disconnects, and lets its session expire.
    pub(crate) fn close_beside_closures(&self) {
        self.session_ref.shared.with(|state, wakes| {
            if state.is_open() {
                state.begin_draining(wakes);
                state.phase = Phase::Draining { deadline: Some(state.now()) };
                state.close_if_drained();
            }
        });
    }

    pub(crate) fn spawn_thread(&self, work: impl FnOnce(Parker) + Send + 'static) {
        let turn_spawner = self.session_ref.shared.lock().recipes.closures.turn_spawner.clone();
        match turn_spawner {
            Some(spawn_task) => spawn_task(Box::pin(parking::spawn_in_turns(work))),
            None => parking::spawn(work),
        }
    }
}

impl Drop for RunningClosure {
    fn drop(&mut self) {
        self.0.session_ref.shared.with(|state, wakes| {
            state.recipes.closures.running -= 1;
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
