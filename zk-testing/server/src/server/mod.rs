//! A single ZooKeeper server in memory, as a pure state machine.
//!
//! The caller gives [`Server`] the bytes of many connections, and the time. It returns bytes to
//! send, deadlines, and connections to close. It opens no sockets and reads no clock, and its only
//! randomness comes from its seed. So a test can run it in virtual time, and
//! `zk_testing::TestServer` serves it over TCP. Its replies, its errors and the order of
//! its checks are those of a real server of the chosen [`Version`]. [`Options`] has its settings.
//!
//! It is a test double: it keeps nothing on disk, and does not replicate. Use a ZooKeeper ensemble
//! in production.
//!
//! # Running the state machine
//!
//! ```
//! # use zk_testing_server as zk_testing;
//! use bytes::{Buf, BytesMut};
//! use zk_proto::{Instant, record::{ConnectRequest, ConnectResponse}, wire::{Decoder, Encoder}};
//! use zk_testing::server::{Options, Server};
//!
//! # fn main() -> Result<(), zk_proto::wire::DecodeError> {
//! let mut server = Server::new(Options::default(), 1);
//! let connection = server.connect(([127, 0, 0, 1], 50_000).into(), Instant::ORIGIN);
//!
//! let mut request = BytesMut::new();
//! let connect =
//!     ConnectRequest { timeout_ms: 5000, read_only: Some(false), ..Default::default() };
//! Encoder::new(&mut request).put(&connect);
//! let mut input = BytesMut::from(&(request.len() as u32).to_be_bytes()[..]);
//! input.unsplit(request);
//! server.handle_input(connection, &mut input, Instant::ORIGIN);
//!
//! assert_eq!(server.poll_ready(), Some(connection));
//! let mut answer = server.poll_transmit(connection).expect("a connect request is answered");
//! answer.advance(4);
//! let answer: ConnectResponse = Decoder::new(answer).get()?;
//! assert_eq!(answer.timeout_ms, 5000);
//! # Ok(())
//! # }
//! ```
//!
//! After each call, call [`poll_ready`](Server::poll_ready) until it returns `None`. Each
//! connection that it returns has something to send, is to be closed, or takes input again. If the
//! caller does not poll, connections stall and output piles up, but the state stays correct.
//!
//! # Limits
//!
//! The server never allocates memory by a claimed length, and invalid input at worst closes its
//! connection. While more than [`Options::output_pause_bytes`] wait to be sent to a connection, the
//! server leaves its requests in the input buffer, and [`wants_input`](Server::wants_input) returns
//! false. Watch events or a huge reply may still add up to more than
//! [`Options::output_limit_bytes`]. Then the server drops the connection. Real servers have neither
//! limit.
//!
//! # Differences from real servers
//!
//! The server refuses `reconfig`, as a real single server does. The only SASL mechanism is
//! DIGEST-MD5. The internal operation `deleteContainer` is answered as an unknown one. A
//! `createTTL` that would permanently crash a real server is refused.
//!
//! # Where to begin reading
//!
//! `connections` handles the first message of a client, `requests` all others. Reads use the
//! `tree`. `writes` turns writes into transactions, which change the tree and fire `watches`. In a
//! simulated ensemble, `replica` and `leader` pass writes to the leader.

mod backup;
mod connections;
mod idle;
mod inspect;
mod java;
mod lag;
mod leader;
mod options;
mod peaks;
mod replica;
mod requests;
mod restore;
mod sessions;
mod shuffle;
mod statistics;
#[cfg(test)]
mod test_frames;
#[cfg(test)]
mod testing;
mod tree;
mod watches;
mod writes;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::{Instant, SessionId, Zxid};

pub use connections::ConnectionId;
pub use inspect::{NodeInfo, SessionInfo, WatchInfo, WatchList};
pub use options::{Options, Order, ReadOnly, Version};
pub use peaks::Peaks;
pub use requests::{Users, is_quorum_sync};
pub use watches::WatchMode;

// The simulator and the test fixtures use these types, and the hidden methods of `Server`. They are
// not part of the API.
#[doc(hidden)]
pub use self::{
    backup::Backup,
    leader::{ForwardedRequest, LeaderReply, Request},
    replica::ServerRole,
    writes::txn::{Effect, Txn},
};

pub(crate) use connections::identities::Sender;

use connections::{ConnectionSlot, Connections, Phase, identities::Identity};
use options::millis;
use replica::Replica;
use requests::RequestFaults;
use sessions::Sessions;
use shuffle::Shuffle;
use statistics::Statistics;
use tree::Tree;
use watches::Watches;

/// How long a connection that is being closed may take to send its queued output.
const LINGER: Duration = Duration::from_secs(5);

