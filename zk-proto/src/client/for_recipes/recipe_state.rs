//! The part of the client's state that only recipes use, and how it follows the session.

use core::{task::Waker, time::Duration};
use std::{collections::BTreeSet, sync::Arc};

use super::{NodeLedger, handle::FailureCounts, shared_values::SharedValues, validity::Lapses};
use crate::{
    Instant, SessionId, Zxid,
    client::state::{ClientState, deferred_wakes::DeferredWakes, shutdown::Phase, slots::Slots},
    metrics::Metrics,
    session::State,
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
    /// Counts `Client::add_auth` calls, and wraps around. A change makes recipes retry denied
    /// reads.
    pub(super) auth_count: u32,
    /// When the last back-off after a throttled request began, and its length.
    pub(super) throttle_backoff: Option<(Instant, Duration)>,
    /// The number of nodes that the server refuses to delete.
    pub(super) undeleted_nodes: usize,
    /// The number of guards that lack the permission to confirm their node.
    pub(super) denied_holders: usize,
    /// The number of candidates that have led outside `lead` for a session timeout.
    pub(super) idle_leaders: usize,
    /// Whether the client has warned of a candidate that was dropped unchecked.
    pub(super) had_unchecked_candidate: bool,
    /// The server path of the last queue item whose ACL the client has warned of.
    pub(super) last_denied_item: Option<Box<str>>,
    /// The server paths of the dead letters whose ACL the client has checked.
    pub(super) checked_dead_letters: BTreeSet<String>,
    /// When a transaction of combined writes was last lost with its connection. Its size may have
    /// caused that, so the client stops combining writes for a while.
    pub(super) batch_lost_at: Option<Instant>,
    /// Servers keep recent transactions in memory, so recipes limit their average size. This is the
    /// number of bytes by which recent transactions have stayed below that limit.
    pub(super) write_credit: u32,
    /// Each active bulk job, such as a cache load, holds a clone. The reference count thus shows
    /// how many are running.
    pub(super) job_counter: Option<Arc<()>>,
    /// When and why locks last counted as lost, because the session might have expired.
    pub(super) lapses: Lapses,
    /// For the client's metrics.
    pub(super) failure_counts: FailureCounts,
    /// The server paths of the nodes whose high sequence counter the client has warned of. Each
    /// entry takes two billion creates, so the set needs no limit.
    pub(super) high_counters: BTreeSet<String>,
    /// Per-client singletons, by type.
    pub(super) shared_values: SharedValues,
}

impl RecipeState {
    pub(in crate::client) fn add_to_metrics(&self, metrics: Metrics) -> Metrics {
        Metrics {
            undeleted_nodes: self.undeleted_nodes,
            denied_holders: self.denied_holders,
            idle_leaders: self.idle_leaders,
            locks_lost: self.failure_counts.locks_lost,
            leaderships_lost: self.failure_counts.leaderships_lost,
            kept_node_failures: self.failure_counts.kept_node_failures,
            ..metrics
        }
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
        self.recipes.auth_count = self.recipes.auth_count.wrapping_add(1);
        self.states.wake_all(wakes);
    }

    /// Tells the recipes that the client has ended permanently.
    pub(in crate::client) fn wake_recipes_for_end(&mut self, wakes: &mut DeferredWakes) {
        if let Some(hooks) = &mut self.recipes.end_hooks {
            hooks.values_mut().for_each(|hook| wakes.wake(hook.take()));
        }
    }
}
