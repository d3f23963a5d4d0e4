//! Computes until when the session is certainly alive, and the deadlines that follow from that.
//!
//! If a message sent at time T is answered, the server heard from the client at T or later. The
//! reply *confirms* the session: it lasts until at least T plus the session timeout. Guards, such
//! as held locks, count as lost a safety *margin* before that.
//!
//! But only the leader expires sessions, and a follower that is cut off from it still answers reads
//! and heartbeats for `syncLimit` ticks. So a client with guards sends a `sync` periodically. Such
//! a follower cannot answer it, nor any later request, because replies keep their order.
//!
//! With a session timeout of 12 s and the default margin, the deadlines after the last answered
//! message are:
//!
//! | time | deadline |
//! |---|---|
//! | 3 s | `ping_at`: send a heartbeat |
//! | 8 s | `leave_at`: leave the silent server (with guards, at 7 s or earlier) |
//! | 9 s | `valid_until`: guards are lost |
//! | 12 s | `earliest_expiry`: the leader may expire the session |
//!
//! Durations are `u64` nanoseconds, which are cheaper to divide than a `Duration`. The event loop
//! asks for the deadlines in every turn.

mod contact;
#[cfg(test)]
mod tests;

use core::time::Duration;

use super::{link::time_left::TimeLeft, loss::MIN_LATENESS};
use crate::{Config, Instant, code::ErrorCode};
pub(super) use contact::{Contact, Message, ProofRule};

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
    /// `Contact` records the traffic. Its [`ProofRule`] says which replies confirm the session.
    Connected(Contact),
    Suspended {
        since: Instant,
        #[cfg_attr(not(feature = "recipes"), allow(dead_code, reason = "only guards ask why"))]
        cause: Lapse,
    },
}

