//! Decides when to send a heartbeat (a `ping` request), and when a `sync`.
//!
//! Heartbeats keep an idle session alive. But only the leader expires sessions, and a follower that
//! is cut off from it still answers reads and heartbeats for `syncLimit` ticks. So a client with
//! guards, such as held locks, also sends a `sync` periodically. A cut-off follower cannot answer
//! it, nor any later request, because replies keep their order.

use super::{Liveness, ProofRule};
use crate::Instant;

/// Guards count as lost some time before the session can expire. By default, this *margin* is a
/// quarter of the session timeout.
///
/// A follower may answer a heartbeat, and fail before it reports that to the leader. The leader
/// then counts the timeout from the previous heartbeat. So heartbeats must be at most one margin
/// apart. The Java client's interval, a third of the timeout, would be too long.
pub(super) const PINGS_PER_TIMEOUT: u64 = 4;

/// The client can be sure only that its last answered `sync` reached the leader. The follower may
/// be cut off up to one `sync` interval later. It may then keep answering for up to one more, until
/// the next `sync` blocks it. The margin must cover both intervals, so `sync`s are twice as
/// frequent as heartbeats.
const SYNCS_PER_TIMEOUT: u64 = 2 * PINGS_PER_TIMEOUT;

impl Liveness {
    /// Returns `None` without a connection (`contact`), or if a heartbeat already waits to be sent.
    #[inline]
    pub(crate) fn ping_at(&self) -> Option<Instant> {
        self.contact()
            .filter(|contact| !contact.is_ping_due)
            .map(|contact| contact.last_sent.plus_nanos(self.timeout / PINGS_PER_TIMEOUT))
    }

    #[inline]
    pub(crate) fn sync_at(&self) -> Option<Instant> {
        #[cfg(feature = "test-hooks")]
        if self.skips_syncs {
            return None;
        }
        let contact = self.contact()?;
        // `proof` says which replies on this connection confirm that the session is alive.
        let is_needed = match contact.proof {
            ProofRule::Replies => self.has_guards,
            // The last `sync` was throttled. No reply counts until a `sync` or a write succeeds.
            ProofRule::Throttled => true,
            // On ClickHouse Keeper (`PingsAndWrites`), pings already reach the leader. The other
            // two rules are for a read-only server, which has no leader to ask.
            ProofRule::PingsAndWrites | ProofRule::ReadOnly | ProofRule::Local => false,
        };
        is_needed.then(|| contact.last_leader_check.plus_nanos(self.timeout / SYNCS_PER_TIMEOUT))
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
