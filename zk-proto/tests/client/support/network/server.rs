//! Wraps the in-memory server, to inject faults into single requests and to restore backups.
//!
//! The server is deterministic, so a backup is just a position in a journal of its inputs. To
//! restore it, a new server replays the journal up to there.
//!
//! There is only one server. To imitate an ensemble, some faults make it treat a new connection as
//! a lagging or stalled member would.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::{Deref, DerefMut},
};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Instant, Zxid,
    code::{ErrorCode, OpCode},
    record::{MultiHeader, MultiRequest, ReplyHeader, RequestHeader},
    wire::{Decoder, Encoder},
};
use zk_testing::server::{ConnectionId, NodeInfo, Options, Server, SessionInfo};

use super::{Connection, Frame, framed};

const SEED: u64 = 1;

/// A request other than a ping or `closeSession`.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    xid: i32,
    pub(crate) op: OpCode,
    /// The operations of a multi.
    pub(crate) entries: Vec<OpCode>,
    /// The path of a read of data or children, or of the first operation of a multi.
    pub(crate) path: Option<String>,
}

impl Request {
    /// Returns `None` for a ping or `closeSession`, which never get a fault.
    fn decode(frame: &Bytes) -> Option<Self> {
        let mut decoder = Decoder::new(frame.clone());
        let RequestHeader { xid, op } = decoder.get().unwrap();
        let mut request = Self { xid, op, entries: Vec::new(), path: None };
        match op {
            OpCode::Ping | OpCode::CloseSession => return None,
            OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2 => {
                request.path = Some(decoder.required_text().unwrap().into());
            }
            OpCode::Multi => {
                let multi: MultiRequest = decoder.clone().get().unwrap();
                request.entries = multi.entries.iter().map(|entry| entry.header.op).collect();
                let _first_header: MultiHeader = decoder.get().unwrap();
                request.path = Some(decoder.required_text().unwrap().into());
            }
            _ => {}
        }
        Some(request)
    }
}

/// What happens to a request instead of its reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    Refuse(ErrorCode),
    /// The multi's operation with this index fails.
    RefuseEntry(usize, ErrorCode),
    Disconnect(Lost),
    /// Neither this request nor any later message on the connection is answered.
    StopAnswering,
}

/// What is lost with a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lost {
    /// The server never sees the request. `explore` calls this `Fault::Cut`.
    Request,
    /// The server applies the request, but the client gets no reply. `explore` calls this
    /// `Fault::Lost`.
    Reply,
    /// The reply is lost, and the client reconnects to a lagging server. That server shows the
    /// write only after the client syncs or writes. `explore` calls this `Fault::LateCommit`.
    ReplyThenServerLags,
    /// As `Request`, and the session expires. `explore` calls this `Fault::Expired`.
    RequestAndSession,
    /// As `Reply`, and the session then expires.
    ReplyAndSession,
    /// A stalled server holds back the request and the client's next handshake, until
    /// [`end_stall`](JournaledServer::end_stall). The request is then applied late.
    RequestHeldByStall,
    /// As `RequestHeldByStall`, but the request is applied first, and only the handshake is
    /// held.
    ReplyThenServerStalls,
}

/// A recorded call of the server, which `restore` replays.
type Input = Box<dyn Fn(&mut Server)>;

pub(crate) struct JournaledServer {
    server: Server,
    journal: Vec<Input>,
    restores: usize,
    stall: Option<Stall>,
    /// Each node as it was created, by its `czxid` and path. `None` until a test asks for them.
    created_nodes: Option<BTreeMap<(Zxid, String), NodeInfo>>,
    /// The `czxid` of each node that a `createContainer` has made.
    containers: BTreeSet<Zxid>,
}

/// The frames that a stalled server has received, and handles only in `end_stall`. By then, the
/// client has given up on that server, and has reconnected as if to another one.
#[derive(Default)]
struct Stall {
    /// Empty if the write was applied before the stall.
    write: BytesMut,
    /// The client's first attempt to reconnect. Later attempts are answered, as if by another
    /// server.
    handshake: Option<BytesMut>,
}

/// A connection's id on the server, which is valid until the next restore.
#[derive(Clone, Copy)]
pub(super) struct Accepted {
    id: ConnectionId,
    /// How many restores had happened when the connection was accepted.
    restores_before: usize,
}

/// The length of the journal when the backup was made.
#[derive(Clone, Copy)]
pub(crate) struct Backup(usize);

