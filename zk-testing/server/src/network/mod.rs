//! The in-memory network between clients and a [`Server`]. Not part of the API.
//!
//! The network moves frames and injects [faults](Fault). It has no runtime: a test fixture owns the
//! [`Connection`]s, decides when each one is served, and passes the time.
//!
//! * A fixture with its own event loop reads the time from a [`Clock`], and attaches each client to
//!   its connection with a [`Link`].
//! * A fixture that implements `Io` or a stream reads and writes the connection's buffers itself.
//!
//! There is only one server. To imitate an ensemble, some faults make it treat a connection as a
//! lagging or stalled member would.

mod clock;
mod connection;
mod created_nodes;
mod fault;
mod link;
mod stall;

use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    ops::{Deref, DerefMut},
};

use bytes::BytesMut;
use zk_proto::{
    Instant,
    code::{ErrorCode, OpCode},
    record::{ReplyHeader, RequestHeader},
};

use self::{connection::Condition, created_nodes::CreatedNodes, stall::Stalls};
use crate::server::{Backup, ConnectionId, Server};

pub use self::{
    clock::Clock,
    connection::{Connection, Frame, encode},
    fault::{Fault, Lost, Request},
    link::Link,
};

/// The address of every client, for the server's statistics and for ACLs of the scheme `ip`.
const CLIENT_ADDRESS: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 50_000));

const PING_XID: i32 = -2;

/// A server, and the network in front of it. Dereferences to the server.
pub struct Network {
    server: Server,
    stalls: Stalls,
    created_nodes: CreatedNodes,
}

impl Network {
    /// Puts a network in front of `server`.
    pub fn new(server: Server) -> Self {
        Self { server, stalls: Stalls::default(), created_nodes: CreatedNodes::default() }
    }

    /// Returns the server's id for a connection. The server accepts it now, unless it has already.
    pub fn accept(&mut self, connection: &mut Connection, now: Instant) -> ConnectionId {
        *connection.id.get_or_insert_with(|| self.server.connect(CLIENT_ADDRESS, now))
    }

    /// Tells the server that a connection is closed.
    pub fn close(&mut self, connection: &Connection) {
        if let Some(id) = connection.id {
            self.server.handle_disconnected(id);
        }
    }

    /// Lets the server answer the requests that have arrived. Returns whether the connection stays
    /// open.
    pub fn serve(&mut self, connection: &mut Connection, now: Instant) -> bool {
        let id = self.accept(connection, now);
        while self.feed(connection, now) || self.transmit(connection) {}
        !self.server.wants_close(id)
    }

    /// As [`serve`](Self::serve), but injects the fault that `filter` chooses for each request.
    pub fn serve_with_faults(
        &mut self,
        connection: &mut Connection,
        mut filter: impl FnMut(&Request) -> Option<Fault>,
        now: Instant,
    ) -> bool {
        let id = self.accept(connection, now);
        while !connection.is_cut() {
            while self.transmit(connection) {}
            let Some(frame) = connection.receive() else { return !self.server.wants_close(id) };
            if connection.condition == Condition::Silent {
                continue;
            }
            if let Some(request) = Request::decode(&frame)
                && let Some(fault) = filter(&request)
            {
                self.inject(connection, fault, &request, &frame, now);
            } else {
                self.forward(connection, &frame, now);
            }
        }
        // The client may keep writing until it has read the replies from before the cut.
        connection.to_server.clear();
        false
    }

    /// Cuts all connections, and restarts the server with the state of a backup. Stalled writes
    /// are lost.
    pub fn restore(&mut self, backup: Backup, now: Instant) {
        self.stalls = Stalls::default();
        self.server.restore_backup(backup, now);
    }
}

/// The single steps of `serve` and `serve_with_faults`, for a fixture that acts between them.
impl Network {
    /// Passes the server as many of the client's bytes as it has room for. Returns whether it took
    /// any.
    pub fn feed(&mut self, connection: &mut Connection, now: Instant) -> bool {
        let id = self.accept(connection, now);
        let len_before = connection.to_server.len();
        self.server.handle_input(id, &mut connection.to_server, now);
        connection.to_server.len() < len_before
    }

    /// Passes the server one frame, unless a fault has made the connection silent or a stall holds
    /// the frame back.
    pub fn forward(&mut self, connection: &mut Connection, frame: &Frame, now: Instant) {
        if self.stalls.hold_if_first_reconnect(frame) {
            connection.condition = Condition::Silent;
        }
        if connection.condition != Condition::Silent {
            let id = self.accept(connection, now);
            self.handle_frame(id, frame, now);
        }
    }

    /// Breaks a connection at the request in `frame`. The fixture must then close it.
    pub fn disconnect(&mut self, connection: &mut Connection, loss: Lost, frame: &Frame, now: Instant) {
        let id = self.accept(connection, now);
        let sender = self.server.sender(id);
        let zxid_before = self.server.zxid();
        if loss.applies_request() {
            self.handle_frame(id, frame, now);
        }
        connection.cut();
        let Some(sender) = sender else { return };
        match loss {
            Lost::Request | Lost::Reply => {}
            Lost::ReplyThenServerLags => self.server.fall_behind(sender.session, zxid_before),
            Lost::RequestAndSession | Lost::ReplyAndSession => _ = self.server.expire(sender.session),
            Lost::RequestHeldByStall => self.stalls.begin(sender, Some(frame.clone())),
            Lost::ReplyThenServerStalls => self.stalls.begin(sender, None),
        }
    }

    /// Moves the server's next bytes to the connection. Returns whether there were any.
    pub fn transmit(&mut self, connection: &mut Connection) -> bool {
        let Some(bytes) = connection.id.and_then(|id| self.server.poll_transmit(id)) else { return false };
        connection.to_client.unsplit(BytesMut::from(bytes));
        true
    }

    fn inject(&mut self, connection: &mut Connection, fault: Fault, request: &Request, frame: &Frame, now: Instant) {
        let header = ReplyHeader { xid: request.xid, zxid: self.server.zxid(), err: ErrorCode::Ok };
        match fault {
            Fault::Disconnect(loss) => return self.disconnect(connection, loss, frame, now),
            Fault::StopAnswering => connection.condition = Condition::Silent,
            Fault::Refuse(err) => connection.send(|out| out.put(&ReplyHeader { err, ..header })),
            Fault::RefuseEntry(index, code) => connection.send_failed_multi(header, request.entries.len(), index, code),
        }
        // On a real server, even a refused request keeps the session alive. The in-memory server
        // has not seen this request, so it gets a ping instead, whose reply is discarded.
        let id = self.accept(connection, now);
        let ping = encode(|out| out.put(&RequestHeader { xid: PING_XID, op: OpCode::Ping }));
        self.handle_frame(id, &Frame::Request(ping), now);
        while self.server.poll_transmit(id).is_some() {}
    }

    fn handle_frame(&mut self, id: ConnectionId, frame: &Frame, now: Instant) {
        let zxid_before = self.server.zxid();
        self.server.handle_input(id, &mut frame.with_length(), now);
        self.created_nodes.record(&self.server, frame, zxid_before);
    }
}

impl Deref for Network {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

impl DerefMut for Network {
    fn deref_mut(&mut self) -> &mut Server {
        &mut self.server
    }
}
