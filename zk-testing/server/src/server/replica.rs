//! A server that follows a leader: its requests to the leader, and how it handles the answers.
//!
//! The server answers reads from the transactions that it has applied. It forwards writes, syncs
//! and session requests to the leader at once, without waiting for earlier ones. Any other request
//! waits until all earlier ones of its connection are answered, so that replies come in the order
//! of requests. Only authentication is answered at once, as on real servers.
//!
//! Without a leader, the server refuses all clients or is read-only: see [`ServerRole`].

use std::{collections::BTreeMap, mem};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Instant, SessionId,
    code::{ErrorCode, OpCode},
};

use super::{
    ConnectionId, Options, ReadOnly, Server,
    connections::{ConnectionSlot, Phase},
    leader::{ForwardedRequest, LeaderReply, Request, Write},
    requests::is_write_or_sync,
    writes::txn::{Action, Txn},
};

/// The additional state of a server in an ensemble.
#[derive(Default)]
pub(super) struct Replica {
    /// Requests that were not sent to the leader yet.
    requests_to_forward: Vec<ForwardedRequest>,
    /// Sessions that were active here since the last report to the leader, with their timeouts.
    pub(super) active_sessions: BTreeMap<SessionId, i32>,
    refuses_clients: bool,
    /// While the server is read-only: the id from which it numbers its local sessions.
    first_local_session: Option<SessionId>,
}

pub(super) enum UnansweredRequest {
    /// It was forwarded to the leader.
    Forwarded(ClientRequest),
    /// This server answers it, once the earlier ones are answered.
    Queued(ClientRequest),
}

pub(super) struct ClientRequest {
    xid: i32,
    op: OpCode,
    body: Bytes,
    /// Whether the server answers it with `ThrottledOp`, in order, instead of forwarding it.
    is_throttled: bool,
}

/// The handshake or request that waits for the leader's next answer on a connection.
enum AwaitingLeader {
    Handshake(Handshake),
    Request(ClientRequest),
}

/// A connect request that waits for the leader to create or confirm its session.
struct Handshake {
    id: SessionId,
    timeout_ms: i32,
    /// Whether the client accepts a read-only server. Old clients omit this field.
    read_only: Option<bool>,
}

