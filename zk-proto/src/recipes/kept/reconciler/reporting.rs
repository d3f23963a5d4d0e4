//! Publishes the state of a [`KeptNode`](crate::recipes::KeptNode) to its handle. Logs failures,
//! recoveries, and when another client's node blocks the path for too long.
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
const BLOCKED_TIMEOUTS: u32 = 2;

/// Stands for a blocked path in `logged_error`.
const BLOCKED: Error = Error::Server(ErrorCode::NodeExists);

impl Reconciler {
    pub(super) fn publish(&self, state: KeptState) {
        self.publish_and_log(state, None);
    }

    /// The caller's data changes are numbered, and `generation` is the one that the node has, if
    /// known. `SharedStatus::publish` sets `is_current` if that is the latest.
    pub(super) fn publish_present(&self, stat: Stat, generation: Option<u64>) {
        let Some(path) = self.path.clone() else { return };
        let presence = Presence { path, created: stat.czxid, is_current: false };
        self.publish_and_log(KeptState::Present(presence), generation);
    }

    fn publish_and_log(&self, state: KeptState, generation: Option<u64>) {
        let has_desired_data = matches!(state, KeptState::Present(_)) && generation.is_some();
        let mut report = None;
        self.status.update(|status| {
            if let KeptState::Failed(error) = &state {
                let is_new = status.logged_error.as_ref() != Some(error);
                status.logged_error = Some(error.clone());
                report = is_new.then_some(Report::KeptNodeFailed(error));
            } else if has_desired_data && status.logged_error.is_some() {
                status.logged_error = None;
                report = Some(Report::KeptNodeRecovered);
            }
            status.publish(state.clone(), generation)
        });
        if let Some(report) = report {
            report.emit(&self.client, &self.spec.path);
        }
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
        // The timer runs only while the client is connected. Otherwise the other node might be gone
        // without the client knowing.
        self.blocked_timer = match self.client.state() {
            State::Connected { timeout, .. } => {
                self.blocked_timer.take().or_else(|| Some(self.client.sleep(timeout * BLOCKED_TIMEOUTS)))
            }
            State::Connecting | State::Suspended { .. } | State::PresumedLost | State::Ended(_) => None,
        };
    }

    pub(super) fn report_blocked(&mut self) {
        self.blocked_timer = None;
        if let KeptState::Blocked { owner } = self.status.get().state {
            self.status.with(|status| status.logged_error = Some(BLOCKED));
            Report::KeptNodeBlocked(owner).emit(&self.client, &self.spec.path);
        }
    }
}