impl JournaledServer {
    pub(crate) fn new(options: Options) -> Self {
        Self {
            server: Server::new(options, SEED),
            journal: Vec::new(),
            restores: 0,
            stall: None,
            created_nodes: None,
            containers: BTreeSet::new(),
        }
    }

    /// Begins to record the nodes that clients create, so that a test sees short-lived ones too.
    pub(crate) fn record_created_nodes(&mut self) {
        self.created_nodes = Some(BTreeMap::new());
    }

    /// Returns the recorded nodes in the order of their creation, each in its first state.
    pub(crate) fn created_nodes(&self) -> Vec<NodeInfo> {
        self.created_nodes.as_ref().expect("the server records no nodes").values().cloned().collect()
    }

    /// Returns whether the node with this `czxid` was created as a container.
    pub(crate) fn is_container(&self, czxid: Zxid) -> bool {
        self.containers.contains(&czxid)
    }

    /// Calls `input` on the server, and records the call so that `restore` can replay it.
    pub(crate) fn call_journaled<T>(&mut self, input: impl Fn(&mut Server) -> T + 'static) -> T {
        let output = input(&mut self.server);
        self.journal.push(Box::new(move |server| drop(input(server))));
        output
    }

    /// Handles the requests that have arrived, each with the fault that `filter` chooses. Returns
    /// whether the connection stays open.
    pub(crate) fn serve(
        &mut self,
        connection: &mut Connection,
        filter: impl Fn(&Request) -> Option<Fault>,
        now: Instant,
    ) -> bool {
        let id = connection.accepted.get_or_insert_with(|| self.accept_connection(now)).id;
        loop {
            while let Some(output) = self.poll_transmit(id) {
                connection.to_client.extend_from_slice(&output);
            }
            let Some(frame) = connection.receive() else { return !self.wants_close(id) };
            if connection.is_server_silent {
                continue;
            }
            match frame {
                Frame::Handshake(body) => self.serve_handshake(connection, id, &body, now),
                Frame::Request(body) => {
                    let stays_open = self.serve_request(connection, id, &body, &filter, now);
                    if !stays_open {
                        return false;
                    }
                }
            }
        }
    }

    fn accept_connection(&mut self, now: Instant) -> Accepted {
        let made_up_client_address = ([127, 0, 0, 1], 50_000);
        let id = self.call_journaled(move |server| server.connect(made_up_client_address.into(), now));
        Accepted { id, restores_before: self.restores }
    }

    /// Passes a handshake to the server. The first one during a stall is kept for `end_stall`
    /// instead, and its connection gets no answer.
    fn serve_handshake(&mut self, connection: &mut Connection, id: ConnectionId, body: &[u8], now: Instant) {
        match &mut self.stall {
            Some(stall) if stall.handshake.is_none() => {
                stall.handshake = Some(framed(body));
                connection.is_server_silent = true;
            }
            _ => self.handle_frame(id, framed(body), now),
        }
    }

    /// Returns whether the connection stays open.
    fn serve_request(
        &mut self,
        connection: &mut Connection,
        id: ConnectionId,
        body: &Bytes,
        filter: impl Fn(&Request) -> Option<Fault>,
        now: Instant,
    ) -> bool {
        let request = Request::decode(body);
        let fault = request.as_ref().and_then(filter);
        let (Some(request), Some(fault)) = (request, fault) else {
            self.handle_frame(id, framed(body), now);
            return true;
        };
        let header = ReplyHeader { xid: request.xid, zxid: self.zxid(), err: ErrorCode::Ok };
        match fault {
            Fault::Disconnect(loss) => {
                self.apply_loss(id, loss, body, now);
                return false;
            }
            Fault::StopAnswering => connection.is_server_silent = true,
            Fault::Refuse(err) => connection.send(|out| out.put(&ReplyHeader { err, ..header })),
            Fault::RefuseEntry(failed, code) => {
                send_failed_multi(connection, header, request.entries.len(), failed, code)
            }
        }
        // On a real server, even a refused request keeps the session alive. The in-memory server
        // has not seen this request, so it gets a ping instead.
        self.keep_session_alive(id, now);
        true
    }

    /// Sends the server a ping, and discards the reply.
    fn keep_session_alive(&mut self, id: ConnectionId, now: Instant) {
        const PING_XID: i32 = -2;
        let mut ping = BytesMut::new();
        Encoder::new(&mut ping).put(&RequestHeader { xid: PING_XID, op: OpCode::Ping });
        self.handle_frame(id, framed(&ping), now);
        while self.poll_transmit(id).is_some() {}
    }

