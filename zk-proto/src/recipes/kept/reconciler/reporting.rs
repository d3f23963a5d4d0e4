//! Publishes the state of a [`KeptNode`](crate::recipes::KeptNode) to its handle. Logs failures,
//! recoveries, and a path that another client's node blocks for too long.
//!
//! Each problem is logged once: `logged_error` remembers it until the node has the desired data.

use super::{KeptState, Reconciler};
use crate::{
    client::Error,
    code::ErrorCode,
    recipes::{kept::Presence, support::report::Report},
    record::Stat,
    session::State,
};

/// After this many session timeouts, the other node's owner is probably alive. The node of a
/// crashed process disappears within that process's session timeout plus one server tick.
const SESSION_TIMEOUTS_BEFORE_WARNING: u32 = 2;

/// What `logged_error` holds once a blocked path has been logged.
const BLOCKED: Error = Error::Server(ErrorCode::NodeExists);

impl Reconciler {
    /// Publishes `state`, and wakes the handle's waiters if it has changed.
    pub(super) fn publish(&self, state: KeptState) {
        self.status.update(|status| status.publish(state));
    }

    pub(super) fn publish_failure(&self, error: &Error) {
        let mut is_new = false;
        self.status.update(|status| {
            is_new = status.logged_error.as_ref() != Some(error);
            status.logged_error = Some(error.clone());
            status.publish(KeptState::Failed(error.clone()))
        });
        if is_new {
            Report::KeptNodeFailed(error).emit(&self.client, &self.spec.path);
        }
    }

    /// Reports that the node exists, although its data may differ from the caller's.
    pub(super) fn publish_present_with_unconfirmed_data(&self, stat: Stat) {
        if let Some(presence) = self.unconfirmed_presence(stat) {
            self.publish(KeptState::Present(presence));
        }
    }

    /// Reports that the node has this `generation` of the caller's data. Each change of the data
    /// starts a new generation, so the caller may have set a newer one by now.
    pub(super) fn publish_up_to_date(&self, stat: Stat, generation: u64) {
        let Some(presence) = self.unconfirmed_presence(stat) else { return };
        let mut has_recovered = false;
        self.status.update(|status| {
            has_recovered = status.logged_error.take().is_some();
            let is_current = generation == status.generation;
            status.publish(KeptState::Present(Presence { is_current, ..presence }))
        });
        if has_recovered {
            Report::KeptNodeRecovered.emit(&self.client, &self.spec.path);
        }
    }

    /// Returns `None` while the number of a sequential node is unknown.
    fn unconfirmed_presence(&self, stat: Stat) -> Option<Presence> {
        let path = self.location.path()?.clone();
        Some(Presence { path, created: stat.czxid, is_current: false })
    }

    /// Starts or stops the timer that leads to `report_blocked`.
    pub(super) fn update_blocked_timer(&mut self) {
        let is_unreported = self
            .status
            .with(|status| matches!(status.state, KeptState::Blocked { .. }) && status.logged_error != Some(BLOCKED));
        if !is_unreported {
            self.blocked_timer = None;
            return;
        }
        match self.client.state() {
            State::Connected { timeout, .. } => {
                self.blocked_timer.get_or_insert_with(|| self.client.sleep(timeout * SESSION_TIMEOUTS_BEFORE_WARNING));
            }
            // The other node may disappear unnoticed during an outage, so stop the timer.
            _ => self.blocked_timer = None,
        }
    }

    pub(super) fn report_blocked(&mut self) {
        self.blocked_timer = None;
        if let KeptState::Blocked { owner } = self.status.get().state {
            // The state is unchanged, so use `with`, which wakes no waiter.
            self.status.with(|status| status.logged_error = Some(BLOCKED));
            Report::KeptNodeBlocked(owner).emit(&self.client, &self.spec.path);
        }
    }
}
