//! Tests of the ensemble in virtual time, with clients that exchange raw frames.
//!
//! These tests show that the ensemble reproduces the failures of a real one, such as stale reads
//! and lost requests. That it keeps ZooKeeper's guarantees is checked by every simulated run.

mod faults;
mod lagging_leader;
mod sessions;

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use zk_proto::{
    Instant, SessionId, Zxid,
    code::{CreateMode, ErrorCode, OpCode},
    record::{
        ConnectRequest, ConnectResponse, GetDataRequest, GetDataResponse, RequestHeader, SetDataRequest, SyncRequest,
    },
    wire::{Decoder, Jute, split_frame},
};

use crate::{
    sim::ensemble::{Endpoint, Ensemble, EnsembleOptions},
    test_frames::{Frame, connect_request, create, frame, text},
};

/// The longest latency between servers in these tests.
const MAX_SERVER_LATENCY: Duration = Duration::from_millis(100);

/// How long to wait for a reply. It is less than the sync limit, after which an isolated server
/// drops its clients.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// An ensemble with a virtual clock. By default, it has three servers and a sync limit of 2.5 s. A
/// new node contains `"data"`.
struct Harness {
    ensemble: Ensemble,
    now: Instant,
    last_xid: i32,
}

impl Harness {
    fn new() -> Self {
        Self::with(|_| {})
    }

    fn with(change: impl FnOnce(&mut EnsembleOptions)) -> Self {
        let mut options = EnsembleOptions { lag: MAX_SERVER_LATENCY, ..EnsembleOptions::default() };
        change(&mut options);
        Self { ensemble: Ensemble::new(options, 1), now: Instant::ORIGIN, last_xid: 0 }
    }

    fn leader(&self) -> usize {
        self.ensemble.leader().expect("there is a leader")
    }

    /// Returns the servers that do not lead.
    fn followers(&self) -> Vec<usize> {
        (0..self.ensemble.len()).filter(|server| Some(*server) != self.ensemble.leader()).collect()
    }

    fn advance(&mut self, time: Duration) {
        let until = self.now + time;
        while self.step(until) {}
        self.now = until;
    }

    /// Advances to the next event. Returns false if there is none before `until`.
    fn step(&mut self, until: Instant) -> bool {
        let Some(due) = self.ensemble.poll_timeout().filter(|due| *due <= until) else { return false };
        self.now = self.now.max(due);
        self.ensemble.handle_timeout(self.now);
        true
    }

    /// Opens a connection without a handshake.
    fn dial(&mut self, server: usize) -> Option<Endpoint> {
        self.ensemble.connect(server, ([127, 0, 0, 1], 50_000).into(), self.now)
    }

    /// Opens a connection and a session of 10 seconds.
    fn connect(&mut self, server: usize) -> Endpoint {
        let (endpoint, answer) = self.connect_with(server, &connect_request());
        assert!(answer.is_some_and(|answer| answer.timeout_ms > 0), "server {server} did not grant a session");
        endpoint
    }

    /// Opens a connection with this connect request. Returns the response, if there is one. A
    /// timeout of 0 in it means that the session has expired.
    fn connect_with(&mut self, server: usize, request: &ConnectRequest) -> (Endpoint, Option<ConnectResponse>) {
        let endpoint = self.dial(server).expect("the server listens");
        self.input(endpoint, &frame(|out| out.put(request)));
        let until = self.now + REPLY_TIMEOUT;
        loop {
            if let Some(answer) = self.output(endpoint).first() {
                return (endpoint, Some(Decoder::new(answer.clone()).get().unwrap()));
            }
            if self.ensemble.wants_close(endpoint) || !self.step(until) {
                return (endpoint, None);
            }
        }
    }

    fn connect_response(&mut self, server: usize, request: &ConnectRequest) -> Option<ConnectResponse> {
        let (_, response) = self.connect_with(server, request);
        response
    }

    /// Resumes the session of an earlier connect response.
    fn resume_session(&mut self, server: usize, response: &ConnectResponse) -> (Endpoint, Option<ConnectResponse>) {
        let passwd = response.passwd.clone();
        self.connect_with(server, &ConnectRequest { session_id: response.session_id, passwd, ..connect_request() })
    }

    fn input(&mut self, endpoint: Endpoint, bytes: &[u8]) {
        let mut input = BytesMut::from(bytes);
        self.ensemble.handle_input(endpoint, &mut input, self.now);
        assert!(input.is_empty(), "the server left input unread: {input:?}");
    }

