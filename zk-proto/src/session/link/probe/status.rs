//! Asks a server that keeps closing connections whether it serves clients. The answer lets a
//! `SessionReport` distinguish a missing leader from a load balancer or a connection limit.

use super::{Answer, Question};
use crate::{
    Server,
    session::{Session, link::phase::Phase, loss::ServerStatus},
};

/// The most probes to send in one outage, not counting rechecks (`is_status_recheck_due`).
const MAX_STATUS_PROBES: u8 = 3;

impl<T, W: Clone> Session<T, W> {
    /// Sends a probe if one is due. It is sent between *rounds*, each of which dials every server.
    pub(in crate::session) fn probe_server_status(&mut self) {
        let is_due = self.status_probes < MAX_STATUS_PROBES || self.is_status_recheck_due();
        if !is_due || self.probe.is_some() || !self.is_round_over(self.rotation.len()) {
            return;
        }
        let Some(server) = self.history.server_that_keeps_closing().cloned() else { return };
        self.status_probes = self.status_probes.saturating_add(1);
        self.start_probe(server, Question::IsServing);
    }

    pub(in crate::session) fn reset_status_probes(&mut self) {
        self.status_probes = 0;
    }

    /// Returns whether to ask again despite `MAX_STATUS_PROBES`: after 4, 8, 16, … rounds.
    ///
    /// The answer can change. A server that had no leader may come back *behind*, with an older
    /// zxid than the session's, and so keep closing connections.
    fn is_status_recheck_due(&self) -> bool {
        let servers = self.rotation.len();
        // If all servers close their handshakes, `record_closed_handshake` already probes them.
        let have_all_closed = self.closed_handshakes.as_ref().is_some_and(|closed| closed.count as usize >= servers);
        let rounds = self.dials_since_stable as usize / servers;
        // No server can be behind a session that has seen no transaction.
        let has_seen_transaction = self.last_zxid.0 > 0;
        has_seen_transaction && !have_all_closed && rounds >= 4 && rounds.is_power_of_two()
    }

    /// Records the answer to any kind of probe for the `SessionReport`.
    pub(super) fn record_server_status(&mut self, server: &Server, answer: Answer) {
        let status = match answer {
            Answer::ServerStatus(status) => status,
            // The session is connected, so there is no outage for this answer to explain.
            Answer::LastZxid(_) if matches!(self.phase, Phase::Ready(_)) => return,
            Answer::LastZxid(zxid) if zxid < self.last_zxid => ServerStatus::Behind,
            Answer::LastZxid(_) => ServerStatus::Serving,
            // Neither says why a server closes connections.
            Answer::Writable | Answer::Inconclusive => return,
        };
        // One answer is enough, so mark the probes as used up. Rechecks may still follow.
        self.status_probes = MAX_STATUS_PROBES;
        self.history.record_probe(server.clone(), status, self.now);
    }
}
