//! Tells the holder of a lock until when it may rely on the session.
//!
//! Only a reply can confirm the session (see `liveness`). Other incoming bytes do not show that the
//! server hears the client.

use alloc::sync::Arc;
use core::{mem, time::Duration};

use super::{Lapse, Session, State, loss::is_program_stalled};
use crate::Instant;

/// How long the session's latest confirmation lasts, for a holder's timers.
/// [`Session::may_hold`] decides whether the holder may work.
///
/// Suppose that the session timeout is 10 s, the [margin](crate::Config::validity_margin) is 1 s,
/// and the last confirming request was sent at 0 s. The session may expire at 10 s, so guards lapse
/// at 9 s. With a margin of 9 s, they would lapse at 1 s, before the next heartbeat of a healthy
/// connection. So while the session is connected, it caps the margin at half the timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Validity {
    /// When the latest request was sent whose reply confirmed the session, or an earlier time if the
    /// holder's [proof](crate::Config::quorum_proofs) is older. The session may expire one
    /// [timeout](Session::timeout) later.
    pub confirmed_at: Instant,
    /// When that confirmation lapses in the current state.
    pub lapses_at: Instant,
    /// When it lapses if the session stays connected. That is later than `valid_until` only
    /// with a margin above half the timeout.
    pub connected_lapses_at: Instant,
    /// When a holder must stop after a disconnect. It stays fixed until the reconnect is complete.
    pub valid_until: Instant,
}

impl<T, W: Clone> Session<T, W> {
    /// Sets whether the program holds a lock, leadership or the like. Set it when your node has
    /// become the first, and ask [`may_hold`](Self::may_hold) before each piece of work.
    ///
    /// A server that is cut off from the others still answers heartbeats, while they expire the
    /// session. So a holder's session:
    ///
    /// * sends a `sync` every eighth of the timeout, which a follower without a leader cannot answer;
    /// * is valid only with a recent [proof](crate::Config::quorum_proofs), which a leader without a
    ///   quorum cannot give. After a long wait for the lock, the first proof takes a round trip;
    /// * leaves a silent server in time to reach another one before the lock lapses.
    ///
    /// The setting outlasts [`renew`](Self::renew). The example `bare_lock` has a complete lock.
    pub fn set_holding(&mut self, is_holding: bool) {
        if self.validity().is_some_and(|validity| validity.lapses_at <= self.now) {
            self.handle_lapse();
        }
        self.set_has_guards(is_holding);
        self.set_relies_on_proofs(is_holding);
    }

    /// Returns whether a [holder](Self::set_holding) may rely on the session at `now`. Except on
    /// ClickHouse Keeper, it may during a short outage. It never may without `set_holding`, or once a
    /// close has begun.
    ///
    /// This says nothing about your node, which another client may delete. Watch it, and read it
    /// again on each new connection.
    pub fn may_hold(&self, now: Instant) -> bool {
        let Some(validity) = self.validity() else { return false };
        let end = match self.state {
            State::Connected { read_only: false, .. } => validity.lapses_at,
            State::Suspended { .. } => validity.valid_until,
            State::Connected { read_only: true, .. } | State::Connecting | State::PresumedLost | State::Ended(_) => {
                return false;
            }
        };
        now < end && self.is_ever_proven() && !self.is_close_requested()
    }

    /// Returns how long the latest confirmation lasts. `None` before a server has confirmed the
    /// session, and after its end.
    #[inline]
    pub fn validity(&self) -> Option<Validity> {
        let confirmed_at = self.liveness.proven()?;
        let connected_lapses_at = self.liveness.connected_lapse_deadline()?;
        let latest = self.liveness.valid_until()?;
        let (lapses_at, valid_until) = match self.state {
            // A handshake confirms the session, but the authentication may last beyond the time that
            // `Suspended` has reported. A guard that began since then may have an older proof.
            State::Suspended { valid_until: reported, .. } => (latest, latest.min(reported)),
            State::PresumedLost => (latest, latest),
            State::Connecting | State::Connected { .. } | State::Ended(_) => (connected_lapses_at, latest),
        };
        Some(Validity { confirmed_at, lapses_at, connected_lapses_at, valid_until })
    }

    /// Returns why the session is not confirmed at `now`, which may be later than the last time
    /// that the loop passed in. Call it at a lapse, because a reconnect changes the answer.
    pub fn lapse_cause(&self, now: Instant) -> Lapse {
        let confirmed = self.liveness.proven().unwrap_or(now);
        // A driver that runs late sends its heartbeats late. If that explains most of the silence,
        // blame the program.
        let past_lateness = self.history.lateness_since(confirmed);
        let current_lateness = self.driver_lateness(now);
        let total_lateness = past_lateness + current_lateness;
        let silence = now.saturating_since(confirmed);
        let is_stalled = is_program_stalled(total_lateness, silence, self.timeout());
        if is_stalled { Lapse::Late } else { self.liveness.why_unconfirmed() }
    }

    /// Changes [`Config::validity_margin`](crate::Config::validity_margin).
    pub fn set_validity_margin(&mut self, margin: Duration) {
        Arc::make_mut(&mut self.config).validity_margin = Some(margin);
        self.liveness.set_timeout(&self.config, self.timeout());
    }

    /// The part of `set_holding` without proofs. A client sets the two parts separately: a barrier
    /// needs only this one, and a leader that may recover from a lapse only the other.
    pub(crate) fn set_has_guards(&mut self, has_guards: bool) {
        self.liveness.has_guards = has_guards;
    }

    /// Notes that all guards have lapsed, so that the session no longer has any.
    pub(crate) fn handle_lapse(&mut self) {
        let had_guards = mem::take(&mut self.liveness.has_guards);
        if let Some(contact) = self.liveness.contact_mut() {
            contact.has_lost_guards |= had_guards;
        }
    }
}
