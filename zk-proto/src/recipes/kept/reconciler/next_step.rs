//! Chooses the next request that keeps a [`KeptNode`](crate::recipes::KeptNode) on the server, with
//! the data that the caller desires.
//!
//! A *step* is a create, write or read, usually sent together with a *check*: a watched `exists`.
//! The resulting `Stat` decides the next step. A *repair* is a step that restores a missing or
//! changed node. Repairs back off, so that two clients cannot fight over a node at full speed.
//!
//! The `generation` of the desired data increases whenever the caller sets new data.

use std::time::Duration;

use super::{Effect, KeptMode, KeptState, Outcome, Phase, Reconciler, StepContext, StepKind, failures::LastStat};
use crate::{
    client::Error,
    recipes::{
        kept::{
            OnChange,
            action::{Action, KnownData, LocalView, next_action},
        },
        support::retry::backoff::jittered,
    },
    record::Stat,
};

/// A repair ignores a back-off delay of up to this length. That covers the first two delays, so
/// waiting begins with the third repair in a row.
const SKIPPED_DELAY: Duration = Duration::from_millis(200);

impl Reconciler {
    pub(super) fn handle_outcome(&mut self, Outcome { effect, check }: Outcome) {
        self.may_own_node |= effect.may_have_written();
        let (freshness, check_error) = match check {
            Some(Ok((stat, watcher))) => {
                self.may_own_node |= stat.is_some();
                self.last_stat = stat;
                self.watcher = Some(watcher);
                (LastStat::Fresh, None)
            }
            Some(Err(error)) => (LastStat::Stale, Some(error)),
            None => (LastStat::Stale, None),
        };
        match effect {
            Effect::Nothing => self.continue_after_check(check_error),
            Effect::Wrote { generation, mzxid } => {
                // Servers before 3.9 do not return the `Stat` of a node that a multi creates. Use
                // the check's `mzxid` instead, if version 0 shows that nothing was written since.
                let checked_mzxid = self.last_stat.filter(|stat| stat.version == 0).map(|stat| stat.mzxid);
                self.known_data = mzxid.or(checked_mzxid).map(|mzxid| KnownData { generation, mzxid });
                self.continue_after_check(check_error);
            }
            Effect::SequentialCreated { path, stat, generation } => {
                self.path = Some(path.into());
                self.may_exist_at_unknown_path = false;
                self.known_data = generation.map(|generation| KnownData { generation, mzxid: stat.mzxid });
                self.start_check();
            }
            Effect::Read { data, stat } => self.adopt_or_overwrite(data, stat),
            // A touch is a write that keeps a TTL node from expiring.
            Effect::Touched => {
                if let KeptMode::Ttl(ttl) = self.spec.mode {
                    self.next_touch = Some(self.client.sleep(ttl / 2));
                }
                self.act_on_last_stat();
            }
            Effect::Failed { error, step } => self.handle_failure(error, step, freshness),
        }
    }

    fn continue_after_check(&mut self, check_error: Option<Error>) {
        match check_error {
            None => self.act_on_last_stat(),
            Some(error) => self.handle_failure(error, StepKind::Check, LastStat::Stale),
        }
    }

    pub(super) fn act_on_last_stat(&mut self) {
        let Some(session) = self.session else { return };
        let generation = self.take_desired_data().generation;
        let view = LocalView {
            session,
            former_sessions: &self.former_sessions,
            is_ephemeral: self.spec.mode.is_ephemeral(),
            on_foreign: self.spec.on_foreign,
            generation,
            known: self.known_data,
        };
        let Some(stat) = self.last_stat else { return self.recreate() };
        match next_action(Some(&stat), &view) {
            Action::Create => self.recreate(),
            Action::UpToDate => {
                self.has_backed_off = false;
                self.publish_present(stat, Some(generation));
                let needs_touch = matches!(self.spec.mode, KeptMode::Ttl(_)) && self.next_touch.is_none();
                if needs_touch { self.start(StepContext::touch) } else { self.phase = Phase::Watching }
            }
            Action::Read => {
                self.publish_present(stat, None);
                self.start(StepContext::read);
            }
            Action::Write => {
                self.publish_present(stat, None);
                self.start_write(stat);
            }
            // The remaining actions concern a node with the wrong owner.
            Action::TakeOver => self.repair_or_back_off(|reconciler| {
                let desired = reconciler.take_desired_data();
                reconciler.start(|context| context.take_over(stat, desired));
            }),
            // The parent was recreated, so its numbers restarted, and another client has this one.
            Action::Wait | Action::Refuse if self.spec.mode == KeptMode::EphemeralSequential => {
                self.path = None;
                self.repair_or_back_off(Self::start_create);
            }
            Action::Wait => {
                self.publish(KeptState::Blocked { owner: stat.ephemeral_owner });
                self.phase = Phase::Watching;
            }
            Action::Refuse => self.refuse_foreign_node(),
        }
    }

    fn recreate(&mut self) {
        self.known_data = None;
        self.publish(KeptState::Pending);
        self.repair_or_back_off(Self::start_create);
    }

    fn adopt_or_overwrite(&mut self, data: bytes::Bytes, stat: Stat) {
        let desired = self.take_desired_data();
        self.last_stat = Some(stat);
        let differs = data != desired.data;
        if differs && !self.accepts_changes() {
            self.publish_present(stat, None);
            return self.repair_or_back_off(|reconciler| reconciler.start_write(stat));
        }
        self.known_data = Some(KnownData { generation: desired.generation, mzxid: stat.mzxid });
        if differs {
            self.status.update(|status| {
                // Data that the caller has set meanwhile takes precedence.
                let adopts = status.generation == desired.generation;
                if adopts {
                    status.data = data;
                }
                adopts // Wakes readers if true.
            });
        }
        self.act_on_last_stat();
    }

    /// Returns whether to adopt data that another client has written. This needs
    /// `OnChange::Accept`, and the caller's latest data must already have been written.
    pub(super) fn accepts_changes(&self) -> bool {
        self.spec.on_change == OnChange::Accept
            && self.known_data.is_some_and(|known| known.generation == self.handled_generation)
    }

    pub(super) fn start_write(&mut self, current: Stat) {
        let desired = self.take_desired_data();
        self.start(|context| context.write(current, desired));
    }

    /// A sequential node without a number has no path to check, so it is created.
    pub(super) fn start_check(&mut self) {
        if self.path.is_some() { self.start(StepContext::check) } else { self.start_create() }
    }

    /// If an earlier sequential create may have succeeded, searches for its node first.
    pub(super) fn start_create(&mut self) {
        let desired = self.take_desired_data();
        if self.path.is_some() {
            return self.start(|context| context.create(desired));
        }
        if self.may_exist_at_unknown_path {
            return self.start(|context| context.find_or_create_sequential(desired));
        }
        self.may_exist_at_unknown_path = true;
        self.start(|context| context.create_sequential(desired));
    }

    /// Runs `step`, unless repairs come too often. Then it sleeps and checks the node again. If the
    /// repair is still needed, the next call finds `has_backed_off` set.
    pub(super) fn repair_or_back_off(&mut self, step: impl FnOnce(&mut Self)) {
        if self.has_backed_off {
            self.has_backed_off = false;
            return step(self);
        }
        match self.backoff.next_delay(self.client.driver_time()) {
            delay if delay <= SKIPPED_DELAY => step(self),
            delay => self.back_off(Phase::BackingOff(self.client.sleep(jittered(&self.client, delay)))),
        }
    }
}
