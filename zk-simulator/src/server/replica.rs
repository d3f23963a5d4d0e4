//! A server that follows a leader: its requests to the leader, and how it handles the answers.
//!
//! The server answers reads from the transactions that it has applied. It forwards writes, syncs
//! and session requests to the leader at once, without waiting for earlier ones. Any other request
//! waits until all earlier ones of its connection are answered, so that replies come in the order
//! of requests. Only authentication is answered at once, as on real servers.
//!
//! Without a leader, the server refuses all clients or is read-only: see [`ServerRole`].
//!
//! A `Slot` identifies a client's connection within this server. A `Proposal` is a request to the
//! leader (unlike in Zab). The leader answers it with a transaction to `commit`, or with a
//! `Verdict` if there is nothing to commit.

use std::{collections::BTreeMap, mem};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Instant, SessionId,
    code::{ErrorCode, OpCode},
};

use super::{
    ConnectionId, Options, ReadOnly, Server,
    connections::{Phase, Slot},
    leader::{Proposal, Request, Verdict, Write},
    requests::is_write,
    writes::txn::{Action, Txn},
};

/// The additional state of a server in an ensemble.
#[derive(Default)]
pub(super) struct Replica {
    /// Requests that were not sent to the leader yet.
    proposals: Vec<Proposal>,
    /// Sessions that were active here since the last report to the leader, with their timeouts.
    pub(super) touched: BTreeMap<SessionId, i32>,
    /// Whether the server refuses all clients.
    refuses_clients: bool,
    /// While the server is read-only: the id from which it numbers its local sessions.
    first_local: Option<SessionId>,
}

/// A request that is not answered yet.
pub(super) enum Waiting {
    /// It was forwarded to the leader.
    Forwarded(Received),
    /// This server answers it, once the earlier ones are answered.
    Queued(Received),
}

/// A received request.
pub(super) struct Received {
    xid: i32,
    op: OpCode,
    body: Bytes,
    /// Whether the server answers it with `ThrottledOp`, in order, instead of forwarding it.
    is_throttled: bool,
}

/// The role of a server in its ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerRole {
    /// It follows the leader, or leads.
    Member,
    /// It has no leader, and serves no clients.
    NotServing,
    /// It has no leader, and serves read-only clients.
    ReadOnly(ReadOnly),
}

/// # For the ensemble
impl Server {
    /// Creates a server that will follow a leader. It serves no clients yet.
    pub(crate) fn replica(options: Options, seed: u64) -> Self {
        let mut server = Self::new(options, seed);
        server.replica = Some(Box::new(Replica { refuses_clients: true, ..Replica::default() }));
        server
    }

    /// Joins or leaves the ensemble. All connections are dropped, and pending requests to the
    /// leader are forgotten.
    pub(crate) fn set_role(&mut self, role: ServerRole, now: Instant) {
        self.advance(now);
        self.cut_all();
        self.sessions.forget_local();
        self.sessions.count_from(self.options.server_id, self.wall_ms());
        let (refuses_clients, read_only) = match role {
            ServerRole::Member => (false, None),
            ServerRole::NotServing => (true, None),
            ServerRole::ReadOnly(read_only) => (false, Some(read_only)),
        };
        self.read_only = read_only;
        let first_local = if read_only.is_some() { Some(self.sessions.peek_id()) } else { None };
        self.replica = Some(Box::new(Replica { refuses_clients, first_local, ..Replica::default() }));
    }

    /// Returns the role of the server. A single server counts as a member.
    pub(crate) fn role(&self) -> ServerRole {
        match self.read_only {
            Some(read_only) => ServerRole::ReadOnly(read_only),
            None if self.refuses_clients() => ServerRole::NotServing,
            None => ServerRole::Member,
        }
    }

    /// Takes the requests to the leader, in order.
    pub(crate) fn take_proposals(&mut self) -> Vec<Proposal> {
        self.replica.as_mut().map(|replica| mem::take(&mut replica.proposals)).unwrap_or_default()
    }

