//! What a client's recipes count for its [`Metrics`].

use crate::{client::Client, metrics::Metrics};

#[derive(Debug, Default)]
pub(crate) struct RecipeCounts {
    pub(crate) locks_lost: u64,
    pub(crate) leaderships_lost: u64,
    /// Failures to keep a node in existence, such as a service registration.
    pub(crate) kept_node_failures: u64,
    /// The number of candidates that have led outside `lead` for a session timeout.
    idle_leaders: usize,
}

impl RecipeCounts {
    pub(super) fn add_to_metrics(&self, metrics: Metrics) -> Metrics {
        let Self { locks_lost, leaderships_lost, kept_node_failures, idle_leaders } = *self;
        Metrics { locks_lost, leaderships_lost, kept_node_failures, idle_leaders, ..metrics }
    }
}

impl Client {
    pub(crate) fn count_failure(&self, counter: fn(&mut RecipeCounts) -> &mut u64) {
        *counter(&mut self.session_ref.shared.lock().recipes.counts) += 1;
    }

    #[cfg(feature = "tracing")]
    pub(crate) fn standby(&self) -> &crate::client::state::standby::Standby {
        &self.session_ref.shared.standby
    }

    /// Lets `change` update [`Metrics::idle_leaders`].
    pub(crate) fn with_idle_leaders(&self, change: impl FnOnce(&mut usize)) {
        change(&mut self.session_ref.shared.lock().recipes.counts.idle_leaders);
    }

    /// Counts a write that a recipe cannot retry, because the program has asked to close.
    pub(crate) fn count_abandoned_write(&self) {
        self.session_ref.shared.lock().session.count_abandoned_write();
    }
}
