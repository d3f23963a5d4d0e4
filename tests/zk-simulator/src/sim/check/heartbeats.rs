//! Tracks which heartbeats of a session the leader has learned of.
//!
//! The leader expires sessions by the heartbeats that it knows of. The other servers answer pings
//! and reads by themselves, and report their active sessions to the leader every half tick. So a
//! session may expire although its client got an answer. That happens in two cases:
//!
//! * The server that answered lost contact with the leader before its report.
//! * The client had been silent for so long that the session expired before the report arrived.
//!
//! The client can detect neither, so the checks do not blame it for such an expiry. But a client
//! with guards must detect that its server is a deposed leader, by the lack of a proof.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use zk_proto::{Instant, SessionId};

/// The longest time until the leader has learned of a heartbeat: a generous bound for half a tick
/// (250 ms by default) plus the report's time in transit.
const REPORT_DELAY: Duration = Duration::from_millis(1_200);

/// After a silence of this share of the session timeout, the next report may come too late. With a
/// timeout of 4 s, for example, 1.4 s remain, little more than `REPORT_DELAY`.
const LONG_SILENCE_PERCENT: u32 = 65;

/// The last heartbeat of a session.
#[derive(Clone, Copy, Debug)]
struct Heartbeat {
    /// The negotiated session timeout.
    timeout: Duration,
    at: Instant,
    /// The server that got it; `None` for the handshake, which the leader itself answers.
    server: Option<usize>,
    /// When heartbeats last resumed after a long silence or a lost heartbeat. For `REPORT_DELAY`
    /// from then on, the leader may still expire the session. `Instant::ORIGIN` if there was no
    /// gap.
    resumed_at: Instant,
    /// Whether the server was cut off from the leader before it could report this heartbeat.
    is_lost: bool,
    is_at_deposed_leader: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    by_session: BTreeMap<SessionId, Heartbeat>,
    /// Servers that cannot report to the leader.
    cut_off: BTreeSet<usize>,
    /// Those of them that were cut off as the leader, and whose followers have noticed first.
    deposed: BTreeSet<usize>,
}

impl Heartbeats {
    /// Records a session that was created or resumed, by a connect request that was written at
    /// `at`.
    pub(crate) fn connected(&mut self, session: SessionId, timeout: Duration, at: Instant) {
        // A deposed leader may have answered the handshake.
        let is_lost = !self.deposed.is_empty();
        let heartbeat =
            Heartbeat { timeout, at, server: None, resumed_at: Instant::ORIGIN, is_lost, is_at_deposed_leader: false };
        self.by_session.insert(session, heartbeat);
    }

    /// Records that bytes of a session have reached `server`. Any request counts as a heartbeat.
    pub(crate) fn record_heartbeat(&mut self, session: SessionId, server: usize, at: Instant) {
        // A server that is cut off cannot report this heartbeat to the leader.
        let is_lost = self.cut_off.contains(&server);
        let Some(heartbeat) = self.by_session.get_mut(&session) else { return };
        let silence = at.saturating_since(heartbeat.at);
        let was_long_silent = silence > heartbeat.timeout * LONG_SILENCE_PERCENT / 100;
        if heartbeat.is_lost || was_long_silent {
            heartbeat.resumed_at = at;
        }
        heartbeat.at = heartbeat.at.max(at);
        heartbeat.server = Some(server);
        heartbeat.is_lost = is_lost;
        heartbeat.is_at_deposed_leader = self.deposed.contains(&server);
    }

    /// Records that a server has crashed, or is cut off from the others.
    pub(crate) fn record_server_cut_off(&mut self, server: usize, at: Instant) {
        self.cut_off.insert(server);
        for heartbeat in self.by_session.values_mut() {
            let may_await_report = at.saturating_since(heartbeat.at) < REPORT_DELAY;
            if heartbeat.server == Some(server) && may_await_report {
                heartbeat.is_lost = true;
            }
        }
    }

