//! Chooses the next step of a `KeptNode`'s background task: create, read, write, replace or wait.
//!
//! The caller sets the node's *desired data*, and each new value gets the next *generation* number.
//! The task tracks two generations:
//!
//! * `handled_generation`: the latest that it has fetched, with `acknowledge_desired_data`.
//! * `known_data.generation`: the one that the node had when last seen.
//!
//! Recreating, replacing or overwriting the node is a *repair*. Repeated repairs are delayed, so
//! that the task does not fight another client at full speed.

use std::time::Duration;

use bytes::Bytes;

use super::{KeptMode, KeptState, KnownData, Location, Phase, Reconciler, StepContext};
use crate::{
    recipes::{
        kept::{
            OnChange,
            action::{Action, LocalView, next_action},
        },
        support::retry::backoff::jittered,
    },
    record::Stat,
};

/// Short delays are skipped, so that an occasional repair is immediate. Delays double from 100 ms,
/// so the third repair in a row is the first to wait.
const MAX_SKIPPED_DELAY: Duration = Duration::from_millis(200);

impl Reconciler {
    /// Chooses the step from `last_stat`. The node must have been checked, so `None` means that it
    /// is missing.
    pub(super) fn start_next_step(&mut self) {
        let Some(session) = self.session else { return };
        let generation = self.acknowledge_desired_data().generation;
        let view = LocalView {
            session,
            former_sessions: &self.former_sessions,
            is_ephemeral: self.spec.mode.is_ephemeral(),
            on_foreign: self.spec.on_foreign,
            generation,
            known: self.known_data,
        };
        let last_stat = self.node.last_stat;
        match (next_action(last_stat.as_ref(), &view), last_stat) {
            (Action::Create, _) | (_, None) => self.recreate(),
            (Action::UpToDate, Some(stat)) => {
                // No repair is needed, so a later one must not reuse a delay that has just ended.
                self.may_repair_without_delay = false;
                self.publish_up_to_date(stat, generation);
                self.renew_ttl_or_watch();
            }
            (Action::Read, Some(stat)) => {
                self.publish_present_with_unconfirmed_data(stat);
                self.start(StepContext::read);
            }
            (Action::Write, Some(stat)) => {
                self.publish_present_with_unconfirmed_data(stat);
                self.start_write(stat);
            }
            // In the remaining cases, the node has the wrong owner or mode.
            (Action::TakeOver, Some(stat)) => self.repair_or_back_off(|reconciler| reconciler.start_take_over(stat)),
            // The parent was recreated, so its sequence numbers restarted, and another client got
            // this node's number. Get a new one.
            (Action::Wait | Action::Fail, _) if self.spec.mode == KeptMode::EphemeralSequential => {
                self.location = Location::NotCreated;
                self.repair_or_back_off(Self::start_create);
            }
            (Action::Wait, Some(stat)) => {
                self.publish(KeptState::Blocked { owner: stat.ephemeral_owner });
                self.phase = Phase::Watching;
            }
            (Action::Fail, _) => self.fail_on_foreign_node(),
        }
    }

    /// Waits for the next change, unless a TTL node has no renewal timer. Only a completed renewal
    /// starts that timer, so such a node is renewed now.
    fn renew_ttl_or_watch(&mut self) {
        let needs_renewal = matches!(self.spec.mode, KeptMode::Ttl(_)) && self.node.ttl_timer.is_none();
        if needs_renewal {
            self.start(StepContext::renew_ttl);
        } else {
            self.phase = Phase::Watching;
        }
    }

    /// Replaces the node with one that this client creates.
    fn start_take_over(&mut self, current: Stat) {
        let desired = self.acknowledge_desired_data();
        self.start(|context| context.take_over(current, desired));
    }

    fn recreate(&mut self) {
        self.known_data = None;
        self.publish(KeptState::Pending);
        self.repair_or_back_off(Self::start_create);
    }

    /// Handles the result of a read. If another client has changed the data, [`OnChange`] decides
    /// whether to overwrite it, or to accept it as the desired data.
    pub(super) fn accept_or_overwrite(&mut self, data: Bytes, stat: Stat) {
        let desired = self.acknowledge_desired_data();
        self.node.last_stat = Some(stat);
        let differs = data != desired.data;
        if differs && self.overwrites_foreign_data() {
            self.publish_present_with_unconfirmed_data(stat);
            return self.repair_or_back_off(|reconciler| reconciler.start_write(stat));
        }
        self.known_data = Some(KnownData { generation: desired.generation, mzxid: stat.mzxid });
        if differs {
            self.accept(data, desired.generation);
        }
        // Reports the node as up to date, or writes data that the caller has set meanwhile.
        self.start_next_step();
    }

    /// Returns whether to overwrite data that another client has written. Even with `Accept`, the
    /// caller's latest data must be written once, or it would be lost.
    pub(super) fn overwrites_foreign_data(&self) -> bool {
        let has_written_latest = self.known_data.is_some_and(|known| known.generation == self.handled_generation);
        self.spec.on_change != OnChange::Accept || !has_written_latest
    }

    /// Makes `data` the desired data, unless the caller has set new data since `generation`.
    fn accept(&self, data: Bytes, generation: u64) {
        self.status.update(|status| {
            let is_accepted = status.generation == generation;
            if is_accepted {
                status.data = data;
            }
            // Whether to wake the readers of the status.
            is_accepted
        });
    }

    /// Runs `repair` now, or starts a delay if repairs are too frequent. When the delay ends, the
    /// task sets `may_repair_without_delay` and checks the node again.
    pub(super) fn repair_or_back_off(&mut self, repair: impl FnOnce(&mut Self)) {
        if self.may_repair_without_delay {
            self.may_repair_without_delay = false;
            return repair(self);
        }
        // The delays start over after a quiet period.
        let delay = self.backoff.next_delay(self.client.driver_time());
        if delay <= MAX_SKIPPED_DELAY {
            return repair(self);
        }
        let sleep = self.client.sleep(jittered(&self.client, delay));
        self.back_off(Phase::BackingOff(sleep));
    }
}