    /// Returns whether `take_touched` would return any session.
    pub(crate) fn has_touched(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| !replica.touched.is_empty())
    }

    /// Takes the sessions that were active since the last call, with their timeouts.
    pub(crate) fn take_touched(&mut self) -> BTreeMap<SessionId, i32> {
        self.replica.as_mut().map(|replica| mem::take(&mut replica.touched)).unwrap_or_default()
    }

    /// Applies the next transaction, and answers the connection that requested it.
    pub(crate) fn commit(&mut self, txn: &Txn, requester: Option<ConnectionId>, now: Instant) {
        self.advance(now);
        let requester = requester.and_then(|connection| self.connections.slot(connection));
        // A session that ends loses its connection, unless that waits for the reply to its close.
        if let Action::End { .. } = txn.action {
            self.drop_connection_except(txn.session, requester);
        }
        let outcome = self.apply_txn(txn.clone());
        let Some(slot) = requester else { return };
        match self.take_pending(slot) {
            Some(Pending::Handshake(handshake)) => self.finish_handshake(slot, handshake),
            Some(Pending::Request(_)) if matches!(txn.action, Action::Failure(ErrorCode::SessionMoved)) => {
                self.close_connection(slot);
            }
            Some(Pending::Request(request)) => {
                self.answer_write(slot, request.xid, request.op, outcome);
                self.serve_queued(slot);
            }
            None => {}
        }
    }

    /// Handles an answer of the leader without a transaction.
    pub(crate) fn handle_verdict(&mut self, connection: ConnectionId, verdict: Verdict, now: Instant) {
        self.advance(now);
        let Some(slot) = self.connections.slot(connection) else { return };
        match (self.take_pending(slot), verdict) {
            (Some(Pending::Handshake(handshake)), Verdict::Alive) => self.finish_handshake(slot, handshake),
            (Some(Pending::Handshake(handshake)), Verdict::Unknown | Verdict::Synced | Verdict::Refused(_)) => {
                self.refuse_session(slot, handshake.read_only);
            }
            // For example a sync. It needs no transaction, so this server writes the reply.
            (Some(Pending::Request(request)), Verdict::Alive | Verdict::Unknown | Verdict::Synced) => {
                self.serve_locally(slot, request);
                self.serve_queued(slot);
            }
            (Some(Pending::Request(request)), Verdict::Refused(error)) => {
                self.answer_write(slot, request.xid, request.op, Err(error));
                self.serve_queued(slot);
            }
            (None, _) => {}
        }
    }
}

/// The pending request of a connection to the leader.
enum Pending {
    Handshake(Handshake),
    Request(Received),
}

/// A connect request that waits for the leader to create or confirm its session.
struct Handshake {
    id: SessionId,
    timeout_ms: i32,
    read_only: Option<bool>,
}

