//! Finds out why a server keeps closing connections, for the `SessionReport`.
//!
//! The server may have no leader, or be *behind*: its last zxid is older than the session's. Or a
//! load balancer or a connection limit is the cause. A *probe* tells these apart, by sending `srvr`
//! on a separate connection. It runs between *rounds*, each of which dials every server.

use super::{Answer, Question};
use crate::{
    Server,
    session::{Session, link::phase::Phase, loss::ServerStatus},
};

/// The budget of probes for one outage.
const MAX_STATUS_PROBES: u8 = 3;

impl<T, W: Clone> Session<T, W> {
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

    /// A server that had no leader may turn out to be behind later, when the budget is used up. So
    /// the session probes again after 4, 8, 16, … rounds.
    fn is_status_recheck_due(&self) -> bool {
        let servers = self.rotation.len();
        // If all servers close handshakes, `servers_behind` probes them, so no recheck is needed.
        let have_all_closed = self.closed_handshakes.as_ref().is_some_and(|closed| closed.count as usize >= servers);
        let rounds = self.dials_since_stable as usize / servers;
        // No server can be behind a session that has seen no transaction.
        let has_seen_transaction = self.last_zxid.0 > 0;
        has_seen_transaction && !have_all_closed && rounds >= 4 && rounds.is_power_of_two()
    }

    /// Records the answer to any probe, including those that search for a better server.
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
        // The report now has a status, so use up the budget. Only rechecks can follow.
        self.status_probes = MAX_STATUS_PROBES;
        self.history.record_probe(server.clone(), status, self.now);
    }
}
