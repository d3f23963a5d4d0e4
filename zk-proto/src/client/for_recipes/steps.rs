//! Keeps a closing client from starting the next holder beside running work.
//!
//! A *step* is one poll of the work of `run` or `lead`. Nothing can interrupt it. Work that waits
//! at an `.await` is in no step, and takes no further one once the client closes.

use core::{future::poll_fn, pin::pin, task::Poll};

use crate::{
    client::{
        Client,
        state::{ClientState, deferred_wakes::DeferredWakes, shared::Shared, shutdown::Phase},
    },
    system::{ThreadId, thread_id},
};

impl Client {
    /// Runs `guarded`, and counts each poll as a step. `guarded` must check for the loss of its
    /// guard before it polls the work.
    pub(crate) async fn in_steps<F: Future>(&self, guarded: F) -> F::Output {
        let mut guarded = pin!(guarded);
        let shared = &self.session_ref.shared;
        let output = poll_fn(|cx| {
            let step = Step::begin(shared);
            let polled = guarded.as_mut().poll(cx);
            // A second poll finds the loss, so the work's destructors also run within the step.
            if polled.is_pending() && step.is_client_closing() { guarded.as_mut().poll(cx) } else { polled }
        })
        .await;
        // The caller may end its runtime next. Let the driver send the close that has waited.
        let mut must_yield = matches!(shared.lock().phase, Phase::Draining { .. } | Phase::Closing);
        poll_fn(|cx| {
            if !core::mem::take(&mut must_yield) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
        output
    }

    /// Waits until the client is closing, and no step keeps it from closing the session.
    pub(crate) async fn wait_until_free_to_close(&self) {
        self.states().wait_until(|state| !state.is_open() && !state.has_steps()).await;
    }
}

struct Step<'a> {
    shared: &'a Shared,
    thread: ThreadId,
}

impl<'a> Step<'a> {
    fn begin(shared: &'a Shared) -> Self {
        let thread = thread_id();
        shared.lock().recipes.steps.push(thread);
        Self { shared, thread }
    }

    fn is_client_closing(&self) -> bool {
        !self.shared.lock().is_open()
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        self.shared.with(|state, wakes| {
            // The step is missing if it has itself waited for the close.
            if let Some(index) = state.recipes.steps.iter().position(|thread| *thread == self.thread) {
                state.recipes.steps.swap_remove(index);
                state.continue_closing(wakes);
            }
        });
    }
}

impl ClientState {
    /// A running [closure](super::closures) counts as a step too.
    pub(in crate::client) fn has_steps(&self) -> bool {
        !self.recipes.steps.is_empty() || self.recipes.closures.are_running()
    }

    /// Stops counting the steps of this thread, which waits for the close. They would otherwise
    /// wait for each other.
    pub(in crate::client) fn forget_own_steps(&mut self, wakes: &mut DeferredWakes) {
        if self.has_steps() {
            let own = thread_id();
            self.recipes.steps.retain(|thread| *thread != own);
            self.continue_closing(wakes);
        }
    }

    fn continue_closing(&mut self, wakes: &mut DeferredWakes) {
        if !self.is_open() && !self.has_steps() {
            self.states.wake_all(wakes);
            self.close_if_drained();
            self.wake_driver(wakes);
        }
    }
}
