//! Diagnoses an outage in which dials (connection attempts) failed at once. An `Obstacle` says how
//! a dial failed. Each row below has a `blame_*` method, and the first to return a verdict wins:
//!
//! | how dials fail | usual cause |
//! |---|---|
//! | `Error`, such as from TLS or DNS | that error |
//! | the handshake is `Closed` silently, or with the answer `NoLeader` | there is no leader |
//! | the connection is `Refused` | the servers are down |

use super::{Outage, count_distinct};
use crate::session::loss::{
    Fact, FactKind, LossCause, ServerStatus, Verdict, evidence::last_probe, obstacle::Obstacle,
};

impl Outage<'_> {
    /// Applies if an explicit error is the most frequent failure.
    pub(super) fn blame_explicit_error(&self) -> Option<Verdict> {
        let errors = self.failure_groups.iter().filter(|failure| matches!(failure.obstacle, Obstacle::Error(_)));
        let commonest = errors.max_by_key(|failure| self.count(failure.obstacle))?;
        let Obstacle::Error(error_source) = commonest.obstacle else { return None };
        let closed_or_refused = self.closed_or_leaderless_count() + self.count(Obstacle::Refused);
        // Require two more errors than closes and refusals. Servers are dialled in turn, so a
        // difference of one may only show which server came first.
        let is_dominant = closed_or_refused == 0 || self.count(commonest.obstacle) > closed_or_refused + 1;
        if !is_dominant {
            return None;
        }
        // A server that never failed may have been reachable all along, so the errors do not
        // explain the outage. Report why the original connection broke instead.
        if self.has_reconnected && !self.have_all_servers_failed() {
            return Some(self.blame_lost_connection());
        }
        // Certain only if every dial failed in this way, and none has another explanation.
        Some(Verdict {
            cause: error_source.cause(commonest.server),
            is_certain: self.all_failures_prove(commonest.obstacle),
        })
    }

    pub(super) fn blame_closed_handshakes(&self, facts: &[Fact]) -> Option<Verdict> {
        if !self.has_close_in_each_round() {
            return None;
        }
        if !self.is_missing_leader_likely(facts) {
            return Some(Verdict::likely(LossCause::HandshakesClosed));
        }
        // Both verdicts below mean "no leader". `ElectionTooLong` adds that one was elected, but
        // too late for locks: by default, they are lost after three quarters of the timeout.
        let has_outlasted_locks = self.lasted >= self.lost_link.timeout * 3 / 4;
        // Never certain: servers that this client does not reach or list may have a leader.
        if self.has_reconnected && has_outlasted_locks {
            return Some(Verdict::likely(LossCause::ElectionTooLong { lasted: self.lasted }));
        }
        Some(Verdict::likely(LossCause::NoQuorum { lasted: self.lasted }))
    }

    /// Tells a missing leader from a shutdown. A leaderless server closes a handshake in every
    /// round through the server list. A server that shuts down closes one and then refuses, so
    /// there are soon more rounds of refusals than closes.
    fn has_close_in_each_round(&self) -> bool {
        let closed = self.closed_or_leaderless_count();
        let max_refusals_per_round = self.lost_link.server_count;
        closed > 0 && self.count(Obstacle::Refused) <= closed * max_refusals_per_round
    }

    /// Returns whether a missing leader explains the closed handshakes. Other possible causes are a
    /// load balancer, a server at `maxClientCnxns`, and a port that expects TLS.
    fn is_missing_leader_likely(&self, facts: &[Fact]) -> bool {
        if self.any_failed_with(Obstacle::NoLeader) {
            return true;
        }
        // A probe asks a server for its status, with `srvr`.
        let Some(probe) = last_probe(facts) else {
            // An earlier connection rules out wrong TLS settings. Also require several servers: a
            // single address may be a load balancer, or a standalone server, which has no leader.
            let had_connection = facts.iter().any(|fact| matches!(fact.kind, FactKind::Disconnected { .. }));
            return self.lost_link.server_count > 1 && had_connection;
        };
        match probe.status {
            ServerStatus::NoLeader => true,
            // The probe was closed too, but a server without a leader would have answered it.
            ServerStatus::Closed => false,
            // The server has a leader now. A missing leader explains closes before the probe, but a
            // later close must have another cause.
            ServerStatus::Serving | ServerStatus::Behind => {
                let mut closed = self.failed_with(Obstacle::Closed);
                !closed.any(|failure| failure.server.same_place(probe.server) && failure.at > probe.at)
            }
        }
    }

    pub(super) fn blame_refused_connections(&self) -> Option<Verdict> {
        if self.count(Obstacle::Refused) == 0 {
            return None;
        }
        let servers_down = count_distinct(self.failed_with(Obstacle::Refused).map(|failure| failure.server));
        if servers_down >= self.lost_link.server_count {
            return Some(Verdict {
                cause: LossCause::ServersDown,
                is_certain: self.all_failures_prove(Obstacle::Refused),
            });
        }
        let is_majority_down = servers_down * 2 > self.lost_link.server_count;
        // Blame the quorum only if the outage took a substantial part of the session timeout.
        let is_brief = self.lasted < self.lost_link.timeout / 3;
        if is_majority_down && !is_brief {
            return Some(Verdict::likely(LossCause::NoQuorum { lasted: self.lasted }));
        }
        // Only some servers have refused. If the client has reconnected, a server was up, so report
        // why the original connection broke.
        if self.has_reconnected {
            return Some(self.blame_lost_connection());
        }
        Some(Verdict::likely(LossCause::ServersDown))
    }
}