/// The role of a server in its ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum ServerRole {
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
    #[doc(hidden)]
    pub fn replica(options: Options, seed: u64) -> Self {
        let mut server = Self::new(options, seed);
        server.replica = Some(Box::new(Replica { refuses_clients: true, ..Replica::default() }));
        server
    }

    /// Joins or leaves the ensemble. All connections are dropped, and pending requests to the
    /// leader are forgotten.
    #[doc(hidden)]
    pub fn set_role(&mut self, role: ServerRole, now: Instant) {
        self.advance_clock(now);
        self.cut_all();
        self.sessions.forget_local();
        // A real server restarts its session numbering whenever it starts serving in a new role.
        self.sessions.seed_ids(self.options.server_id, self.wall_ms());
        let read_only = match role {
            ServerRole::Member | ServerRole::NotServing => None,
            ServerRole::ReadOnly(read_only) => Some(read_only),
        };
        self.read_only = read_only;
        let refuses_clients = role == ServerRole::NotServing;
        let first_local_session = if read_only.is_some() { Some(self.sessions.peek_id()) } else { None };
        self.replica = Some(Box::new(Replica { refuses_clients, first_local_session, ..Replica::default() }));
    }

    /// A single server counts as a member.
    #[doc(hidden)]
    pub fn role(&self) -> ServerRole {
        match self.read_only {
            Some(read_only) => ServerRole::ReadOnly(read_only),
            None if self.refuses_clients() => ServerRole::NotServing,
            None => ServerRole::Member,
        }
    }

    /// Takes the requests to the leader, in order.
    #[doc(hidden)]
    pub fn take_requests_to_forward(&mut self) -> Vec<ForwardedRequest> {
        self.replica.as_mut().map(|replica| mem::take(&mut replica.requests_to_forward)).unwrap_or_default()
    }

    #[doc(hidden)]
    pub fn has_active_sessions(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| !replica.active_sessions.is_empty())
    }

    /// Takes the sessions that were active since the last call, with their timeouts.
    #[doc(hidden)]
    pub fn take_active_sessions(&mut self) -> BTreeMap<SessionId, i32> {
        self.replica.as_mut().map(|replica| mem::take(&mut replica.active_sessions)).unwrap_or_default()
    }

    /// Applies the next transaction, and answers the connection that requested it.
    #[doc(hidden)]
    pub fn commit(&mut self, txn: &Txn, requester: Option<ConnectionId>, now: Instant) {
        self.advance_clock(now);
        let requester = requester.and_then(|connection| self.connections.slot(connection));
        // Drop the connection of an ended session, unless it sent the close and needs the reply.
        if let Action::CloseSession { .. } = txn.action {
            self.drop_connection_except(txn.session, requester);
        }
        let outcome = self.apply_txn(txn.clone());
        let Some(slot) = requester else { return };
        match self.take_awaiting_leader(slot) {
            Some(AwaitingLeader::Handshake(handshake)) => self.finish_handshake(slot, handshake),
            // The session has reconnected to another server, so this connection is obsolete.
            Some(AwaitingLeader::Request(_)) if matches!(txn.action, Action::Failure(ErrorCode::SessionMoved)) => {
                self.close_connection(slot);
            }
            Some(AwaitingLeader::Request(request)) => {
                self.answer_write(slot, request.xid, request.op, outcome);
                self.serve_queued(slot);
            }
            None => {}
        }
    }

    /// Handles an answer of the leader without a transaction.
    #[doc(hidden)]
    pub fn handle_leader_reply(&mut self, connection: ConnectionId, reply: LeaderReply, now: Instant) {
        self.advance_clock(now);
        let Some(slot) = self.connections.slot(connection) else { return };
        match self.take_awaiting_leader(slot) {
            Some(AwaitingLeader::Handshake(handshake)) => {
                if reply == LeaderReply::SessionAlive {
                    self.finish_handshake(slot, handshake);
                } else {
                    self.refuse_session(slot, handshake.read_only);
                }
            }
            Some(AwaitingLeader::Request(request)) => {
                if let LeaderReply::Refused(error) = reply {
                    self.answer_write(slot, request.xid, request.op, Err(error));
                } else {
                    // A sync needs no transaction, so this server writes the reply.
                    self.serve_locally(slot, request);
                }
                self.serve_queued(slot);
            }
            None => {}
        }
    }
}