    fn output(&mut self, endpoint: Endpoint) -> Vec<Bytes> {
        // An event loop would learn here which connections have output. The harness asks `endpoint`
        // directly, so it discards these notifications.
        while self.ensemble.poll_ready().is_some() {}
        let mut output = BytesMut::new();
        while let Some(bytes) = self.ensemble.poll_transmit(endpoint) {
            output.extend_from_slice(&bytes);
        }
        std::iter::from_fn(|| split_frame(&mut output, usize::MAX).unwrap()).collect()
    }

    /// Like `output`, with each frame split into its 16-byte reply header and its body.
    fn frames(&mut self, endpoint: Endpoint) -> Vec<Frame> {
        let split_header = |mut body: Bytes| {
            let header = Decoder::new(body.split_to(16)).get().unwrap();
            Frame { header, body }
        };
        self.output(endpoint).into_iter().map(split_header).collect()
    }

    /// Sends a request, and returns its xid.
    fn send<T: Jute>(&mut self, endpoint: Endpoint, op: OpCode, request: &T) -> i32 {
        self.last_xid += 1;
        let xid = self.last_xid;
        let request = frame(|out| {
            out.put(&RequestHeader { xid, op });
            out.put(request);
        });
        self.input(endpoint, &request);
        xid
    }

    /// Sends a request, and advances the clock until the reply. Returns all frames up to that
    /// reply, which is the last. Returns nothing if the connection closes or `REPLY_TIMEOUT` passes
    /// first.
    fn exchange<T: Jute>(&mut self, endpoint: Endpoint, op: OpCode, request: &T) -> Vec<Frame> {
        let sent_xid = self.send(endpoint, op, request);
        // A ping is always answered with the reserved xid -2.
        let xid = if op == OpCode::Ping { -2 } else { sent_xid };
        let until = self.now + REPLY_TIMEOUT;
        let mut frames = Vec::new();
        loop {
            frames.extend(self.frames(endpoint));
            if frames.last().is_some_and(|frame: &Frame| frame.header.xid == xid) {
                return frames;
            }
            if self.ensemble.wants_close(endpoint) || !self.step(until) {
                return Vec::new();
            }
        }
    }

    fn call<T: Jute>(&mut self, endpoint: Endpoint, op: OpCode, request: &T) -> Frame {
        self.exchange(endpoint, op, request).pop().unwrap_or_else(|| panic!("{op} is not answered"))
    }

    fn create(&mut self, endpoint: Endpoint, path: &str, mode: CreateMode) -> ErrorCode {
        self.call(endpoint, OpCode::Create, &create(path, mode)).header.err
    }

    fn set(&mut self, endpoint: Endpoint, path: &str, data: &str) -> ErrorCode {
        self.call(endpoint, OpCode::SetData, &set(path, data)).header.err
    }

    /// Returns a node's data as a server reads it.
    fn read_data(&mut self, endpoint: Endpoint, path: &str) -> Option<String> {
        let reply = self.call(endpoint, OpCode::GetData, &GetDataRequest { path: text(path), watch: false });
        (reply.header.err == ErrorCode::Ok).then(|| {
            let data = reply.decode::<GetDataResponse>().data.unwrap_or_default();
            String::from_utf8(data.chunk().to_vec()).unwrap()
        })
    }

    fn sync(&mut self, endpoint: Endpoint) -> ErrorCode {
        self.call(endpoint, OpCode::Sync, &SyncRequest { path: text("/") }).header.err
    }

    fn committed_data(&self, path: &str) -> Option<String> {
        let node = self.ensemble.node(path)?;
        Some(String::from_utf8(node.data.unwrap_or_default().to_vec()).unwrap())
    }

    fn is_closed(&self, endpoint: Endpoint) -> bool {
        self.ensemble.wants_close(endpoint)
    }
}

impl Ensemble {
    /// Returns the zxid of the last committed transaction.
    fn zxid(&self) -> Zxid {
        self.committed.zxid()
    }

    /// Returns when a session expires if the leader gets no more heartbeats.
    fn expiry(&self, session: SessionId) -> Option<Instant> {
        self.sessions().into_iter().find(|info| info.id == session)?.expires
    }
}

fn set(path: &str, data: &str) -> SetDataRequest {
    SetDataRequest { path: text(path), data: Some(Bytes::copy_from_slice(data.as_bytes())), version: -1 }
}
