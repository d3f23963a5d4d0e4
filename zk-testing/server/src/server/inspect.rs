//! Direct access to a server for tests: snapshots of its nodes, sessions and watches, and faults
//! such as expiries and restarts.

use std::collections::BTreeMap;

use bytes::Bytes;
use zk_proto::{
    Instant, SessionId, Zxid,
    code::OpCode,
    record::{Acl, Stat},
};

use super::{ConnectionId, Peaks, ReadOnly, Server, WatchMode, from_ms, watches::Watch};

/// A snapshot of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeInfo {
    /// Its path.
    pub path: String,
    /// Its data. Null and empty data differ.
    pub data: Option<Bytes>,
    /// Its `Stat`, as clients get it.
    pub stat: Stat,
    /// Its access control list.
    pub acl: Vec<Acl>,
}

/// A snapshot of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SessionInfo {
    /// Its id.
    pub id: SessionId,
    /// Its last negotiated timeout, in milliseconds.
    pub timeout_ms: i32,
    /// When it expires if the client sends nothing more; `None` while its timer is stopped.
    pub expires: Option<Instant>,
    /// Its connection, if it has one.
    pub connection: Option<ConnectionId>,
    /// The paths of its ephemeral nodes.
    pub ephemerals: Vec<String>,
}

/// The list of watches that a watch belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WatchList {
    /// Data and existence. Persistent watches are in this list too.
    Data,
    /// Children. Non-recursive persistent watches are in this list too.
    Children,
}

/// A snapshot of a watch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct WatchInfo {
    /// The session that has set it.
    pub session: SessionId,
    /// The watched path.
    pub path: String,
    /// The list that it belongs to.
    pub list: WatchList,
    /// Its mode: one-shot, persistent or recursive.
    pub mode: WatchMode,
}

impl Server {
    /// Returns a node.
    pub fn node(&self, path: &str) -> Option<NodeInfo> {
        let node = self.tree.get(path)?;
        let data = node.data.as_deref().map(Bytes::copy_from_slice);
        Some(NodeInfo { path: path.to_owned(), data, stat: node.stat(), acl: node.acl.to_vec() })
    }

    /// Returns the names of a node's children, sorted.
    pub fn children(&self, path: &str) -> Option<Vec<String>> {
        let node = self.tree.get(path)?;
        Some(node.children.paths().map(|child| zk_proto::path::name(child).to_owned()).collect())
    }

    /// Returns a node and its descendants, parents first and children by name. Returns nothing if
    /// the node does not exist.
    pub fn dump(&self, path: &str) -> Vec<NodeInfo> {
        self.tree.subtree(path).filter_map(|(path, _)| self.node(path)).collect()
    }

    /// Returns how many nodes there are, the root included.
    pub fn node_count(&self) -> usize {
        self.tree.len()
    }

    /// Returns all watches, by session and path.
    pub fn watches(&self) -> Vec<WatchInfo> {
        let watches = self.watches.all().into_iter().filter_map(|Watch { connection: slot, path, list, mode }| {
            let session = self.connections.get(slot)?.session()?;
            Some(WatchInfo { session, path: path.as_ref().to_owned(), list, mode })
        });
        let mut watches: Vec<_> = watches.collect();
        watches.sort_unstable();
        watches
    }

    /// Returns the sessions, by id.
    pub fn sessions(&self) -> Vec<SessionInfo> {
        let session = |id| {
            let session = self.sessions.get(id)?;
            let connection = session.connection.and_then(|slot| self.connections.get(slot));
            Some(SessionInfo {
                id,
                timeout_ms: session.timeout_ms,
                expires: session.expires_ms().map(from_ms),
                connection: connection.map(|connection| connection.id),
                ephemerals: session.ephemerals.iter().map(|path| path.as_ref().to_owned()).collect(),
            })
        };
        self.sessions.ids().into_iter().filter_map(session).collect()
    }

    /// Returns the connections that have not been reported as closed.
    pub fn connections(&self) -> Vec<ConnectionId> {
        self.connections.iter().map(|(_, connection)| connection.id).collect()
    }

    /// Returns the size of the largest reply and transaction so far.
    pub fn peaks(&self) -> Peaks {
        Peaks { reply_bytes: self.connections.largest_frame, transaction_bytes: self.statistics.largest_transaction }
    }

    /// Returns the peak total size, in bytes, of any one session's ephemeral paths.
    #[doc(hidden)]
    pub fn peak_ephemeral_bytes(&self) -> usize {
        self.statistics.peak_ephemeral_bytes
    }

    /// Returns the number of received requests of each operation. Frames without an operation do
    /// not count.
    pub fn requests(&self) -> BTreeMap<OpCode, u64> {
        self.statistics.requests()
    }

    /// Returns the last zxid.
    pub fn zxid(&self) -> Zxid {
        self.zxid
    }

    /// Expires a session now. Returns whether it existed.
    pub fn expire(&mut self, session: SessionId) -> bool {
        let Some(connection) = self.sessions.get(session).map(|session| session.connection) else { return false };
        if let Some(slot) = connection {
            self.drop_connection(slot);
        }
        self.end_session(session);
        true
    }

