//! Whether the session is certainly alive, and until when.
//!
//! A server heard from the client no earlier than the latest answered message was sent, and keeps
//! the session for one timeout from then. Heartbeats, the periodic `sync` of a *holder* (a client
//! with a lock or another guard), leaving a silent server and the pace of dials all take their
//! deadlines from here.
//!
//! A follower that is cut off answers reads and heartbeats for `syncLimit` ticks, while the leader
//! can expire the session. It cannot answer a `sync`, and replies keep their order. So after a
//! `sync` it is silent, and [`Liveness::valid_until`] stops advancing.
//!
//! Durations are nanoseconds, because every turn of the loop divides them.

mod contact;
#[cfg(test)]
mod tests;

use core::time::Duration;

use super::{link::remainder::Remainder, loss::LATE};
use crate::{Config, Instant, code::ErrorCode};
pub(super) use contact::{Contact, Message, Proof};

/// Why no server confirmed the session before its [`valid_until`](super::Session::valid_until), so
/// that guards were lost. The session itself may have survived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum Lapse {
    /// The connection ended, and no server resumed the session in time.
    #[error("no server could be reached in time")]
    Disconnected,
    /// The server stopped answering, as it does after a `sync` while its leader is stalled. No
    /// other server resumed the session in time.
    #[error("no server could be reached in time: the server, its leader or the network has stalled")]
    Stalled,
    /// The server throttled the requests that show that it reaches its leader.
    #[error("the server is overloaded, and has throttled each sync with its leader")]
    Throttled,
    /// The server has no quorum.
    #[error("the server is read-only, and cannot confirm the session")]
    ReadOnly,
    /// The client did not run, or replies were late on an open connection.
    #[error("replies came too late: the connection or the server is too slow, or the program was paused")]
    Late,
}

#[derive(Debug)]
enum State {
    /// No connection has served the session.
    Unconnected,
    Connected(Contact),
    Suspended {
        since: Instant,
        #[cfg_attr(not(feature = "recipes"), allow(dead_code, reason = "only guards ask why"))]
        was_silent: bool,
    },
}

/// Tracks until when the session is certainly alive, and derives the connection's deadlines.
#[derive(Debug)]
pub(super) struct Liveness {
    state: State,
    /// The session timeout.
    timeout: u64,
    /// See [`Config::validity_margin`].
    margin: u64,
    /// When the latest message was sent whose answer proves that the session was alive.
    confirmed: Option<Instant>,
    /// How long the last connection took to become ready.
    connect_time: u64,
    /// Whether guards end at [`valid_until`](Self::valid_until).
    pub(super) has_holders: bool,
    #[cfg(feature = "test-hooks")]
    pub(super) skips_syncs: bool,
}

impl Liveness {
    pub(super) fn new(config: &Config) -> Self {
        let mut liveness = Self {
            state: State::Unconnected,
            timeout: 0,
            margin: 0,
            confirmed: None,
            connect_time: 0,
            has_holders: false,
            #[cfg(feature = "test-hooks")]
            skips_syncs: false,
        };
        liveness
            .set_timeout(config, config.credentials.as_ref().map_or(config.session_timeout, |ticket| ticket.timeout));
        liveness
    }

    /// Sets the session timeout and the margin.
    ///
    /// Followers forward heartbeats to the leader only every half tick, and may fail before. The
    /// leader then counts from the previous one, so the default margin is the time between two.
    pub(super) fn set_timeout(&mut self, config: &Config, timeout: Duration) {
        self.timeout = nanos(timeout);
        self.margin = config.validity_margin.map_or(self.timeout / 4, nanos);
    }

    /// Notes that a server has accepted the connect request that was sent at `sent`.
    pub(super) fn handle_handshake(&mut self, sent: Instant, proof: Proof) {
        if proof != Proof::ReadOnly {
            self.confirmed = self.confirmed.max(Some(sent));
        }
    }

    pub(super) fn handle_ready(&mut self, contact: Contact, connect_time: Duration) {
        self.connect_time = nanos(connect_time);
        self.state = State::Connected(contact);
    }

    /// Notes how long it took to learn that the session has expired. The next one needs as long.
    pub(super) fn handle_refusal(&mut self, connect_time: Duration) {
        self.connect_time = nanos(connect_time);
    }

    /// Returns whether the successful answer to a message that was sent at `sent` shows nothing
    /// new. Often many were sent at the same time.
    #[inline]
    pub(super) fn has_confirmed(&self, sent: Instant) -> bool {
        self.confirmed >= Some(sent) && self.contact().is_some_and(|contact| contact.proof != Proof::Throttled)
    }

    /// Notes the answer to a message that was sent at `sent`.
    #[inline]
    pub(super) fn handle_reply(&mut self, message: Message, error: ErrorCode, sent: Instant) {
        if self.contact_mut().is_some_and(|contact| contact.handle_reply(message, error)) {
            self.confirmed = self.confirmed.max(Some(sent));
        }
    }

    /// Notes that the session has no connection, unless that is known.
    pub(super) fn handle_disconnected(&mut self, now: Instant, was_silent: bool) {
        if self.suspended_at().is_none() {
            self.state = State::Suspended { since: now, was_silent };
        }
    }

    pub(super) fn handle_end(&mut self) {
        self.state = State::Unconnected;
        self.confirmed = None;
    }

