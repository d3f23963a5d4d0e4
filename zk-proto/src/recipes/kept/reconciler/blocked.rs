//! Warns when a [`KeptNode`](crate::recipes::KeptNode) stays *blocked* for too long: another
//! client's node occupies its path.

use super::{KeptState, Reconciler};
use crate::{client::Error, code::ErrorCode, recipes::support::report::Report, session::State};

/// After this many session timeouts, the other node's owner is probably alive. The node of a
/// crashed process disappears within that process's session timeout plus one server tick.
const BLOCKED_TIMEOUTS: u32 = 2;

/// The value of `status.reported` once the block has been reported.
const BLOCKED: Error = Error::Server(ErrorCode::NodeExists);

impl Reconciler {
    /// Runs the timer while the node is blocked and that has not been reported.
    pub(super) fn update_blocked_timer(&mut self) {
        let is_unreported = self
            .status
            .with(|status| matches!(status.state, KeptState::Blocked { .. }) && status.reported != Some(BLOCKED));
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
            self.status.with(|status| status.reported = Some(BLOCKED));
            Report::KeptNodeBlocked(owner).emit(&self.client, &self.spec.path);
        }
    }
}
