//! Replaces `for_recipes` without the feature `recipes`. These are all the calls that the rest of
//! the client makes for recipes, and here they do nothing.

use super::state::{ClientState, Clock, deferred_wakes::DeferredWakes};
use crate::{Instant, metrics::Metrics, session::State};

#[derive(Debug, Default)]
pub(super) struct RecipeState;

impl RecipeState {
    pub(super) fn add_to_metrics(&self, metrics: Metrics) -> Metrics {
        metrics
    }

    pub(super) fn has_due_tasks(&self) -> bool {
        false
    }

    pub(super) fn unsent_writes(&self) -> usize {
        0
    }
}

impl ClientState {
    pub(super) fn update_recipe_state(&mut self, _: &State, _: &mut DeferredWakes) {}

    pub(super) fn wake_recipes_for_auth(&mut self, _: &mut DeferredWakes) {}

    pub(super) fn wake_recipes_for_end(&mut self, _: &mut DeferredWakes) {}

    pub(super) fn replace_guard_clock(&mut self, clock: Option<Clock>) -> Option<Clock> {
        clock
    }

    pub(super) fn has_steps(&self) -> bool {
        false
    }

    pub(super) fn has_running_closures(&self) -> bool {
        false
    }

    pub(super) fn defer_close_for_closures(&mut self, _: &mut DeferredWakes) -> bool {
        false
    }

    pub(super) fn update_session_has_guards(&mut self) {}

    pub(super) fn guard_deadline(&self) -> Option<Instant> {
        None
    }

    pub(super) fn handle_guard_timeout(&mut self) {}

    pub(super) fn handle_clock_setback(&mut self, _: Instant, _: &mut DeferredWakes) {}
}

impl super::state::shared::Shared {
    pub(super) fn probe_waiters(&self, _: u32) {}
}

impl super::Client {
    pub(super) fn leaves_work_running(&self) -> impl Future<Output = bool> + Send + use<> {
        core::future::ready(false)
    }
}
