//! Lets a session expire whose client can no longer log in.
//!
//! The handshake comes before SASL, so each failed login renews the session. Its ephemeral nodes
//! would block other clients forever, and this client could not delete them. So the session stops
//! dialling until the servers have expired it.
//!
//! The session does not declare the expiry itself. The client would start a new session at once,
//! while the old session's ephemeral nodes still exist.

use alloc::boxed::Box;
use core::time::Duration;

use super::{phase::Phase, timeout_fractions::MAX_SERVER_TICK};
use crate::{
    Instant,
    session::{Session, error::DisconnectReason, event::State},
};

/// When the first and the last login of a series failed.
pub(in crate::session) struct FailedLogins {
    first: Instant,
    last: Instant,
}

impl<T, W: Clone> Session<T, W> {
    /// Records a link that ends because its login failed. Once the recorded failures span a session
    /// timeout, returns a pause that is long enough for the servers to expire the session.
    pub(super) fn backoff_after_failed_login(&mut self, cause: &DisconnectReason) -> Option<Duration> {
        let Phase::Sasl { outcome, .. } = &self.phase else { return None };
        let has_login_failed = matches!(cause, DisconnectReason::Sasl(_) | DisconnectReason::Deferred);
        // Attempts are short while the client hurries to save the session. Ignore those failures: a
        // slow login may succeed with more time.
        let has_short_time_limit = self.liveness.time_left(self.now).is_some();
        // A read-only server renews no session.
        if !has_login_failed || has_short_time_limit || outcome.read_only || !self.may_block_others_forever() {
            return None;
        }
        let timeout = self.timeout();
        // A gap of more than a session timeout between two logins was an outage, and begins a new
        // series.
        let series = self.failed_logins.take().filter(|series| outcome.sent < series.last + timeout);
        let first = series.map_or(self.now, |series| series.first);
        self.failed_logins = Some(Box::new(FailedLogins { first, last: self.now }));
        // Servers expire sessions only at the end of a tick, so wait for one tick more.
        (self.now >= first + timeout).then(|| timeout + MAX_SERVER_TICK.of(timeout))
    }

    /// Returns whether the session may own ephemeral nodes, and would never give up by itself.
    fn may_block_others_forever(&self) -> bool {
        // A session that was never connected owns no nodes, unless it resumes that of another
        // process (`credentials`).
        let is_new = self.state == State::Connecting && self.config.credentials.is_none();
        !is_new && self.may_have_ephemerals() && self.config.give_up_after.is_none()
    }
}