    /// Gives the server as much more time as the driver is late with a heartbeat, but at most half
    /// of what the session has left. The other half is for reaching another server.
    #[cold]
    pub(super) fn handle_late_driver(&mut self, now: Instant) {
        let (Some(ping), Some(leave), Some(expiry)) = (self.ping_at(), self.leave_at(), self.earliest_expiry()) else {
            return;
        };
        let late = now.saturating_since(ping);
        if let Some(contact) = self.contact_mut().filter(|contact| late >= LATE && contact.pings_in_flight.is_empty()) {
            contact.grace_until = (leave + late).min(now + expiry.saturating_since(now) / 2);
        }
    }

    /// Makes a heartbeat and a `sync` due if it is time. Returns whether the connection is idle.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> bool {
        let [pings, syncs] = [self.ping_at(), self.sync_at()].map(|at| at.is_some_and(|at| at <= now));
        let Some(contact) = self.contact_mut() else { return false };
        contact.is_ping_due |= pings;
        if syncs {
            contact.is_sync_due = true;
            contact.last_leader_check = now;
        }
        pings
    }

    #[inline]
    pub(super) fn contact(&self) -> Option<&Contact> {
        if let State::Connected(contact) = &self.state { Some(contact) } else { None }
    }

    #[inline]
    pub(super) fn contact_mut(&mut self) -> Option<&mut Contact> {
        if let State::Connected(contact) = &mut self.state { Some(contact) } else { None }
    }

    pub(super) fn confirmed(&self) -> Option<Instant> {
        self.confirmed
    }

    pub(super) fn suspended_at(&self) -> Option<Instant> {
        if let State::Suspended { since, .. } = self.state { Some(since) } else { None }
    }

    pub(super) fn connect_time(&self) -> Duration {
        Duration::from_nanos(self.connect_time)
    }

    /// Returns when a leader that has heard of every answered message may expire the session.
    pub(super) fn earliest_expiry(&self) -> Option<Instant> {
        Some(self.confirmed?.plus_nanos(self.timeout))
    }

    /// Returns until when no server can have expired the session.
    pub(super) fn valid_until(&self) -> Option<Instant> {
        Some(self.confirmed?.plus_nanos(self.timeout.saturating_sub(self.margin)))
    }

    /// Returns when holders give up on an open connection: at [`valid_until`](Self::valid_until),
    /// but with time for a heartbeat's reply.
    pub(super) fn lapses_at(&self) -> Option<Instant> {
        Some(self.confirmed?.plus_nanos(self.timeout - self.margin.min(self.timeout / 2)))
    }

    /// Returns what keeps [`valid_until`](Self::valid_until) from advancing.
    #[cfg(any(feature = "recipes", test))]
    pub(super) fn why_unconfirmed(&self) -> Lapse {
        match &self.state {
            State::Suspended { was_silent: true, .. } => Lapse::Stalled,
            State::Suspended { .. } | State::Unconnected => Lapse::Disconnected,
            State::Connected(contact) => match contact.proof {
                Proof::Throttled => Lapse::Throttled,
                Proof::ReadOnly => Lapse::ReadOnly,
                Proof::Replies | Proof::PingsAndWrites | Proof::Local => Lapse::Late,
            },
        }
    }

    /// Returns when the next heartbeat is due: a quarter of the timeout after the last message.
    /// Java waits a third, which the default margin would not cover.
    #[inline]
    pub(super) fn ping_at(&self) -> Option<Instant> {
        self.contact()
            .filter(|contact| !contact.is_ping_due)
            .map(|contact| contact.last_sent.plus_nanos(self.timeout / 4))
    }

    /// Returns when the next `sync` is due. The default margin covers two intervals: one that the
    /// follower may not have reported, and one until it falls silent.
    #[inline]
    pub(super) fn sync_at(&self) -> Option<Instant> {
        #[cfg(feature = "test-hooks")]
        if self.skips_syncs {
            return None;
        }
        let contact = self.contact()?;
        let is_needed = contact.proof == Proof::Throttled || (contact.proof == Proof::Replies && self.has_holders);
        is_needed.then(|| contact.last_leader_check.plus_nanos(self.timeout / 8))
    }

    /// Returns for how long a server may be silent: two thirds of the timeout, and as much less as
    /// a larger margin makes guards give up earlier.
    #[inline]
    pub(super) fn silence_nanos(&self) -> u64 {
        self.timeout.saturating_mul(2) / 3 - self.margin.min(self.timeout / 2).saturating_sub(self.timeout / 4)
    }

    /// Returns when to leave a silent server. A holder that knows another one leaves in time to
    /// connect twice and have a sixth of the timeout left, but waits for a third in any case.
    #[inline]
    pub(super) fn leave_at(&self) -> Option<Instant> {
        let contact = self.contact()?;
        let since = contact.silent_since();
        let mut at = since.plus_nanos(self.silence_nanos());
        if let Some(lapse) = (self.has_holders && contact.has_other_address).then(|| self.lapses_at()).flatten() {
            let for_move = Duration::from_nanos(self.timeout / 6) + self.connect_time() * 2;
            at = at.min((lapse - for_move).max(since.plus_nanos(self.timeout / 3)));
        }
        Some(at.max(contact.grace_until))
    }

    /// Returns the earliest deadline of the connection.
    #[inline]
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let leave = self.leave_at()?;
        Some(leave.min(self.ping_at().unwrap_or(leave)).min(self.sync_at().unwrap_or(leave)))
    }

    /// Returns the time that dials can share, if a server may still have the session.
    pub(super) fn remainder(&self, now: Instant) -> Option<Remainder> {
        let lost = self.suspended_at().unwrap_or(now);
        let remainder = Remainder::new(Duration::from_nanos(self.timeout), self.confirmed, lost, now)?;
        let guards_end = self.valid_until().filter(|end| self.has_holders && now < *end);
        Some(remainder.with_guards(guards_end.map(|end| end.saturating_since(now))))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
