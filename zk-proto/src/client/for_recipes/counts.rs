//! The recipes' counters in a client's [`Metrics`].

use std::sync::Arc;

use crate::{
    Instant,
    client::Client,
    metrics::{Histogram, Metrics},
};

#[derive(Debug, Default)]
pub(crate) struct RecipeCounts {
    /// Boxed, because most clients wait for no lock.
    lock_waits: Option<Box<Histogram>>,
    leading: usize,
    pub(crate) job_failures: u64,
    pub(crate) locks_lost: u64,
    pub(crate) leaderships_lost: u64,
    /// Failures to keep a node in existence, such as a service registration.
    pub(crate) kept_node_failures: u64,
    pub(crate) dead_letters: u64,
}

impl RecipeCounts {
    pub(super) fn add_to_metrics(&self, metrics: Metrics) -> Metrics {
        let lock_waits = self.lock_waits.as_deref().cloned().unwrap_or_default();
        let metrics = Metrics { lock_waits, leading: self.leading, job_failures: self.job_failures, ..metrics };
        let Self { locks_lost, leaderships_lost, kept_node_failures, dead_letters, .. } = *self;
        Metrics { locks_lost, leaderships_lost, kept_node_failures, dead_letters, ..metrics }
    }
}

/// Adds its lifetime to [`Metrics::lock_waits`].
pub(crate) struct LockWait<'a> {
    client: &'a Client,
    began: Instant,
}

impl Drop for LockWait<'_> {
    fn drop(&mut self) {
        let mut state = self.client.session_ref.shared.lock();
        let nanos = u64::try_from(state.runtime_time().saturating_since(self.began).as_nanos()).unwrap_or(u64::MAX);
        state.recipes.counts.lock_waits.get_or_insert_default().record(nanos);
    }
}

/// Stands for a write that a recipe owes, but has not queued. A closing client waits longer for its
/// background tasks while this exists. If it ends nevertheless, the write counts as abandoned.
#[derive(Debug)]
pub(crate) struct UnsentWrite {
    _counter: Arc<()>,
}

/// Stands for a background task that the caller is about to spawn, so that a `close` in another
/// thread waits for it.
pub(crate) struct DueTask<'a>(&'a Client);

impl Drop for DueTask<'_> {
    fn drop(&mut self) {
        self.0.session_ref.shared.with(|state, wakes| {
            state.recipes.due_tasks -= 1;
            if !state.is_open() {
                state.close_if_drained();
                state.wake_driver(wakes);
            }
        });
    }
}

impl Client {
    /// Returns `None` if the client accepts no more requests of this handle.
    pub(crate) fn expect_task(&self) -> Option<DueTask<'_>> {
        let mut state = self.session_ref.shared.lock();
        state.check_accepts_requests(self.session_ref.kind).ok()?;
        state.recipes.due_tasks += 1;
        Some(DueTask(self))
    }

    pub(crate) fn count_failure(&self, counter: fn(&mut RecipeCounts) -> &mut u64) {
        *counter(&mut self.session_ref.shared.lock().recipes.counts) += 1;
    }

    /// Counts a candidate that has begun or stopped to lead.
    pub(crate) fn count_leadership(&self, is_leading: bool) {
        let leading = &mut self.session_ref.shared.lock().recipes.counts.leading;
        *leading = if is_leading { *leading + 1 } else { *leading - 1 };
    }

    pub(crate) fn time_lock_wait(&self) -> LockWait<'_> {
        LockWait { client: self, began: self.session_ref.shared.lock().runtime_time() }
    }

    #[cfg(feature = "tracing")]
    pub(crate) fn log(&self) -> &crate::client::state::log::Log {
        &self.session_ref.shared.log
    }

    /// Counts a write that a recipe has given up. Does nothing once the client has closed, and has
    /// counted what was left.
    pub(crate) fn count_abandoned_write(&self) {
        let mut state = self.session_ref.shared.lock();
        if state.permanent_end().is_none() || !state.session.is_close_requested() {
            state.session.count_abandoned_writes(1);
        }
    }

    pub(crate) fn unsent_write(&self) -> UnsentWrite {
        UnsentWrite { _counter: self.session_ref.shared.lock().recipes.unsent_writes.get_or_insert_default().clone() }
    }
}
