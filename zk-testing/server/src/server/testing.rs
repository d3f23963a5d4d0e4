//! The harness of the server's unit tests: a server in virtual time, with clients that exchange raw
//! frames.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Instant,
    code::{CreateMode, ErrorCode, OpCode},
    record::{ConnectRequest, ConnectResponse, GetDataRequest, RequestHeader},
    wire::{Decoder, Jute, split_frame},
};

pub(super) use super::test_frames::{Frame, NO_BODY, connect_request, create, frame, text};
use super::{ConnectionId, Options, Server};

pub(super) struct Harness {
    pub(super) server: Server,
    pub(super) now: Instant,
    last_xid: i32,
}

impl Harness {
    pub(super) fn new() -> Self {
        Self::with(|_| {})
    }

    pub(super) fn with(change: impl FnOnce(&mut Options)) -> Self {
        let mut options = Options::default();
        change(&mut options);
        Self { server: Server::new(options, 1), now: Instant::ORIGIN, last_xid: 0 }
    }

    /// Advances virtual time, and fires the server's timers on the way.
    pub(super) fn advance(&mut self, time: Duration) {
        let until = self.now + time;
        while let Some(due) = self.server.poll_timeout().filter(|due| *due <= until) {
            self.now = self.now.max(due);
            self.server.handle_timeout(self.now);
        }
        self.now = until;
    }

    /// Opens a connection without sending anything.
    pub(super) fn dial(&mut self) -> ConnectionId {
        self.server.connect(([127, 0, 0, 1], 50_000).into(), self.now)
    }

    /// Opens a connection and a session of 10 seconds.
    pub(super) fn connect(&mut self) -> ConnectionId {
        self.connect_with(&connect_request()).0
    }

    pub(super) fn connect_with(&mut self, request: &ConnectRequest) -> (ConnectionId, Option<ConnectResponse>) {
        let connection = self.dial();
        self.input(connection, &frame(|out| out.put(request)));
        let answer = self.output(connection);
        (connection, answer.first().map(|body| Decoder::new(body.clone()).get().unwrap()))
    }

    pub(super) fn resume_session(&mut self, response: &ConnectResponse) -> (ConnectionId, Option<ConnectResponse>) {
        let passwd = response.passwd.clone();
        self.connect_with(&ConnectRequest { session_id: response.session_id, passwd, ..connect_request() })
    }

    pub(super) fn input(&mut self, connection: ConnectionId, bytes: &[u8]) {
        let mut input = BytesMut::from(bytes);
        self.server.handle_input(connection, &mut input, self.now);
    }

    pub(super) fn output(&mut self, connection: ConnectionId) -> Vec<Bytes> {
        // Empties the server's queue of ready connections, which the harness does not use.
        while self.server.poll_ready().is_some() {}
        let mut output = BytesMut::new();
        while let Some(bytes) = self.server.poll_transmit(connection) {
            output.extend_from_slice(&bytes);
        }
        let frames = std::iter::from_fn(|| split_frame(&mut output, usize::MAX).unwrap()).collect();
        assert!(output.is_empty(), "the output ends with an incomplete frame: {output:?}");
        frames
    }

    /// Like `output`, with each frame split into its 16-byte reply header and its body.
    pub(super) fn frames(&mut self, connection: ConnectionId) -> Vec<Frame> {
        let frame = |mut body: Bytes| {
            let header = Decoder::new(body.split_to(16)).get().unwrap();
            Frame { header, body }
        };
        self.output(connection).into_iter().map(frame).collect()
    }

    /// Sends a request, and returns all frames that the server sends.
    pub(super) fn exchange<T: Jute>(&mut self, connection: ConnectionId, op: OpCode, request: &T) -> Vec<Frame> {
        self.last_xid += 1;
        let xid = self.last_xid;
        let request = frame(|out| {
            out.put(&RequestHeader { xid, op });
            out.put(request);
        });
        self.input(connection, &request);
        self.frames(connection)
    }

    /// Sends a request, and returns the reply. Discards any watch events that come before it.
    pub(super) fn call<T: Jute>(&mut self, connection: ConnectionId, op: OpCode, request: &T) -> Frame {
        self.exchange(connection, op, request).pop().expect("a request is answered")
    }

    pub(super) fn call_without_body(&mut self, connection: ConnectionId, op: OpCode) -> Frame {
        self.call(connection, op, &NO_BODY)
    }

    pub(super) fn create(&mut self, connection: ConnectionId, path: &str, mode: CreateMode) -> ErrorCode {
        self.call(connection, OpCode::Create, &create(path, mode)).header.err
    }

    /// Sends a create for each node in one write, with xids from 1. Returns the xids that are
    /// answered.
    pub(super) fn pipeline_creates(&mut self, connection: ConnectionId, nodes: &[(OpCode, &str)]) -> Vec<i32> {
        let mut bytes = BytesMut::new();
        for (xid, (op, path)) in (1..).zip(nodes) {
            bytes.unsplit(frame(|out| {
                out.put(&RequestHeader { xid, op: *op });
                out.put(&create(path, CreateMode::Persistent));
            }));
        }
        self.input(connection, &bytes);
        self.frames(connection).iter().map(|reply| reply.header.xid).collect()
    }

    /// Sends a read that sets a watch. `exists` and `getChildren` have the same body as `getData`.
    pub(super) fn watch(&mut self, connection: ConnectionId, op: OpCode, path: &str) -> ErrorCode {
        self.call(connection, op, &GetDataRequest { path: text(path), watch: true }).header.err
    }

    pub(super) fn wants_close(&self, connection: ConnectionId) -> bool {
        self.server.wants_close(connection)
    }
}
