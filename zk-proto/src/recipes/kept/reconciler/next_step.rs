//! Starts the next request for a `KeptNode`, given the node's latest `Stat`. [`next_action`]
//! compares that with what the caller wants, and this module carries out the result.

use super::{KeptMode, KeptState, Phase, Reconciler, StepContext};
use crate::{
    recipes::kept::action::{Action, LocalView, next_action},
    record::Stat,
};

impl Reconciler {
    /// Starts the next step. The node must have been checked, so a `last_stat` of `None` means
    /// that it is missing.
    pub(super) fn act_on_last_stat(&mut self) {
        let Some(session) = self.session else { return };
        // The generation increases whenever the caller sets new data.
        let generation = self.take_desired_data().generation;
        let Some(stat) = self.last_stat else { return self.recreate() };
        let view = LocalView {
            session,
            former_sessions: &self.former_sessions,
            is_ephemeral: self.spec.mode.is_ephemeral(),
            on_foreign: self.spec.on_foreign,
            generation,
            known: self.known_data,
        };
        match next_action(Some(&stat), &view) {
            // Only for a missing node, which was handled above.
            Action::Create => self.recreate(),
            Action::UpToDate => {
                // No repair is needed now, and a later one must back off again.
                self.may_repair_at_once = false;
                self.publish_up_to_date(stat, generation);
                self.renew_ttl_or_watch();
            }
            // The node may have data that this client has not seen.
            Action::Read => {
                self.publish_present(stat);
                self.start(StepContext::read);
            }
            Action::Write => {
                self.publish_present(stat);
                self.start_write(stat);
            }
            // In the remaining cases, the node has the wrong owner or mode.
            Action::TakeOver => self.repair_or_back_off(|reconciler| reconciler.start_take_over(stat)),
            // The parent was recreated, so its sequence numbers restarted, and another client got
            // this node's number. Without a path, `start_create` gets a new number.
            Action::Wait | Action::Refuse if self.spec.mode == KeptMode::EphemeralSequential => {
                self.path = None;
                self.repair_or_back_off(Self::start_create);
            }
            Action::Wait => {
                self.publish(KeptState::Blocked { owner: stat.ephemeral_owner });
                self.phase = Phase::Watching;
            }
            Action::Refuse => self.fail_on_foreign_node(),
        }
    }

    /// Renews (`touch`) a TTL node that has no renewal scheduled. For any other node, waits for the
    /// next change.
    fn renew_ttl_or_watch(&mut self) {
        let needs_renewal = matches!(self.spec.mode, KeptMode::Ttl(_)) && self.ttl_timer.is_none();
        if needs_renewal { self.start(StepContext::touch) } else { self.phase = Phase::Watching }
    }

    /// Replaces the node with one that this client creates.
    fn start_take_over(&mut self, current: Stat) {
        let desired = self.take_desired_data();
        self.start(|context| context.take_over(current, desired));
    }

    fn recreate(&mut self) {
        // Forget which of the caller's values the deleted node had.
        self.known_data = None;
        self.publish(KeptState::Pending);
        self.repair_or_back_off(Self::start_create);
    }
}
