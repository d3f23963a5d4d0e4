//! Computes until when the session is certainly alive, and the deadlines that follow from that.
//!
//! If a message sent at time T is answered, the server heard from the client at T or later. The
//! reply *confirms* the session: it should last until T plus the session timeout. But a follower
//! may fail before it tells the leader about the message. So guards, such as held locks, count as
//! lost a safety *margin* earlier.
//!
//! Only the leader expires sessions, so a reply from a server that is cut off from the leader may
//! prove nothing. [`ConfirmedBy`] therefore says which replies count: normally all, but fewer or
//! none from ClickHouse Keeper, or from a server that is overloaded or read-only.
//!
//! With a session timeout of 12 s and the default margin, the deadlines after the last answered
//! message are:
//!
//! | time | deadline |
//! |---|---|
//! | 1.5 s | `sync_at`: with guards, check that the server reaches its leader |
//! | 3 s | `ping_at`: send a heartbeat |
//! | 8 s | `leave_at`: leave the silent server, in time to reach another (earlier with guards) |
//! | 9 s | `valid_until`: guards are lost (they *lapse*) |
//! | 12 s | `earliest_expiry`: the leader may expire the session |
//!
//! Durations are `u64` nanoseconds, which are cheaper to divide than a `Duration`. The driver asks
//! for the deadlines in every turn.

mod contact;
mod heartbeats;
mod silence;
#[cfg(test)]
mod tests;

use core::time::Duration;

use super::link::time_left::TimeLeft;
use crate::{Config, Instant, code::ErrorCode};
pub(super) use contact::{ConfirmedBy, Contact, Message};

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
    /// The session has not connected yet, or has ended.
    Unconnected,
    /// The [`Contact`] has the connection's traffic times and its [`ConfirmedBy`] rule.
    Connected(Contact),
    Suspended {
        since: Instant,
        #[cfg_attr(not(feature = "recipes"), allow(dead_code, reason = "only guards ask why"))]
        cause: Lapse,
    },
}

#[derive(Debug)]
pub(super) struct Liveness {
    state: State,
    timeout_nanos: u64,
    /// How much earlier than `earliest_expiry` guards end. See [`Config::validity_margin`].
    margin_nanos: u64,
    /// The send time of the latest message whose reply confirmed the session.
    confirmed: Option<Instant>,
    /// How long the last connection took to become ready: the estimate for the next one.
    connect_nanos: u64,
    pub(super) has_guards: bool,
    /// Turns off the periodic `sync`, which checks that the server still reaches its leader.
    #[cfg(feature = "test-hooks")]
    pub(super) skips_syncs: bool,
}

impl Liveness {
    pub(super) fn new(config: &Config) -> Self {
        let mut liveness = Self {
            state: State::Unconnected,
            timeout_nanos: 0,
            margin_nanos: 0,
            confirmed: None,
            connect_nanos: 0,
            has_guards: false,
            #[cfg(feature = "test-hooks")]
            skips_syncs: false,
        };
        let resume_ticket = config.credentials.as_ref();
        let timeout = resume_ticket.map_or(config.session_timeout, |ticket| ticket.timeout);
        liveness.set_timeout(config, timeout);
        liveness
    }

    pub(super) fn set_timeout(&mut self, config: &Config, timeout: Duration) {
        self.timeout_nanos = nanos(timeout);
        self.margin_nanos = config.validity_margin.map_or(self.default_margin_nanos(), nanos);
    }

    /// A follower reports heartbeats to the leader only every half tick, and may fail before it has
    /// reported the last one. The leader then counts the timeout from the heartbeat before. So the
    /// default margin is one heartbeat interval.
    #[inline]
    fn default_margin_nanos(&self) -> u64 {
        self.timeout_nanos / heartbeats::PINGS_PER_TIMEOUT
    }

    /// Returns the margin, but at most half the timeout. With much more, guards would be lost on a
    /// healthy connection, before the next heartbeat is answered.
    #[inline]
    fn capped_margin_nanos(&self) -> u64 {
        self.margin_nanos.min(self.timeout_nanos / 2)
    }

