//! Decides when to send a [`Probe`], a four-letter word on a second connection, and acts on the
//! answer.
//!
//! | situation | question | purpose |
//! |---|---|---|
//! | the server is read-only | `IsReadOnly` | move to a writable one |
//! | the server is not a preferred one | `LastZxid` | move to a preferred one that is up to date |
//! | a server keeps closing connections | `IsServing` | tell the program why |
//! | all servers keep closing them | `LastZxid` | end the session if all are behind its last zxid |

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use super::{
    phase::Phase,
    probe::{Answer, ClosedHandshakes, PROBE_TIMEOUT, Probe, Question},
    time_left::TimeLeft,
};
use crate::{
    Server,
    session::{Session, error::End, loss::ServerStatus},
};

/// How often in one outage a server is asked why it closes connections, while no answer comes.
const MAX_STATUS_PROBES: u8 = 3;

/// After this many *rounds* (one dial of each server) with only closed handshakes, the session
/// checks whether the servers are behind it.
const REJECTED_ROUNDS_TO_PROBE: u32 = 3;

impl<T, W: Clone> Session<T, W> {
    pub(in crate::session) fn search_writable(&mut self) {
        let now = self.now;
        let longest_pause = self.max_probe_interval();
        let Phase::Ready(ready) = &mut self.phase else { return };
        if let Some(search) = &mut ready.writable_search {
            search.schedule_next(now, longest_pause);
        }
        // Without a server to ask, the search stays scheduled, because the server list may change.
        let Some(server) = self.rotation.next_writable_probe() else { return };
        let id = self.new_link_id();
        let mut probe = Probe::new(id, server, Question::IsReadOnly, now);
        probe.deadline = now + PROBE_TIMEOUT.min(longest_pause);
        self.probe = Some(Box::new(probe));
    }

    pub(in crate::session) fn search_preferred(&mut self) {
        let now = self.now;
        let Phase::Ready(ready) = &mut self.phase else { return };
        if let Some(search) = &mut ready.preferred_search {
            let longest_pause = Duration::MAX;
            search.schedule_next(now, longest_pause);
        }
        let Some(server) = self.rotation.next_preferred_probe() else { return };
        self.start_probe(server, Question::LastZxid);
    }

    /// Returns the longest pause between two probes for a writable server.
    ///
    /// The connected read-only server does not keep a session of the ensemble alive, so a writable
    /// server must be found before the session expires.
    pub(super) fn max_probe_interval(&self) -> Duration {
        // If the list has a single host name, each of its addresses counts as a server.
        let other_servers = match self.rotation.servers_per_name() {
            1 => self.rotation.len() - 1,
            // The session does not know which address it is connected to, so it asks all of them.
            addresses => addresses,
        };
        let Some(identity) = &self.identity else { return Duration::MAX };
        if !identity.is_resumable || other_servers == 0 {
            return Duration::MAX;
        }
        let lost_quorum_at = self.liveness.confirmed().unwrap_or_default();
        match TimeLeft::new(identity.timeout, self.liveness.confirmed(), lost_quorum_at, self.now) {
            Some(time_to_expiry) => time_to_expiry.max_probe_interval(other_servers),
            // The session has expired, unless the ensemble was down. A restarted ensemble keeps it
            // for one more timeout, so probe twice in that time.
            None => identity.timeout / 2,
        }
    }

    /// Records that a server closed the connection during the handshake without a response. It may
    /// lack a quorum, or be behind what this session has seen. If this persists, a probe asks which.
    pub(super) fn record_closed_handshake(&mut self, server: Server) {
        // No server can be behind a session that has seen no transaction.
        if self.last_zxid.0 <= 0 {
            return;
        }
        let now = self.now;
        let round_len = self.round_len();
        let closed = self
            .closed_handshakes
            .get_or_insert_with(|| Box::new(ClosedHandshakes { count: 0, since: now, behind: Vec::new() }));
        closed.count += 1;
        let rounds = closed.count / round_len;
        let addresses = self.rotation.servers_per_name();
        let is_same_address = |other: &Server| {
            other.same_place(&server) && other.first_address(addresses) == server.first_address(addresses)
        };
        let is_known_behind = closed.behind.iter().any(is_same_address);
        let has_lasted_a_timeout = now.saturating_since(closed.since) >= self.timeout();
        if rounds >= REJECTED_ROUNDS_TO_PROBE && has_lasted_a_timeout && !is_known_behind && self.probe.is_none() {
            self.start_probe(server, Question::LastZxid);
        }
    }

