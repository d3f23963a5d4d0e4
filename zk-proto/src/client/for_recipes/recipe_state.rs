//! The part of the client's state that only recipes use, and its updates when the session changes.

use core::task::Waker;
use std::{collections::BTreeSet, sync::Arc};

use super::{
    NodeLedger, closures::Closures, counts::RecipeCounts, created_paths::CreatedPaths, refusals::Refusals,
    shared_values::SharedValues, validity::Lapses, waiters::Waiters, warnings::Warnings, write_limits::WriteLimits,
};
use crate::{
    SessionId, Zxid,
    client::state::{ClientState, deferred_wakes::DeferredWakes, shutdown::Phase, slots::Slots},
    metrics::Metrics,
    session::State,
    system::ThreadId,
};

#[derive(Debug, Default)]
pub(in crate::client) struct RecipeState {
    /// The session and `czxid` of each node that a caller has [reserved](super::NodeReservation).
    /// The names of these nodes do not show their owner, so without a reservation one caller could
    /// mistake another's node for its own.
    pub(super) reserved_nodes: BTreeSet<(SessionId, Zxid)>,
    /// Wakers that tell recipes that the client has ended. Each is taken when it is woken.
    pub(super) end_hooks: Option<Box<Slots<Option<Waker>>>>,
    /// Which ephemeral nodes belong to recipes. Boxed, because most clients have none.
    pub(super) ledger: Option<Box<NodeLedger>>,
    /// How often the client has connected. Recipes compare counts to detect a reconnect.
    pub(super) connection_count: u64,
    /// Each active bulk job, such as a cache load, holds a clone. The reference count thus shows
    /// how many are running.
    pub(super) job_counter: Option<Arc<()>>,
    /// Each [`UnsentWrite`](super::counts::UnsentWrite) holds a clone.
    pub(super) unsent_writes: Option<Arc<()>>,
    /// The number of [`DueTask`](super::counts::DueTask) values.
    pub(super) due_tasks: u32,
    /// The number of [`ProofUser`](super::ProofUser) values.
    pub(super) proof_users: i32,
    /// When and why locks last counted as lost, because the session might have expired.
    pub(super) lapses: Lapses,
    /// The thread of each [step](super::steps) in progress.
    pub(super) steps: Vec<ThreadId>,
    pub(in crate::client) closures: Closures,
    pub(super) waiters: Waiters,
    pub(super) created_paths: Option<Box<CreatedPaths>>,
    pub(super) refusals: Refusals,
    pub(super) write_limits: WriteLimits,
    pub(super) warnings: Warnings,
    pub(super) counts: RecipeCounts,
    /// Per-client singletons, by type.
    pub(super) shared_values: SharedValues,
}

impl RecipeState {
    pub(in crate::client) fn add_to_metrics(&self, metrics: Metrics) -> Metrics {
        self.counts.add_to_metrics(self.refusals.add_to_metrics(metrics))
    }

    pub(in crate::client) fn has_due_tasks(&self) -> bool {
        self.due_tasks > 0
    }

    pub(in crate::client) fn unsent_writes(&self) -> usize {
        self.unsent_writes.as_ref().map_or(0, |counter| Arc::strong_count(counter) - 1)
    }
}

impl ClientState {
    /// Returns whether requests of users are accepted.
    pub(crate) fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// Counts connections, so that recipes can detect a reconnect.
    ///
    /// After connecting to a writable server, also searches for orphans if needed. `ledger` records
    /// where to search.
    pub(in crate::client) fn update_recipe_state(&mut self, state: &State, wakes: &mut DeferredWakes) {
        if matches!(state, State::Connected { .. }) {
            self.recipes.connection_count += 1;
        }
        let Some(ledger) = &mut self.recipes.ledger else { return };
        match state {
            State::Connected { read_only: false, .. } => {
                if let Some(task) = ledger.orphan_search_task(self.shared.clone()) {
                    self.task_queue.add(task);
                    self.wake_driver(wakes);
                }
            }
            State::Ended(_) => ledger.end_session(),
            State::Connected { .. } | State::Connecting | State::Suspended { .. } | State::PresumedLost => {}
        }
    }

    /// Wakes the recipes that wait for new credentials. They subscribe to `states`, and compare
    /// `auth_count` when woken.
    pub(in crate::client) fn wake_recipes_for_auth(&mut self, wakes: &mut DeferredWakes) {
        self.recipes.refusals.note_new_credentials();
        self.states.wake_all(wakes);
    }

    /// Tells the recipes that the client has ended permanently.
    pub(in crate::client) fn wake_recipes_for_end(&mut self, wakes: &mut DeferredWakes) {
        if let Some(hooks) = &mut self.recipes.end_hooks {
            hooks.values_mut().for_each(|hook| wakes.wake(hook.take()));
        }
    }
}