/// # For the rest of the server
impl Server {
    pub(super) fn refuses_clients(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| replica.refuses_clients)
    }

    #[doc(hidden)]
    pub fn has_requests_to_forward(&self) -> bool {
        self.replica.as_ref().is_some_and(|replica| !replica.requests_to_forward.is_empty())
    }

    /// Returns whether `id` may be a local session that this server has created. A read-only server
    /// may report only such a session as expired, because only the leader knows about the others.
    pub(super) fn may_be_local(&self, id: SessionId) -> bool {
        // A standalone server has created all sessions itself.
        let Some(replica) = &self.replica else { return true };
        let Some(first_id) = replica.first_local_session else { return false };
        let next_id = self.sessions.peek_id();
        (first_id..next_id).contains(&id)
    }

    /// Closes a new connection because there is no leader. If `input` begins with a four-letter
    /// word, sends the answer of a server that is not serving first. `input` must have at least
    /// four bytes.
    pub(super) fn reject_without_leader(&mut self, slot: ConnectionSlot, input: &mut BytesMut) {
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
        slot: ConnectionSlot,
        session: SessionId,
        timeout_ms: i32,
        read_only: Option<bool>,
        request: Request,
    ) {
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.phase = Phase::AwaitingLeader { session, timeout_ms, read_only };
        }
        self.forward_to_leader(slot, session, request);
    }

    /// Forwards a request to the leader, or answers it once the earlier ones are answered.
    pub(super) fn forward_or_serve_in_order(
        &mut self,
        slot: ConnectionSlot,
        session: SessionId,
        xid: i32,
        op: OpCode,
        body: Bytes,
    ) {
        let received = ClientRequest { xid, op, body, is_throttled: self.faults.draw_throttling(op, self.now) };
        let is_forwarded =
            !received.is_throttled && !self.is_read_only() && (is_write_or_sync(op) || op == OpCode::CloseSession);
        let Some(connection) = self.connections.get_mut(slot) else { return };
        if !is_forwarded {
            if connection.unanswered.is_empty() {
                self.serve_locally(slot, received);
            } else {
                connection.unanswered.push_back(UnansweredRequest::Queued(received));
            }
            return;
        }
        let request = match op {
            OpCode::CloseSession => Request::CloseSession,
            OpCode::Sync => Request::Sync,
            _ => Request::Write(Write { identities: connection.identities.clone(), op, body: received.body.clone() }),
        };
        connection.unanswered.push_back(UnansweredRequest::Forwarded(received));
        self.forward_to_leader(slot, session, request);
    }

    fn forward_to_leader(&mut self, slot: ConnectionSlot, session: SessionId, request: Request) {
        let Some(connection) = self.connections.get(slot).map(|connection| connection.id) else { return };
        if let Some(replica) = &mut self.replica {
            replica.requests_to_forward.push(ForwardedRequest { connection, session, request });
        }
    }

    /// Takes the request that the leader's next answer belongs to: the connection's handshake, or
    /// its oldest request if that was forwarded.
    fn take_awaiting_leader(&mut self, slot: ConnectionSlot) -> Option<AwaitingLeader> {
        let connection = self.connections.get_mut(slot)?;
        match connection.phase {
            Phase::AwaitingLeader { session: id, timeout_ms, read_only } => {
                Some(AwaitingLeader::Handshake(Handshake { id, timeout_ms, read_only }))
            }
            Phase::Open { .. } => match connection.unanswered.pop_front() {
                Some(UnansweredRequest::Forwarded(request)) => Some(AwaitingLeader::Request(request)),
                Some(waiting @ UnansweredRequest::Queued(_)) => {
                    connection.unanswered.push_front(waiting);
                    None
                }
                None => None,
            },
            Phase::New | Phase::Ignored | Phase::Closing | Phase::Closed => None,
        }
    }

    /// Binds a connection to its session, which may be new to this server.
    fn finish_handshake(&mut self, slot: ConnectionSlot, handshake: Handshake) {
        let Handshake { id, timeout_ms, read_only } = handshake;
        self.sessions.add(id, timeout_ms);
        self.drop_connection_except(id, Some(slot));
        self.accept_session(slot, id, read_only, timeout_ms);
    }

    /// Drops the connection of the session `id`, unless it is the `spared` one.
    fn drop_connection_except(&mut self, id: SessionId, spared: Option<ConnectionSlot>) {
        let Some(bound) = self.sessions.get(id).and_then(|session| session.connection) else { return };
        if Some(bound) != spared {
            self.drop_connection(bound);
        }
    }

    /// Answers the requests that have waited, up to the next one that needs the leader.
    fn serve_queued(&mut self, slot: ConnectionSlot) {
        while let Some(connection) = self.connections.get_mut(slot) {
            match connection.unanswered.pop_front() {
                Some(UnansweredRequest::Queued(request)) => self.serve_locally(slot, request),
                Some(waiting @ UnansweredRequest::Forwarded(_)) => {
                    connection.unanswered.push_front(waiting);
                    break;
                }
                None => break,
            }
        }
        // A connection stops taking input while it has too many unanswered requests. It may have
        // room again now, so mark it as ready even if it got no reply.
        self.connections.mark_ready(slot);
    }

    /// Answers one request on this server, now that all earlier ones are answered.
    fn serve_locally(&mut self, slot: ConnectionSlot, request: ClientRequest) {
        let Some(session) = self.connections.get(slot).and_then(|connection| connection.session()) else { return };
        if request.is_throttled {
            return self.refuse(slot, request.xid, request.op, self.zxid, ErrorCode::ThrottledOp);
        }
        self.dispatch(slot, session, request.xid, request.op, request.body);
    }
}
