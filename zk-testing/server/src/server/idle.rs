//! Hooks that let a virtual-time test skip the timers and heartbeats of an idle server. For
//! `zk_testing::tokio::Cluster`, and not part of the API.

use zk_proto::{Instant, code::OpCode};

use super::{ConnectionId, Phase, Server};

#[doc(hidden)]
impl Server {
    /// Like [`poll_timeout`](Self::poll_timeout), but skips *reaping*, the periodic check for empty
    /// containers and expired TTL nodes, while it could delete nothing. That saves most wake-ups of
    /// an idle server.
    ///
    /// Before it passes input, the caller must call `handle_timeout` if `poll_timeout` has elapsed.
    /// Otherwise the skipped check would run after the input, and could, for example, immediately
    /// delete a container that the input has emptied.
    pub fn poll_next_change(&self) -> Option<Instant> {
        if self.may_have_overdue_nodes() { self.poll_timeout() } else { self.next_deadline_without_reaping() }
    }

    /// Returns whether any ACL so far has restricted reading. If so, the server may have withheld a
    /// watch event from a client. While this is false, `Cluster` can suspend the periodic reads
    /// with which idle clients look for such unreported changes.
    pub fn may_withhold_events(&self) -> bool {
        self.tree.has_restricted_reads
    }

    /// Keeps the session of a connection alive without heartbeats, until
    /// [`resume_heartbeats`](Self::resume_heartbeats). Returns false, and does nothing, if the
    /// connection has no session, the server is read-only, or an injected fault waits for a ping.
    pub fn skip_heartbeats(&mut self, connection: ConnectionId) -> bool {
        let connection = self.connections.slot(connection).and_then(|slot| self.connections.get(slot));
        let Some(session) = connection.and_then(|connection| connection.session()) else { return false };
        if self.faults.has_pending_ping_fault() || self.is_read_only() {
            return false;
        }
        self.sessions.stop_timer(session);
        true
    }

    /// Adds `count` skipped heartbeats to the statistics, and restarts the session's timeout from
    /// `last`, the time of the client's last message.
    pub fn resume_heartbeats(&mut self, connection: ConnectionId, count: u64, last: Instant) {
        let Some(connection) = self.connections.slot(connection).and_then(|slot| self.connections.get(slot)) else {
            return;
        };
        if let Phase::Open { session, timeout_ms } = connection.phase {
            let last_ms = last.as_nanos() / 1_000_000;
            self.sessions.touch(session, timeout_ms, last_ms);
            (0..count).for_each(|_| self.statistics.count(OpCode::Ping));
        }
    }
}