/// A single ZooKeeper server, without IO. See the [module](self).
pub struct Server {
    options: Options,
    tree: Tree,
    sessions: Sessions,
    connections: Connections,
    watches: Watches,
    zxid: Zxid,
    read_only: Option<ReadOnly>,
    now: Instant,
    /// When to look next for empty containers and expired TTL nodes.
    next_reaping: Instant,
    /// The value of `zxid` at the last such check, or -1 before the first. If it is unchanged, no
    /// container has become empty since.
    zxid_at_last_reaping: Zxid,
    shuffle: Shuffle,
    statistics: Statistics,
    sasl_exchange_count: u64,
    faults: RequestFaults,
    /// The state of a server that is part of an ensemble.
    replica: Option<Box<Replica>>,
    /// Recorded transactions, if a test imitates lagging followers. See `lag.rs`.
    history: Option<Box<lag::History>>,
}

impl Server {
    /// Creates a server. The seed determines [shuffled](Order) lists.
    pub fn new(options: Options, seed: u64) -> Self {
        let mut server = Self {
            tree: Tree::new(options.version),
            sessions: Sessions::new(options.tick_ms()),
            connections: Connections::default(),
            watches: Watches::new(options.version),
            zxid: Zxid(0),
            read_only: options.read_only,
            now: Instant::ORIGIN,
            next_reaping: Instant::ORIGIN + options.container_check_interval,
            zxid_at_last_reaping: Zxid(-1),
            shuffle: Shuffle::new(options.order, seed),
            statistics: Statistics::default(),
            sasl_exchange_count: 0,
            faults: RequestFaults::default(),
            replica: None,
            history: None,
            options,
        };
        // As in ZooKeeper, session ids derive from the server's id and its start time.
        server.sessions.seed_ids(server.options.server_id, server.wall_ms());
        server
    }

    /// Returns the settings.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Sets the port in the answer to `conf`, which is known only once the port is open.
    pub fn set_client_port(&mut self, port: u16) {
        self.options.client_port = port;
    }

    /// Accepts a connection.
    pub fn connect(&mut self, peer: SocketAddr, now: Instant) -> ConnectionId {
        self.advance_clock(now);
        let is_full = self.is_at_connection_limit(peer.ip());
        let id = self.connections.add(peer, self.wall_ms());
        if let Some(slot) = self.connections.slot(id) {
            if is_full { self.drop_connection(slot) } else { self.await_first_message(slot) }
        }
        id
    }

    /// Adds a verified client certificate to a connection. From now on, the connection has the
    /// certificate's subject, in the format of RFC 2253, as an id of the scheme `x509`. Does
    /// nothing without [`Options::certificates`].
    pub fn certified(&mut self, connection: ConnectionId, subject: &str) {
        if !self.options.certificates {
            return;
        }
        let connection = self.connections.slot(connection).and_then(|slot| self.connections.get_mut(slot));
        if let Some(connection) = connection {
            connection.identities.push(Identity { scheme: "x509", id: subject.to_owned() });
        }
    }

    /// Handles bytes of a connection. Removes whole frames from the front of `input`, as long as
    /// there is room for their replies. The rest stays.
    pub fn handle_input(&mut self, connection: ConnectionId, input: &mut BytesMut, now: Instant) {
        self.advance_clock(now);
        if let Some(slot) = self.connections.slot(connection) {
            self.take_input(slot, input);
        }
    }

    /// Forgets a closed connection. Its session stays until its timeout.
    pub fn handle_disconnected(&mut self, connection: ConnectionId) {
        if let Some(slot) = self.connections.slot(connection) {
            self.detach_session_and_watches(slot);
            self.connections.remove(slot);
        }
    }

    /// Does what is due: expires sessions, deletes containers and TTL nodes, and drops connections
    /// that make no progress.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance_clock(now);
        // Simulated followers whose lag is over catch up.
        while let Some((_, session)) = self.next_end_of_lag().filter(|(due, _)| *due <= self.now) {
            self.end_lag(session);
        }
        while let Some(session) = self.sessions.first_expired(self.now_ms()) {
            self.expire(session);
        }
        while let Some(slot) = self.connections.take_overdue(self.now) {
            self.drop_connection(slot);
        }
        for path in self.take_overdue_nodes() {
            let txn = self.reaping_txn(&path);
            // The node exists, because nothing else has run since.
            _ = self.apply_txn(txn);
        }
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next.
    pub fn poll_timeout(&self) -> Option<Instant> {
        earlier(self.next_deadline_without_reaping(), self.reaping_due())
    }