    /// Applies the server-side effects of `loss`, before the connection breaks.
    fn apply_loss(&mut self, id: ConnectionId, loss: Lost, request: &[u8], now: Instant) {
        let is_ours = |session: &SessionInfo| session.connection == Some(id);
        let session = self.sessions().into_iter().find(is_ours).unwrap().id;
        let zxid_before = self.zxid();
        let is_request_lost = matches!(loss, Lost::Request | Lost::RequestAndSession | Lost::RequestHeldByStall);
        if !is_request_lost {
            self.handle_frame(id, framed(request), now);
        }
        match loss {
            Lost::Request | Lost::Reply => {}
            Lost::RequestHeldByStall => self.stall.get_or_insert_default().write = framed(request),
            // Start a stall that holds back no write, because the write was applied above.
            Lost::ReplyThenServerStalls => self.stall.get_or_insert_default().write = BytesMut::new(),
            Lost::ReplyThenServerLags => self.fall_behind(session, zxid_before),
            Lost::RequestAndSession | Lost::ReplyAndSession => _ = self.expire(session),
        }
    }

    /// Handles the handshake that a stalled server has held back, and then the write. The handshake
    /// moves the session back to this server, which is why the old write is still accepted.
    pub(crate) fn end_stall(&mut self, now: Instant) {
        let id = self.accept_connection(now).id;
        let stall = self.stall.take().expect("the server is stalled");
        self.handle_frame(id, stall.handshake.expect("the client has tried to reconnect"), now);
        self.handle_frame(id, stall.write, now);
        self.call_journaled(move |server| server.handle_disconnected(id));
    }

    fn handle_frame(&mut self, connection: ConnectionId, frame: BytesMut, now: Instant) {
        let zxid_before = self.zxid();
        // The opcode follows the frame's length and the xid.
        let creates_container = frame.get(8..12) == Some(&i32::from(OpCode::CreateContainer).to_be_bytes());
        self.call_journaled(move |server| server.handle_input(connection, &mut frame.clone(), now));
        if creates_container && self.zxid() != zxid_before {
            self.containers.insert(self.zxid());
        }
        let Some(created_nodes) = &mut self.created_nodes else { return };
        for node in self.server.dump("/").into_iter().filter(|node| node.stat.czxid > zxid_before) {
            created_nodes.insert((node.stat.czxid, node.path.clone()), node);
        }
    }

    pub(crate) fn close(&mut self, connection: Connection) {
        let Some(Accepted { id, restores_before }) = connection.accepted else { return };
        // A restore has already disconnected all older connections, and their ids may be reused.
        if restores_before == self.restores {
            self.call_journaled(move |server| server.handle_disconnected(id));
        }
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.call_journaled(move |server| server.handle_timeout(now));
    }

    pub(crate) fn backup(&self) -> Backup {
        Backup(self.journal.len())
    }

    /// Rebuilds the server's state at `backup`, and restarts the server without any connection.
    pub(crate) fn restore(&mut self, backup: Backup, now: Instant) {
        self.server = Server::new(self.server.options().clone(), SEED);
        self.restores += 1;
        self.journal.truncate(backup.0);
        self.journal.iter().for_each(|input| input(&mut self.server));
        self.call_journaled(move |server| {
            server.restart(now);
            server.connections().into_iter().for_each(|connection| server.handle_disconnected(connection));
        });
    }
}

/// Sends the reply to a multi of `len` operations, in which the one at index `failed` gets `code`.
fn send_failed_multi(connection: &mut Connection, header: ReplyHeader, len: usize, failed: usize, code: ErrorCode) {
    connection.send(|out| {
        out.put(&header);
        for index in 0..len {
            let err = match index.cmp(&failed) {
                Ordering::Less => ErrorCode::Ok,
                Ordering::Equal => code,
                Ordering::Greater => ErrorCode::RuntimeInconsistency,
            };
            out.put(&MultiHeader { op: OpCode::Error, done: false, err });
            out.put(&err);
        }
        out.put(&MultiHeader::END);
    });
}

impl Deref for JournaledServer {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

/// Calls through this bypass the journal, so a restore does not replay them.
impl DerefMut for JournaledServer {
    fn deref_mut(&mut self) -> &mut Server {
        &mut self.server
    }
}
