//! Decides when to leave a server that has stopped answering.
//!
//! The client needs time to reach another server before the session expires. Guards, such as held
//! locks, *lapse* (count as lost) a safety *margin* before that, so a client with guards leaves
//! earlier. With a 12 s timeout, the default margin and connects of 0.5 s:
//!
//! | silence | event |
//! |---|---|
//! | 3 s | the client sends a heartbeat |
//! | 6 s | it leaves, if it has guards and another address to try |
//! | 8 s | it leaves otherwise |
//! | 9 s | guards lapse |
//! | 12 s | the session may expire |

use core::time::Duration;

use super::{Contact, Liveness};
use crate::{Instant, session::loss::MIN_LATENESS};

impl Liveness {
    /// Returns when to leave. `handle_late_driver` can postpone that, by setting `grace_until`.
    #[inline]
    pub(crate) fn leave_at(&self) -> Option<Instant> {
        let contact = self.contact()?;
        let usual = contact.silent_since().plus_nanos(self.max_silence_nanos());
        let at = self.leave_to_save_guards_at(contact).map_or(usual, |early| early.min(usual));
        Some(at.max(contact.grace_until))
    }

    /// Returns for how long a server may be silent: normally two thirds of the timeout. A margin
    /// above the default makes guards lapse earlier, and shortens this by the same amount.
    #[inline]
    pub(crate) fn max_silence_nanos(&self) -> u64 {
        let excess_margin = self.capped_margin_nanos().saturating_sub(self.default_margin_nanos());
        // Cannot underflow: the margin is capped at half the timeout.
        self.timeout_nanos.saturating_mul(2) / 3 - excess_margin
    }

    /// Returns when to leave a silent server in order to reach another one before guards are lost.
    #[inline]
    fn leave_to_save_guards_at(&self, contact: &Contact) -> Option<Instant> {
        if !self.has_guards || !contact.has_other_address {
            return None;
        }
        // Allow for two connects and some slack. In the table, that is 9 s - 1 s - 2 s = 6 s.
        let slack = Duration::from_nanos(self.timeout_nanos / 6);
        let time_to_move = slack + self.connect_time() * 2;
        // Give the server time to answer the heartbeat, which is sent at a quarter of the timeout.
        let not_before = contact.silent_since().plus_nanos(self.timeout_nanos / 3);
        Some((self.connected_lapse_deadline()? - time_to_move).max(not_before))
    }

    /// If the driver (the I/O loop) sends a heartbeat late, the answer is equally late, so this
    /// postpones `leave_at`. It keeps half of the session's remaining time to reach another server.
    #[cold]
    pub(crate) fn handle_late_driver(&mut self, now: Instant) {
        let (Some(ping_at), Some(leave_at), Some(expiry)) = (self.ping_at(), self.leave_at(), self.earliest_expiry())
        else {
            return;
        };
        let delay = now.saturating_since(ping_at);
        let Some(contact) = self.contact_mut() else { return };
        // If an earlier ping is unanswered, the silence is not the driver's fault.
        if delay >= MIN_LATENESS && contact.pings_in_flight.is_empty() {
            let halfway_to_expiry = now + expiry.saturating_since(now) / 2;
            contact.grace_until = (leave_at + delay).min(halfway_to_expiry);
        }
    }
}
