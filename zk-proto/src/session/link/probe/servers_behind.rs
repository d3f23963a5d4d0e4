//! Ends the session if all servers are behind its last zxid, as after a restore from a backup.
//!
//! Such servers close the handshake without a response, but so do servers without a quorum. If that
//! persists, the client asks each server for its last zxid to tell the two apart.
//!
//! Each host name in the server list (`rotation`) counts as one server. But a sole name may stand
//! for the whole ensemble, so each of its addresses then counts (`servers_per_name`).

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

impl ClosedHandshakes {
    fn is_known_behind(&self, target: &Server, servers_per_name: usize) -> bool {
        let address_index = |server: &Server| server.first_address(servers_per_name);
        self.behind.iter().any(|known| known.same_place(target) && address_index(known) == address_index(target))
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Counts a closed handshake, and probes `target` if handshakes keep being closed.
    pub(in crate::session) fn record_closed_handshake(&mut self, target: Server) {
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
        let is_known_behind = closed.is_known_behind(&target, self.rotation.servers_per_name());
        let has_lasted_a_timeout = now.saturating_since(closed.since) >= self.timeout();
        // A leader election closes handshakes too, but only briefly, so do not probe at once.
        if rounds >= MIN_ROUNDS && has_lasted_a_timeout && !is_known_behind && self.probe.is_none() {
            self.start_probe(target, Question::LastZxid);
        }
    }

    /// Records a probe's answer that `target` is behind, and ends the session if all servers are.
    pub(super) fn handle_server_behind(&mut self, target: Server) {
        let Some(closed) = &mut self.closed_handshakes else { return };
        closed.behind.push(target);
        let server_count = self.rotation.len() * self.rotation.servers_per_name();
        if closed.behind.len() >= server_count {
            self.end(End::Rejected);
        }
    }
}
