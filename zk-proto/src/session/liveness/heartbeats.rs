//! Decides when to send a heartbeat, and when a `sync`.
//!
//! Heartbeats keep an idle session alive. But only the leader expires sessions, and a follower that
//! is cut off from it still answers reads and heartbeats for `syncLimit` ticks. So a client with
//! guards, such as held locks, also sends a `sync` periodically. Such a follower cannot answer it,
//! nor any later request, because replies keep their order.

use super::{Liveness, ProofRule};
use crate::Instant;

/// By default, guards end a quarter of the timeout before the session. This margin has to cover one
/// heartbeat interval, so Java's three heartbeats would be too few.
pub(super) const PINGS_PER_TIMEOUT: u64 = 4;

/// The margin has to cover two `sync` intervals. A follower that is cut off may not have reported
/// the last interval to the leader, and keeps answering until the next `sync`.
const SYNCS_PER_TIMEOUT: u64 = 2 * PINGS_PER_TIMEOUT;

impl Liveness {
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
        let is_needed = match contact.proof {
            ProofRule::Replies => self.has_guards,
            // The server has throttled the last `sync`, so retry it.
            ProofRule::Throttled => true,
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
            contact.last_leader_check = now;
        }
        is_ping_due
    }
}