/// Tracks until when the session is certainly alive, and derives the connection's deadlines.
#[derive(Debug)]
pub(super) struct Liveness {
    state: State,
    /// The session timeout.
    timeout: u64,
    /// How much earlier than `earliest_expiry` guards end. See [`Config::validity_margin`].
    margin: u64,
    /// The send time of the latest message whose reply confirmed the session.
    confirmed: Option<Instant>,
    /// How long the last connection took to become ready.
    connect_time: u64,
    /// Whether guards end at [`valid_until`](Self::valid_until).
    pub(super) has_guards: bool,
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
            has_guards: false,
            #[cfg(feature = "test-hooks")]
            skips_syncs: false,
        };
        let timeout = config.credentials.as_ref().map_or(config.session_timeout, |ticket| ticket.timeout);
        liveness.set_timeout(config, timeout);
        liveness
    }

    /// A follower reports heartbeats to the leader only every half tick, and may fail before it has
    /// reported the last one. The leader then counts the timeout from the heartbeat before. So the
    /// default margin is one heartbeat interval: a quarter of the timeout.
    pub(super) fn set_timeout(&mut self, config: &Config, timeout: Duration) {
        self.timeout = nanos(timeout);
        self.margin = config.validity_margin.map_or(self.timeout / 4, nanos);
    }

    /// Notes that a server has accepted the connect request that was sent at `sent`.
    pub(super) fn handle_handshake(&mut self, sent: Instant, proof: ProofRule) {
        if proof != ProofRule::ReadOnly {
            self.confirmed = self.confirmed.max(Some(sent));
        }
    }

    pub(super) fn handle_ready(&mut self, contact: Contact, connect_time: Duration) {
        self.connect_time = nanos(connect_time);
        self.state = State::Connected(contact);
    }

    /// Records the duration of a handshake in which the server refused the session, as the estimate
    /// for the next connection.
    pub(super) fn handle_refusal(&mut self, connect_time: Duration) {
        self.connect_time = nanos(connect_time);
    }

    /// Returns whether the session is already confirmed as of `sent`, so that a successful reply
    /// can skip `handle_reply`. That is common, because all requests of a batch have the same
    /// `sent`. After a throttled `sync`, `handle_reply` must see every reply.
    #[inline]
    pub(super) fn has_confirmed(&self, sent: Instant) -> bool {
        self.confirmed >= Some(sent) && self.contact().is_some_and(|contact| contact.proof != ProofRule::Throttled)
    }

    #[inline]
    pub(super) fn handle_reply(&mut self, message: Message, error: ErrorCode, sent: Instant) {
        let Some(contact) = self.contact_mut() else { return };
        let proves_session_alive = contact.handle_reply(message, error);
        if proves_session_alive {
            self.confirmed = self.confirmed.max(Some(sent));
        }
    }

    /// Records the start of an outage. Further calls in the same outage change nothing.
    pub(super) fn handle_disconnected(&mut self, now: Instant, cause: Lapse) {
        if self.suspended_at().is_none() {
            self.state = State::Suspended { since: now, cause };
        }
    }

    pub(super) fn handle_end(&mut self) {
        self.state = State::Unconnected;
        self.confirmed = None;
    }

    /// Postpones `leave_at` if the event loop is late with a heartbeat, because the server's answer
    /// will be equally late. Uses at most half of the time that the session has left. The other
    /// half is for reaching another server.
    #[cold]
    pub(super) fn handle_late_driver(&mut self, now: Instant) {
        let (Some(ping), Some(leave), Some(expiry)) = (self.ping_at(), self.leave_at(), self.earliest_expiry()) else {
            return;
        };
        let late = now.saturating_since(ping);
        let Some(contact) = self.contact_mut() else { return };
        if late >= MIN_LATENESS && contact.pings_in_flight.is_empty() {
            let halfway_to_expiry = now + expiry.saturating_since(now) / 2;
            contact.grace_until = (leave + late).min(halfway_to_expiry);
        }
    }

    /// Makes a heartbeat and a `sync` due if it is time. Returns whether a heartbeat became due,
    /// which means that the connection is idle.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> bool {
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

    /// Returns when guards are lost while the connection is open. This is `valid_until`, but with a
    /// margin of at most half the timeout, so that a heartbeat can be answered in time.
    pub(super) fn lapses_at(&self) -> Option<Instant> {
        Some(self.confirmed?.plus_nanos(self.timeout - self.margin.min(self.timeout / 2)))
    }

    /// Returns what keeps [`valid_until`](Self::valid_until) from advancing.
    #[cfg(any(feature = "recipes", test))]
    pub(super) fn why_unconfirmed(&self) -> Lapse {
        match &self.state {
            State::Suspended { cause, .. } => *cause,
            State::Unconnected => Lapse::Disconnected,
            State::Connected(contact) => match contact.proof {
                ProofRule::Throttled => Lapse::Throttled,
                ProofRule::ReadOnly => Lapse::ReadOnly,
                ProofRule::Replies | ProofRule::PingsAndWrites | ProofRule::Local => Lapse::Late,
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

    /// Returns when the next `sync` is due: every eighth of the timeout.
    ///
    /// The default margin (a quarter) has to cover two such intervals. A follower that is cut off
    /// may not have reported the last interval to the leader, and keeps answering until the next
    /// `sync`.
    #[inline]
    pub(super) fn sync_at(&self) -> Option<Instant> {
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
        is_needed.then(|| contact.last_leader_check.plus_nanos(self.timeout / 8))
    }

    /// Returns for how long a server may be silent: two thirds of the timeout. A margin above the
    /// default ends guards earlier, so its excess over the default is subtracted.
    #[inline]
    pub(super) fn max_silence_nanos(&self) -> u64 {
        let default_margin = self.timeout / 4;
        let capped_margin = self.margin.min(self.timeout / 2);
        let excess_margin = capped_margin.saturating_sub(default_margin);
        self.timeout.saturating_mul(2) / 3 - excess_margin
    }

    /// Returns when to leave a silent server: normally after `max_silence_nanos`.
    #[inline]
    pub(super) fn leave_at(&self) -> Option<Instant> {
        let contact = self.contact()?;
        let usual = contact.silent_since().plus_nanos(self.max_silence_nanos());
        let at = self.leave_to_save_guards_at(contact).map_or(usual, |early| early.min(usual));
        Some(at.max(contact.grace_until))
    }

    /// Returns when to leave a silent server in order to reach another one before guards are lost.
    /// With a 12 s timeout and a connect time of 0.5 s, it reserves 3 s, and so leaves at 6 s. It
    /// never leaves before 4 s, so that the server can answer the heartbeat sent at 3 s.
    #[inline]
    fn leave_to_save_guards_at(&self, contact: &Contact) -> Option<Instant> {
        if !self.has_guards || !contact.has_other_address {
            return None;
        }
        let time_to_move = Duration::from_nanos(self.timeout / 6) + self.connect_time() * 2;
        let not_before = contact.silent_since().plus_nanos(self.timeout / 3);
        Some((self.lapses_at()? - time_to_move).max(not_before))
    }

    #[inline]
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let leave = self.leave_at()?;
        Some(leave.min(self.ping_at().unwrap_or(leave)).min(self.sync_at().unwrap_or(leave)))
    }

    /// Returns how much time is left for reconnect attempts, if a server may still have the
    /// session.
    pub(super) fn time_left(&self, now: Instant) -> Option<TimeLeft> {
        let lost = self.suspended_at().unwrap_or(now);
        let time_left = TimeLeft::new(Duration::from_nanos(self.timeout), self.confirmed, lost, now)?;
        let until_guards_end = match self.valid_until() {
            Some(end) if self.has_guards && now < end => Some(end.saturating_since(now)),
            Some(_) | None => None,
        };
        Some(time_left.with_guards(until_guards_end))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