    /// Asks a server that keeps closing connections whether it serves clients, in the pause after a
    /// round. The answer distinguishes a missing leader from a load balancer or a connection limit.
    pub(super) fn probe_server_status(&mut self) {
        let is_due = self.status_probes < MAX_STATUS_PROBES || self.is_status_recheck_due();
        if !is_due || self.probe.is_some() || !self.is_round_over(self.rotation.len()) {
            return;
        }
        let Some(server) = self.history.server_that_keeps_closing().cloned() else { return };
        self.status_probes = self.status_probes.saturating_add(1);
        self.start_probe(server, Question::IsServing);
    }

    /// A server that had no leader at first may later turn out to be behind the session.
    /// `record_closed_handshake` detects that only if all servers close connections. Otherwise,
    /// for example if one is down, the session asks again after 4, 8, 16, … rounds.
    fn is_status_recheck_due(&self) -> bool {
        let servers = self.round_len();
        let all_close = self.closed_handshakes.as_ref().is_some_and(|closed| closed.count >= servers);
        let rounds = self.dials / servers;
        let has_seen_transaction = self.last_zxid.0 > 0;
        has_seen_transaction && !all_close && rounds > 2 && rounds.is_power_of_two()
    }

    fn round_len(&self) -> u32 {
        u32::try_from(self.rotation.len()).unwrap_or(u32::MAX).max(1)
    }

    fn start_probe(&mut self, server: Server, question: Question) {
        let id = self.new_link_id();
        self.probe = Some(Box::new(Probe::new(id, server, question, self.now)));
    }

    pub(in crate::session) fn handle_probe_answer(&mut self, answer: Answer) {
        let Some(probe) = self.probe.take() else { return };
        self.record_server_status(&probe.server, answer);
        // An `IsServing` probe is only for the `SessionReport`.
        if probe.question == Question::IsServing {
            return;
        }
        let is_connected = matches!(self.phase, Phase::Ready(_));
        let seeks_preferred = matches!(&self.phase, Phase::Ready(ready) if ready.preferred_search.is_some());
        match answer {
            Answer::Writable => self.move_to_probed(&probe.server),
            Answer::Serving(zxid) if zxid < self.last_zxid => self.note_server_behind(probe.server),
            Answer::Serving(_) if seeks_preferred => self.move_to_probed(&probe.server),
            // This server is not known to be behind, so start counting anew.
            Answer::Serving(_) | Answer::Inconclusive if !is_connected => self.closed_handshakes = None,
            Answer::Serving(_) | Answer::Inconclusive | Answer::ServerStatus(_) => {}
        }
    }

    /// Records a probe's answer for the `SessionReport`. One answer ends the routine status probes.
    fn record_server_status(&mut self, server: &Server, answer: Answer) {
        let status = match answer {
            Answer::ServerStatus(status) => Some(status),
            Answer::Serving(_) if matches!(self.phase, Phase::Ready(_)) => None,
            Answer::Serving(zxid) if zxid < self.last_zxid => Some(ServerStatus::Behind),
            Answer::Serving(_) => Some(ServerStatus::Serving),
            Answer::Writable | Answer::Inconclusive => None,
        };
        if let Some(status) = status {
            self.status_probes = MAX_STATUS_PROBES;
            self.history.record_probe(server.clone(), status, self.now);
        }
    }

    /// Moves to `server` as soon as no requests are in flight.
    fn move_to_probed(&mut self, server: &Server) {
        self.rotation.override_next(server);
        self.leave();
        self.leave_if_idle();
    }

    /// Records that `server` is behind the session's last zxid. Ends the session once that holds
    /// for every address of every server.
    fn note_server_behind(&mut self, server: Server) {
        let Some(closed) = &mut self.closed_handshakes else { return };
        closed.behind.push(server);
        let all_addresses = self.rotation.len() * self.rotation.servers_per_name();
        if closed.behind.len() >= all_addresses {
            self.end(End::Rejected);
        }
    }
}
