//! Delays the close while guarded work is being polled, so that the next holder does not overlap
//! it.
//!
//! A *step* is one poll of the work of `run` or `lead`. Nothing can interrupt it. Work that waits
//! at an `.await` does not delay the close, because it is not polled again once the client closes.

use core::{
    future::poll_fn,
    pin::{Pin, pin},
    task::Poll,
};

use crate::{
    Config,
    client::{
        Client,
        state::{ClientState, deferred_wakes::DeferredWakes, shared::Shared, shutdown::Phase},
    },
    session::State,
    system::{ThreadId, thread_id},
};

impl Client {
    /// Runs `guarded`, and counts each poll as a step. `guarded` must check for the loss of its
    /// guard before it polls the work.
    pub(crate) async fn in_steps<F: Future>(&self, guarded: F) -> F::Output {
        let mut guarded = pin!(guarded);
        let shared = &self.session_ref.shared;
        let output = poll_fn(|cx| {
            let step = StepGuard::begin(shared);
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

    /// Returns a future of whether the caller of `close` leaves running work behind. It completes
    /// when the work has returned, or when the caller must not wait any longer.
    pub(in crate::client) fn leaves_work_running(&self) -> impl Future<Output = bool> + Send + use<> {
        let shared = self.session_ref.shared.clone();
        let (has_steps, limit) = {
            let state = shared.lock();
            (state.has_steps(), state.session.config().close_timeout)
        };
        let mut states = has_steps.then(|| self.states());
        let mut timer = (has_steps && limit != Config::DEFAULT_CLOSE_TIMEOUT).then(|| self.sleep(limit));
        async move {
            shared.with(ClientState::forget_own_steps);
            let Some(states) = &mut states else { return false };
            let mut is_time_up = false;
            loop {
                {
                    let state = shared.lock();
                    if !state.has_steps() {
                        return false;
                    }
                    if is_time_up || state.forbids_waiting_for_work() {
                        return true;
                    }
                }
                let mut changed =
                    pin!(states.wait_until(|state| !state.has_steps() || state.forbids_waiting_for_work()));
                poll_fn(|cx| {
                    is_time_up = timer.as_mut().is_some_and(|timer| Pin::new(timer).poll(cx).is_ready());
                    if is_time_up { Poll::Ready(()) } else { changed.as_mut().poll(cx) }
                })
                .await;
            }
        }
    }

    /// Waits until the client is closing, and no step keeps it from closing the session.
    pub(crate) async fn wait_until_free_to_close(&self) {
        self.states().wait_until(|state| !state.is_open() && !state.has_steps()).await;
    }
}

struct StepGuard<'a> {
    shared: &'a Shared,
    thread: ThreadId,
}

impl<'a> StepGuard<'a> {
    fn begin(shared: &'a Shared) -> Self {
        let thread = thread_id();
        shared.lock().recipes.steps.push(thread);
        Self { shared, thread }
    }

    fn is_client_closing(&self) -> bool {
        !self.shared.lock().is_open()
    }
}

impl Drop for StepGuard<'_> {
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

    fn forbids_waiting_for_work(&self) -> bool {
        // A closure says itself when it is lost, because a leader may outlast a presumed loss.
        let is_step_lost = !self.is_open() && matches!(self.session.state(), State::PresumedLost);
        self.permanent_end().is_some() || is_step_lost || self.recipes.closures.forbid_waiting()
    }

    /// Stops counting the steps of this thread, which waits for the close. They would otherwise
    /// wait for each other.
    fn forget_own_steps(&mut self, wakes: &mut DeferredWakes) {
        if self.has_steps() {
            let own = thread_id();
            self.recipes.steps.retain(|thread| *thread != own);
            self.continue_closing(wakes);
        }
    }

    fn continue_closing(&mut self, wakes: &mut DeferredWakes) {
        if !self.is_open() && !self.has_steps() {
            // The step has used up the time for closing, which therefore begins again.
            let now = self.now();
            if let Phase::Draining { deadline } = &mut self.phase {
                deadline.take_if(|deadline| *deadline <= now);
            }
            self.states.wake_all(wakes);
            self.close_if_drained();
            self.wake_driver(wakes);
        }
    }
}
