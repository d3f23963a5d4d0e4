//! Accounts for heartbeats without sending them, for tests in virtual time.

use super::{
    Session,
    link::phase::Phase,
    liveness::Message,
    requests::entry::{Internal, Owner},
};
use crate::{Instant, code::ErrorCode};

impl<T, W: Clone> Session<T, W> {
    /// Returns whether the link is ready, and has nothing to send and nothing in flight.
    pub(crate) fn is_idle(&self) -> bool {
        let (Phase::Ready(ready), Some(contact)) = (&self.phase, self.liveness.contact()) else { return false };
        !ready.has_unanswered() && contact.is_idle() && !self.has_output()
    }

    /// Suspends or resumes the periodic `sync` that the session sends while the client holds a lock
    /// or a leadership.
    pub(crate) fn skip_syncs(&mut self, skips: bool) {
        self.liveness.skips_syncs = skips;
    }

    /// Returns whether the request in flight with this `xid` is a lock holder's periodic `sync`.
    pub(crate) fn is_holders_sync(&self, xid: i32) -> bool {
        let Phase::Ready(ready) = &self.phase else { return false };
        ready.in_flight.iter().any(|entry| entry.xid == xid && matches!(entry.owner, Owner::Session(Internal::Sync)))
    }

    /// Behaves as if each heartbeat up to `until` had been sent in time and answered at once.
    /// Returns their number, and when the last message was sent.
    pub(crate) fn skip_heartbeats(&mut self, until: Instant) -> (u64, Instant) {
        let (Some(next), Some(contact)) = (self.liveness.ping_at(), self.liveness.contact_mut()) else {
            return (0, self.now);
        };
        let (count, last) = contact.skip_heartbeats(next, until);
        if count > 0 {
            self.now = self.now.max(last);
            self.age_window();
            self.confirm_alive(Message::Ping, ErrorCode::Ok, last);
            // Each heartbeat has a round-trip time of zero.
            (0..count).for_each(|_| self.stats.heartbeats.record(0));
        }
        (count, last)
    }
}
