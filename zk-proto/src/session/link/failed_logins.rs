//! Lets the session expire if the client's SASL logins keep failing.
//!
//! Suppose that a lock holder reconnects after its Kerberos ticket has expired. Each handshake
//! renews the session, but the login then fails. The client cannot delete its lock node, and the
//! session never expires. So once logins have failed for a whole session timeout, the client stops
//! dialling until the servers have expired the session.
//!
//! The client does not declare the expiry itself, because it would then start a new session while
//! the old one's ephemeral nodes still exist.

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
    /// Records a link that ends because its login failed. Once the failures span a session timeout,
    /// returns a back-off that is long enough for the servers to expire the session.
    pub(super) fn backoff_after_failed_login(&mut self, cause: &DisconnectReason) -> Option<Duration> {
        let Phase::Sasl { handshake, .. } = &self.phase else { return None };
        // `Deferred` means that the client's own SASL mechanism did not produce a token in time.
        let has_login_failed = matches!(cause, DisconnectReason::Sasl(_) | DisconnectReason::Deferred);
        // A read-only server is cut off from the leader, so it cannot renew a session.
        let has_renewed_session = !handshake.read_only;
        if !has_login_failed || !has_renewed_session || !self.may_block_others_forever() {
            return None;
        }
        // For 1.5 session timeouts after the disconnect, even if handshakes succeed, the client
        // shortens its attempts to save the session. A login may then fail just for being slow, so
        // the failure does not count.
        let are_attempts_shortened = self.liveness.time_left(self.now).is_some();
        if are_attempts_shortened {
            return None;
        }

        let timeout = self.timeout();
        // A gap of more than a session timeout between two logins was an outage, and begins a new
        // series.
        let series = self.failed_logins.take().filter(|series| handshake.sent_at < series.last + timeout);
        let first = series.map_or(self.now, |series| series.first);
        self.failed_logins = Some(Box::new(FailedLogins { first, last: self.now }));
        let has_failed_for_a_timeout = self.now >= first + timeout;
        // Servers expire a session up to one tick after its timeout, so wait for both.
        has_failed_for_a_timeout.then(|| timeout + MAX_SERVER_TICK.of(timeout))
    }

    /// Returns whether the session may own ephemeral nodes, and would never give up by itself.
    fn may_block_others_forever(&self) -> bool {
        // `credentials` are the id and password of a session that another process has opened.
        let is_taken_over = self.config.credentials.is_some();
        let was_established = self.state != State::Connecting || is_taken_over;
        was_established && self.may_have_ephemerals() && self.config.give_up_after.is_none()
    }
}