    pub(crate) fn record_leader_deposed(&mut self, server: usize, at: Instant) {
        self.deposed.insert(server);
        self.record_server_cut_off(server, at);
    }

    pub(crate) fn record_server_rejoined(&mut self, server: usize) {
        self.cut_off.remove(&server);
        self.deposed.remove(&server);
    }

    /// Returns whether the last heartbeat of a session went to a deposed leader.
    pub(crate) fn is_at_deposed_leader(&self, session: SessionId) -> bool {
        self.by_session.get(&session).is_some_and(|heartbeat| heartbeat.is_at_deposed_leader)
    }

    /// Returns the timeout of a session, and the time of its last heartbeat.
    pub(crate) fn last(&self, session: SessionId) -> Option<(Duration, Instant)> {
        self.by_session.get(&session).map(|heartbeat| (heartbeat.timeout, heartbeat.at))
    }

    /// Returns whether the leader may not have learned of the last heartbeat of a session.
    pub(crate) fn may_be_unreported(&self, session: SessionId, now: Instant) -> bool {
        // With no heartbeat on record, nothing shows that the leader has learned of one.
        let Some(heartbeat) = self.by_session.get(&session) else { return true };
        let has_just_resumed = now.saturating_since(heartbeat.resumed_at) <= REPORT_DELAY;
        heartbeat.is_lost || has_just_resumed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(7);

    fn at(ms: u64) -> Instant {
        Instant::ORIGIN + Duration::from_millis(ms)
    }

    /// Returns a tracker in which `SESSION` has connected at 10 s, with a timeout of 5 s. So a
    /// silence counts as long above 3.25 s.
    fn connected() -> Heartbeats {
        let mut heartbeats = Heartbeats::default();
        heartbeats.connected(SESSION, Duration::from_secs(5), at(10_000));
        heartbeats
    }

    #[test]
    fn a_heartbeat_in_time_reaches_the_leader() {
        let mut heartbeats = connected();
        for ms in [11_000, 14_000, 17_000] {
            heartbeats.record_heartbeat(SESSION, 0, at(ms));
            assert!(!heartbeats.may_be_unreported(SESSION, at(ms)), "{ms}");
        }
    }

    #[test]
    fn a_heartbeat_after_a_long_silence_may_reach_the_leader_too_late() {
        let mut heartbeats = connected();
        // 4 s of silence are 80 % of the timeout. The report may then take until 15.2 s.
        heartbeats.record_heartbeat(SESSION, 0, at(14_000));
        assert!(heartbeats.may_be_unreported(SESSION, at(15_000)));
        assert!(!heartbeats.may_be_unreported(SESSION, at(15_300)));
    }

    /// A heartbeat is lost if the server that got it is already cut off, or is cut off within
    /// `REPORT_DELAY`. Counting other heartbeats as lost would hide expiries that the client
    /// caused.
    #[test]
    fn only_unreported_heartbeats_are_lost_when_a_server_is_cut_off() {
        let mut heartbeats = connected();
        heartbeats.record_heartbeat(SESSION, 1, at(11_000));
        heartbeats.record_server_cut_off(0, at(11_100));
        assert!(!heartbeats.may_be_unreported(SESSION, at(16_000)), "only an unrelated server is cut off");
        // Server 1 got the heartbeat 1.5 s ago, which is longer than `REPORT_DELAY`.
        heartbeats.record_server_cut_off(1, at(12_500));
        assert!(!heartbeats.may_be_unreported(SESSION, at(16_000)), "the heartbeat was already reported");

        heartbeats.record_heartbeat(SESSION, 1, at(12_600));
        assert!(heartbeats.may_be_unreported(SESSION, at(16_000)), "the server is cut off");
        heartbeats.record_server_rejoined(1);
        heartbeats.record_heartbeat(SESSION, 1, at(16_100));

        // Heartbeats resumed at 16.1 s, so the report has arrived by 17.3 s.
        assert!(!heartbeats.may_be_unreported(SESSION, at(17_500)));
    }
}