    /// Returns a connection for which [`poll_transmit`](Self::poll_transmit) or
    /// [`wants_close`](Self::wants_close) has changed. Several changes are reported only once.
    pub fn poll_ready(&mut self) -> Option<ConnectionId> {
        self.connections.poll_ready()
    }

    /// Returns the next bytes to send on a connection, a bounded amount at a time.
    ///
    /// This frees room for replies, so [`wants_input`](Self::wants_input) may become true again.
    pub fn poll_transmit(&mut self, connection: ConnectionId) -> Option<Bytes> {
        self.connections.slot(connection).and_then(|slot| self.connections.poll_transmit(slot))
    }

    /// Returns whether the server takes input of a connection. While this is false, do not read
    /// from it.
    pub fn wants_input(&self, connection: ConnectionId) -> bool {
        let connection = self.connections.slot(connection).and_then(|slot| self.connections.get(slot));
        connection.is_some_and(|connection| match connection.phase {
            Phase::New | Phase::Open { .. } => connection.has_room(self.options.output_pause_bytes),
            // The server has refused this client a session, but keeps its connection open.
            Phase::Ignored => true,
            Phase::AwaitingLeader { .. } | Phase::Closing | Phase::Closed => false,
        })
    }

    /// Returns whether to close a connection: the server has finished with it, and nothing is left
    /// to send. After closing it, call [`handle_disconnected`](Self::handle_disconnected) as usual.
    pub fn wants_close(&self, connection: ConnectionId) -> bool {
        let connection = self.connections.slot(connection).and_then(|slot| self.connections.get(slot));
        let Some(connection) = connection else { return true };
        match connection.phase {
            Phase::New | Phase::AwaitingLeader { .. } | Phase::Open { .. } | Phase::Ignored => false,
            Phase::Closing | Phase::Closed => connection.out.is_empty(),
        }
    }

    /// Returns whether to close a connection without sending the bytes that
    /// [`poll_transmit`](Self::poll_transmit) has returned before: the server has cut it, its
    /// session has expired, or the client reads nothing.
    pub fn wants_drop(&self, connection: ConnectionId) -> bool {
        let connection = self.connections.slot(connection).and_then(|slot| self.connections.get(slot));
        let Some(connection) = connection else { return true };
        connection.phase == Phase::Closed
    }

    /// Returns the next timeout other than the check for empty containers and expired TTL nodes.
    fn next_deadline_without_reaping(&self) -> Option<Instant> {
        let deadline = earlier(self.sessions.next_expiry_ms().map(from_ms), self.connections.next_deadline());
        earlier(deadline, self.next_end_of_lag().map(|(due, _)| due))
    }

    fn advance_clock(&mut self, now: Instant) {
        self.now = self.now.max(now);
    }

    fn is_in_ensemble(&self) -> bool {
        self.replica.is_some()
    }

    fn is_read_only(&self) -> bool {
        self.read_only.is_some()
    }

    fn now_ms(&self) -> u64 {
        self.now.as_nanos() / 1_000_000
    }

    /// Returns the wall clock: milliseconds since 1970.
    fn wall_ms(&self) -> i64 {
        i64::try_from(millis(self.options.wall_clock).saturating_add(self.now_ms())).unwrap_or(i64::MAX)
    }

    fn is_at_connection_limit(&self, address: IpAddr) -> bool {
        let limit = self.options.max_connections_per_address;
        limit > 0 && self.connections.iter().filter(|(_, other)| other.peer.ip() == address).count() >= limit
    }

    /// Closes a connection once its queued output is sent.
    fn close_connection(&mut self, slot: ConnectionSlot) {
        self.end_connection(slot, Phase::Closing);
        self.connections.set_deadline(slot, Some(self.now + LINGER));
    }