/// # For the rest of the server
impl Server {
    pub(super) fn refuses_clients(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| replica.refuses_clients)
    }

    pub(super) fn has_proposals(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| !replica.proposals.is_empty())
    }

    /// Returns whether `id` may be a local session that this server has created. Only then can a
    /// read-only server report an unknown session as expired: for others, it would need the leader.
    pub(super) fn may_be_local(&self, id: SessionId) -> bool {
        let Some(replica) = &self.replica else { return true };
        let Some(first_id) = replica.first_local else { return false };
        let next_id = self.sessions.peek_id();
        (first_id..next_id).contains(&id)
    }

    /// Closes a new connection because there is no leader. If `input` begins with a four-letter
    /// word, sends the answer of a server that is not serving first.
    pub(super) fn reject_without_leader(&mut self, slot: Slot, input: &mut BytesMut) {
        let text = match &input[..4] {
            b"ruok" => "imok",
            b"isro" => "null",
            b"srvr" | b"stat" | b"cons" | b"mntr" | b"dump" | b"wchs" | b"wchc" | b"wchp" => {
                "This ZooKeeper instance is not currently serving requests\n"
            }
            _ => "",
        };
        input.clear();
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.out.extend_from_slice(text.as_bytes());
        }
        self.close_connection(slot);
    }

    /// Asks the leader for a session.
    pub(super) fn request_session(
        &mut self,
        slot: Slot,
        session: SessionId,
        timeout_ms: i32,
        read_only: Option<bool>,
        request: Request,
    ) {
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.phase = Phase::AwaitingLeader { session, timeout_ms, read_only };
        }
        self.propose(slot, session, request);
    }

    /// Forwards a request to the leader, or answers it once the earlier ones are answered.
    pub(super) fn serve_in_order(&mut self, slot: Slot, session: SessionId, xid: i32, op: OpCode, body: Bytes) {
        let received = Received { xid, op, body, is_throttled: self.faults.draw_throttling(op, self.now) };
        let is_forwarded =
            !received.is_throttled && self.read_only.is_none() && (is_write(op) || op == OpCode::CloseSession);
        let Some(connection) = self.connections.get_mut(slot) else { return };
        if !is_forwarded {
            if connection.waiting.is_empty() {
                self.serve_locally(slot, received);
            } else {
                connection.waiting.push_back(Waiting::Queued(received));
            }
            return;
        }
        let request = match op {
            OpCode::CloseSession => Request::End,
            OpCode::Sync => Request::Sync,
            _ => Request::Write(Write { identities: connection.identities.clone(), op, body: received.body.clone() }),
        };
        connection.waiting.push_back(Waiting::Forwarded(received));
        self.propose(slot, session, request);
    }

    fn propose(&mut self, slot: Slot, session: SessionId, request: Request) {
        let Some(connection) = self.connections.get(slot).map(|connection| connection.id) else { return };
        if let Some(replica) = &mut self.replica {
            replica.proposals.push(Proposal { connection, session, request });
        }
    }

    /// Takes the request that the leader's next answer belongs to: the connection's handshake, or
    /// its oldest request if that was forwarded.
    fn take_pending(&mut self, slot: Slot) -> Option<Pending> {
        let connection = self.connections.get_mut(slot)?;
        match connection.phase {
            Phase::AwaitingLeader { session: id, timeout_ms, read_only } => {
                Some(Pending::Handshake(Handshake { id, timeout_ms, read_only }))
            }
            Phase::Open { .. } => match connection.waiting.pop_front() {
                Some(Waiting::Forwarded(request)) => Some(Pending::Request(request)),
                Some(waiting @ Waiting::Queued(_)) => {
                    connection.waiting.push_front(waiting);
                    None
                }
                None => None,
            },
            Phase::New | Phase::Ignored | Phase::Closing | Phase::Closed => None,
        }
    }

    /// Binds a connection to its session, which may be new to this server.
    fn finish_handshake(&mut self, slot: Slot, handshake: Handshake) {
        let Handshake { id, timeout_ms, read_only } = handshake;
        self.sessions.add(id, timeout_ms);
        self.drop_connection_except(id, Some(slot));
        self.bind(slot, id, read_only, timeout_ms);
    }

    /// Drops the connection of the session `id`, unless it is the `spared` one.
    fn drop_connection_except(&mut self, id: SessionId, spared: Option<Slot>) {
        let Some(bound) = self.sessions.get(id).and_then(|session| session.connection) else { return };
        if Some(bound) != spared {
            self.drop_connection(bound);
        }
    }

    /// Answers the requests that have waited, up to the next one that needs the leader.
    fn serve_queued(&mut self, slot: Slot) {
        while let Some(connection) = self.connections.get_mut(slot) {
            match connection.waiting.pop_front() {
                Some(Waiting::Queued(request)) => self.serve_locally(slot, request),
                Some(waiting @ Waiting::Forwarded(_)) => {
                    connection.waiting.push_front(waiting);
                    break;
                }
                None => break,
            }
        }
        // The connection takes input again, even if it got no reply.
        self.connections.mark_ready(slot);
    }

    /// Answers one request on this server, now that all earlier ones are answered.
    fn serve_locally(&mut self, slot: Slot, request: Received) {
        let Some(session) = self.connections.get(slot).and_then(|connection| connection.session()) else { return };
        if request.is_throttled {
            return self.refuse(slot, request.xid, request.op, self.zxid, ErrorCode::ThrottledOp);
        }
        self.dispatch(slot, session, request.xid, request.op, request.body);
    }
}