    /// Cuts a connection. Its session stays.
    pub fn cut(&mut self, connection: ConnectionId) {
        if let Some(slot) = self.connections.slot(connection) {
            self.drop_connection(slot);
        }
    }

    /// Cuts all connections.
    pub fn cut_all(&mut self) {
        for slot in self.connections.slots() {
            self.drop_connection(slot);
        }
    }

    /// Restarts the server with all its data: connections are dropped, sessions stay and get their
    /// full timeout from now on, and the ids of new sessions are derived from the restart time.
    ///
    /// ClickHouse Keeper closes the sessions of its connections as it stops, and so do its
    /// imitations. After [`cut_all`](Self::cut_all), the restart is like a crash, and closes none.
    pub fn restart(&mut self, now: Instant) {
        self.advance_clock(now);
        if self.options.version.is_keeper() {
            for session in self.sessions().into_iter().filter(|session| session.connection.is_some()) {
                self.expire(session.id);
            }
        }
        self.restart_keeping_sessions(now);
    }

    fn restart_keeping_sessions(&mut self, now: Instant) {
        self.advance_clock(now);
        self.cut_all();
        let now_ms = self.now_ms();
        self.sessions.restart_global_sessions(now_ms);
        if self.is_read_only() {
            // Sessions do not expire while the server is cut off from its ensemble.
            self.sessions.stop_all_timers();
        }
        self.sessions.seed_ids(self.options.server_id, self.wall_ms());
    }

    /// Begins a new epoch, as an ensemble does with each new leader: the upper half of the zxid
    /// counts up by one, and the lower half restarts.
    pub fn begin_epoch(&mut self) {
        self.zxid = Zxid(((self.zxid.0 >> 32) + 1) << 32);
    }

    /// With `Some`, cuts the server off from its ensemble; with `None`, lets it rejoin. Either way,
    /// all connections are dropped and local sessions are forgotten. Global sessions do not expire
    /// while the server is cut off.
    pub fn set_read_only(&mut self, read_only: Option<ReadOnly>, now: Instant) {
        self.read_only = read_only;
        self.restart_keeping_sessions(now);
    }

    /// Sets the number of the next sequential child of a node. Returns whether the node exists.
    ///
    /// The counter is the number of children that the node ever had. The `cversion` that clients
    /// see follows from it.
    pub fn set_sequence(&mut self, path: &str, next: i32) -> bool {
        let Some(node) = self.tree.get_mut(path) else { return false };
        node.sequence_counter = next.into();
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use zk_proto::code::{CreateMode, ErrorCode};

    use super::*;
    use crate::server::testing::{Harness, connect_request};

    #[test]
    fn a_restart_cuts_connections_and_keeps_sessions_and_nodes() {
        let mut harness = Harness::new();
        let (connection, session) = harness.connect_with(&connect_request());
        harness.create(connection, "/e", CreateMode::Ephemeral);
        harness.advance(Duration::from_secs(9));

        harness.server.restart(harness.now);

        assert!(harness.wants_close(connection));
        // Without the restart, 9 s + 9 s would exceed the session timeout of 10 s.
        harness.advance(Duration::from_secs(9));
        assert!(harness.server.node("/e").is_some(), "the timeout has restarted");
        assert_eq!(harness.resume_session(&session.unwrap()).1.map(|answer| answer.timeout_ms), Some(10_000));
    }

    #[test]
    fn no_session_expires_while_the_server_is_cut_off() {
        let mut harness = Harness::new();
        let (_, session) = harness.connect_with(&connect_request());
        harness.server.set_read_only(Some(ReadOnly::LocalSessions), harness.now);

        assert_eq!(harness.server.sessions()[0].expires, None);
        harness.advance(Duration::from_secs(100));
        assert!(
            harness.resume_session(&session.clone().unwrap()).1.is_none(),
            "a read-only server refuses a global session"
        );
        harness.server.set_read_only(None, harness.now);

        // An expired session would get a timeout of 0.
        assert!(harness.resume_session(&session.unwrap()).1.is_some_and(|answer| answer.timeout_ms > 0));
        let due = harness.server.poll_timeout();
        assert!(due.is_some() && harness.server.sessions()[0].expires == due);
    }

    #[test]
    fn nodes_children_and_subtrees_can_be_inspected() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        for path in ["/b", "/a", "/a/x"] {
            assert_eq!(harness.create(connection, path, CreateMode::Persistent), ErrorCode::Ok);
        }

        assert_eq!(harness.server.children("/"), Some(["a", "b", "zookeeper"].map(String::from).to_vec()));
        let dump: Vec<_> = harness.server.dump("/a").into_iter().map(|node| (node.path, node.data)).collect();
        assert_eq!(dump, ["/a", "/a/x"].map(|path| (path.to_owned(), Some(Bytes::from_static(b"data")))));
        assert_eq!(harness.server.children("/none"), None);
        assert_eq!(harness.server.dump("/none"), vec![]);
        assert_eq!(harness.server.requests()[&OpCode::Create], 3);
    }
}