    /// Notes that a server has accepted the connect request that was sent at `sent`.
    pub(super) fn handle_handshake(&mut self, sent: Instant, confirmed_by: ConfirmedBy) {
        if confirmed_by != ConfirmedBy::Nothing {
            self.confirmed = self.confirmed.max(Some(sent));
        }
    }

    pub(super) fn handle_ready(&mut self, contact: Contact, connect_time: Duration) {
        self.record_connect_time(connect_time);
        self.state = State::Connected(contact);
    }

    pub(super) fn record_connect_time(&mut self, connect_time: Duration) {
        self.connect_nanos = nanos(connect_time);
    }

    /// Returns whether a successful reply can skip `handle_reply`, because the session is already
    /// confirmed as of `sent`. That is common: all requests of a batch have the same `sent`.
    ///
    /// `SyncOrWrite` applies once the server has throttled a periodic `sync`. A successful reply
    /// may end that rule, so `handle_reply` must then see every reply.
    #[inline]
    pub(super) fn can_skip_reply(&self, sent: Instant) -> bool {
        self.confirmed >= Some(sent)
            && self.contact().is_some_and(|contact| contact.confirmed_by != ConfirmedBy::SyncOrWrite)
    }

    #[inline]
    pub(super) fn handle_reply(&mut self, message: Message, error: ErrorCode, sent: Instant) {
        let Some(contact) = self.contact_mut() else { return };
        let confirms_session = contact.handle_reply(message, error);
        if confirms_session {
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
        Duration::from_nanos(self.connect_nanos)
    }

    /// Returns when the session may expire, if the leader has heard of every answered message.
    pub(super) fn earliest_expiry(&self) -> Option<Instant> {
        Some(self.confirmed?.plus_nanos(self.timeout_nanos))
    }

    /// Returns until when no server can have expired the session. A disconnected client loses its
    /// guards then.
    pub(super) fn valid_until(&self) -> Option<Instant> {
        Some(self.confirmed?.plus_nanos(self.timeout_nanos.saturating_sub(self.margin_nanos)))
    }

    /// Returns when a connected client loses its guards. This equals `valid_until`, unless the
    /// margin exceeds half the timeout. It is then capped, or guards could end on a healthy
    /// connection.
    pub(super) fn connected_lapse_deadline(&self) -> Option<Instant> {
        Some(self.confirmed?.plus_nanos(self.timeout_nanos - self.capped_margin_nanos()))
    }

    /// Returns the reason to report if guards are lost now.
    #[cfg(any(feature = "recipes", test))]
    pub(super) fn why_unconfirmed(&self) -> Lapse {
        match &self.state {
            State::Suspended { cause, .. } => *cause,
            State::Unconnected => Lapse::Disconnected,
            State::Connected(contact) => match contact.confirmed_by {
                ConfirmedBy::SyncOrWrite => Lapse::Throttled,
                ConfirmedBy::Nothing => Lapse::ReadOnly,
                // Replies do count on this connection, so they must have come too late.
                ConfirmedBy::AnyReply | ConfirmedBy::PingOrWrite | ConfirmedBy::AnyLocalReply => Lapse::Late,
            },
        }
    }

    #[inline]
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let leave = self.leave_at()?;
        Some(leave.min(self.ping_at().unwrap_or(leave)).min(self.sync_at().unwrap_or(leave)))
    }

    /// Returns how much time is left for reconnect attempts, if a server may still have the
    /// session.
    pub(super) fn time_left(&self, now: Instant) -> Option<TimeLeft> {
        let outage_start = self.suspended_at().unwrap_or(now);
        let time_left = TimeLeft::new(Duration::from_nanos(self.timeout_nanos), self.confirmed, outage_start, now)?;
        let guards_end = self.valid_until().filter(|&end| self.has_guards && now < end);
        let guard_time_left = guards_end.map(|end| end.saturating_since(now));
        Some(time_left.with_guards(guard_time_left))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