    /// Closes a connection at once, without its queued output.
    fn drop_connection(&mut self, slot: ConnectionSlot) {
        self.end_connection(slot, Phase::Closed);
        self.connections.set_deadline(slot, None);
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.out = BytesMut::new();
        }
    }

    fn end_connection(&mut self, slot: ConnectionSlot, phase: Phase) {
        self.detach_session_and_watches(slot);
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.phase = phase;
            connection.unanswered.clear();
        }
        self.connections.mark_ready(slot);
    }

    fn detach_session_and_watches(&mut self, slot: ConnectionSlot) {
        self.watches.forget_connection(slot);
        if let Some(history) = &mut self.history {
            history.forget_connection(slot);
        }
        let session = self.connections.get(slot).and_then(|connection| connection.session());
        let session = session.and_then(|session| self.sessions.get_mut(session));
        if let Some(session) = session.filter(|session| session.connection == Some(slot)) {
            session.connection = None;
        }
    }

    /// Ends a session, and deletes its ephemeral nodes in one transaction. The caller closes its
    /// connection.
    fn end_session(&mut self, id: SessionId) {
        match self.close_session_txn(id) {
            // This cannot fail: nodes that are missing are skipped.
            Some(txn) => _ = self.apply_txn(txn),
            // A local session needs no transaction.
            None => _ = self.sessions.remove(id),
        }
    }

    /// Restarts a session's timeout. In an ensemble, the leader expires sessions, so a member only
    /// notes the session for its next report to the leader. A read-only member has no leader, so it
    /// runs the timer itself, like a standalone server.
    fn extend_session(&mut self, session: SessionId, timeout_ms: i32) {
        let is_writable = !self.is_read_only();
        match &mut self.replica {
            Some(replica) if is_writable => {
                replica.active_sessions.insert(session, timeout_ms);
            }
            Some(_) | None => {
                let now_ms = self.now_ms();
                self.sessions.touch(session, timeout_ms, now_ms);
            }
        }
    }
}

fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

fn from_ms(ms: u64) -> Instant {
    Instant::from_nanos(ms.saturating_mul(1_000_000))
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server")
            .field("zxid", &self.zxid)
            .field("nodes", &self.tree.len())
            .field("sessions", &self.sessions.len())
            .field("connections", &self.connections.len())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::{
        code::{AddWatchMode, CreateMode, ErrorCode, OpCode},
        record::{AddWatchRequest, GetDataRequest, RequestHeader, SetDataRequest},
    };

    use super::*;
    use testing::{Harness, frame, text};

    #[test]
    fn a_session_and_its_ephemerals_expire_at_the_tick_after_its_timeout() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        harness.create(connection, "/e", CreateMode::Ephemeral);
        harness.server.handle_disconnected(connection);

        // The timeout is 10 s, and a tick is 500 ms.
        harness.advance(Duration::from_millis(10_499));
        assert!(harness.server.node("/e").is_some());
        harness.advance(Duration::from_millis(1));

        assert_eq!(harness.server.node("/e"), None);
        assert_eq!(harness.server.sessions().len(), 0);
        // Zxids 1 and 2 created the session and the node.
        assert_eq!(harness.server.zxid(), Zxid(3), "the expiry must take one transaction");
    }

    #[test]
    fn requests_wait_while_there_is_no_room_for_their_replies() {
        let mut harness = Harness::with(|options| options.output_pause_bytes = 1000);
        let connection = harness.connect();
        let mut input = BytesMut::new();
        for xid in 0..100 {
            input.unsplit(frame(|out| {
                out.put(&RequestHeader { xid, op: OpCode::GetData });
                out.put(&GetDataRequest { path: text("/"), watch: false });
            }));
        }

        harness.server.handle_input(connection, &mut input, harness.now);
        assert!(!input.is_empty() && !harness.server.wants_input(connection));
        let mut answered = 0;
        while !input.is_empty() {
            answered += harness.frames(connection).len();
            assert!(harness.server.wants_input(connection));
            harness.server.handle_input(connection, &mut input, harness.now);
        }

        assert_eq!(answered + harness.frames(connection).len(), 100);
    }

    #[test]
    fn a_client_that_reads_no_events_is_dropped_at_the_output_limit() {
        let mut harness = Harness::with(|options| options.output_limit_bytes = 10_000);
        let watcher = harness.connect();
        let changer = harness.connect();
        let watch = AddWatchRequest { path: text("/"), mode: AddWatchMode::Persistent };
        assert_eq!(harness.call(watcher, OpCode::AddWatch, &watch).header.err, ErrorCode::Ok);

        for _ in 0..1000 {
            harness.call(changer, OpCode::SetData, &SetDataRequest { path: text("/"), data: None, version: -1 });
        }

        assert!(harness.wants_close(watcher) && !harness.wants_close(changer));
        harness.server.handle_disconnected(watcher);
        assert_eq!(harness.server.watches(), []);
    }

    #[test]
    fn the_ids_of_closed_connections_are_ignored() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        harness.server.handle_disconnected(connection);

        harness.input(connection, b"ruok");
        harness.server.handle_disconnected(connection);

        assert!(harness.output(connection).is_empty());
        assert!(harness.server.wants_close(connection) && !harness.server.wants_input(connection));
    }

    #[test]
    fn an_address_may_have_a_limited_number_of_connections() {
        let mut harness = Harness::with(|options| options.max_connections_per_address = 2);
        let connections = [harness.dial(), harness.dial(), harness.dial()];

        assert_eq!(connections.map(|connection| harness.wants_close(connection)), [false, false, true]);
    }
}
