//! Ends the session if all servers are behind its last zxid, as after a restore from a backup.
//!
//! Such servers close the handshake without a response, but so do servers without a quorum. If that
//! persists, the client asks each server for its last zxid to tell the two apart.

use alloc::{boxed::Box, vec::Vec};

use super::Question;
use crate::{
    Instant, Server,
    session::{Session, error::End},
};

/// Probes begin after this many rounds (one dial of each host name) with only closed handshakes.
const MIN_ROUNDS: usize = 3;

/// Counts consecutive connections that servers closed without answering the handshake.
#[derive(Debug)]
pub(in crate::session) struct ClosedHandshakes {
    pub(crate) count: u32,
    pub(crate) since: Instant,
    /// Servers whose last zxid, according to a probe, is lower than the session's.
    pub(crate) behind: Vec<Server>,
}

impl<T, W: Clone> Session<T, W> {
    /// Counts a handshake that `server` has closed, and probes the server if that is due.
    pub(in crate::session) fn record_closed_handshake(&mut self, server: Server) {
        // No server can be behind a session that has seen no transaction.
        if self.last_zxid.0 <= 0 {
            return;
        }
        let now = self.now;
        let closed = self
            .closed_handshakes
            .get_or_insert_with(|| Box::new(ClosedHandshakes { count: 0, since: now, behind: Vec::new() }));
        closed.count += 1;

        let rounds = closed.count as usize / self.rotation.len();
        // One host name can stand for several servers. So compare the name and port, and also the
        // index of the address that was dialled.
        let address_count = self.rotation.servers_per_name();
        let is_same_address = |other: &Server| {
            other.same_place(&server) && other.first_address(address_count) == server.first_address(address_count)
        };
        let is_known_behind = closed.behind.iter().any(is_same_address);
        let has_lasted_a_timeout = now.saturating_since(closed.since) >= self.timeout();
        if rounds >= MIN_ROUNDS && has_lasted_a_timeout && !is_known_behind && self.probe.is_none() {
            self.start_probe(server, Question::LastZxid);
        }
    }

    /// Records a probe's answer that `server` is behind, and ends the session if all servers are.
    pub(super) fn handle_server_behind(&mut self, server: Server) {
        let Some(closed) = &mut self.closed_handshakes else { return };
        closed.behind.push(server);
        let all_addresses = self.rotation.len() * self.rotation.servers_per_name();
        if closed.behind.len() >= all_addresses {
            self.end(End::Rejected);
        }
    }
}
