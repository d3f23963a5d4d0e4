//! Decides when to send a heartbeat (a `ping` request), and when a `sync`.
//!
//! Heartbeats keep an idle session alive. But only the leader expires sessions, and a follower that
//! is cut off from it still answers reads and heartbeats for `syncLimit` ticks. So a client with
//! guards, such as held locks, also sends a `sync` periodically. A cut-off follower cannot answer
//! it, nor any later request, because replies keep their order.

use super::{ConfirmedBy, Liveness};
use crate::Instant;

/// How many heartbeats an idle client sends per session timeout.
///
/// Guards count as lost a *margin* before the session can expire, by default a quarter of the
/// timeout. A follower may answer a heartbeat, and fail before it reports that to the leader. The
/// leader then counts the timeout from the previous heartbeat. So heartbeats must be at most one
/// margin apart. The Java client's interval, a third of the timeout, would be too long.
pub(super) const PINGS_PER_TIMEOUT: u64 = 4;

/// How many `sync`s a client with guards sends per session timeout.
///
/// A follower reports its clients' activity to the leader only periodically. So the client can
/// overestimate the session's life by two `sync` intervals, which must fit into the margin. With a
/// timeout of 12 s and a margin of 3 s:
///
/// * 0 s: the follower reports the client, so the leader expires the session at 12 s.
/// * 1.5 s: the follower answers a `sync`, and is then cut off. It still answers reads.
/// * 3 s: the follower cannot answer the next `sync`, so replies stop. The client expects expiry by
///   3 + 12 = 15 s, and gives up its guards one margin earlier: by 12 s, just in time.
const SYNCS_PER_TIMEOUT: u64 = 2 * PINGS_PER_TIMEOUT;

impl Liveness {
    /// Returns `None` without a connection, or if a heartbeat already waits to be sent.
    #[inline]
    pub(crate) fn ping_at(&self) -> Option<Instant> {
        self.contact()
            .filter(|contact| !contact.is_ping_due)
            .map(|contact| contact.last_sent.plus_nanos(self.timeout_nanos / PINGS_PER_TIMEOUT))
    }

    #[inline]
    pub(crate) fn sync_at(&self) -> Option<Instant> {
        #[cfg(feature = "test-hooks")]
        if self.skips_syncs {
            return None;
        }
        let contact = self.contact()?;
        // `confirmed_by` says which replies prove that the session is alive.
        let is_needed = match contact.confirmed_by {
            ConfirmedBy::AnyReply => self.has_guards,
            // The server has throttled a `sync`. Reads and pings prove nothing until one succeeds.
            ConfirmedBy::SyncOrWrite => true,
            // On ClickHouse Keeper, pings already reach the leader.
            ConfirmedBy::PingOrWrite => false,
            // A read-only server has no leader to ask.
            ConfirmedBy::Nothing | ConfirmedBy::AnyLocalReply => false,
        };
        is_needed.then(|| contact.last_leader_check.plus_nanos(self.timeout_nanos / SYNCS_PER_TIMEOUT))
    }

    /// Makes a heartbeat and a `sync` due if it is time. Returns whether a heartbeat became due,
    /// which means that the connection is idle.
    pub(crate) fn handle_timeout(&mut self, now: Instant) -> bool {
        let is_ping_due = self.ping_at().is_some_and(|at| at <= now);
        let is_sync_due = self.sync_at().is_some_and(|at| at <= now);
        let Some(contact) = self.contact_mut() else { return false };
        contact.is_ping_due |= is_ping_due;
        if is_sync_due {
            contact.is_sync_due = true;
            // The next `sync` is timed from here, not from the reply.
            contact.last_leader_check = now;
        }
        is_ping_due
    }
}
