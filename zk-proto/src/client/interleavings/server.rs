//! A minimal server for tests: a node's data is its path, and a write fires all its watches.

use bytes::{Bytes, BytesMut};

use super::net::{Connection, Net};
use crate::{
    SessionId, Zxid,
    code::{ErrorCode, EventType, KeeperState, OpCode},
    record::{
        ConnectResponse, GetDataRequest, GetDataResponse, MultiEntry, MultiHeader, MultiOp, MultiRequest,
        MultiResponse, MultiResult, ReplyHeader, RequestHeader, SetDataRequest, SetDataResponse, Stat, WatcherEvent,
    },
    wire::{Decoder, Encoder, Jute, Secret, Text},
};

const WATCH_EVENT_XID: i32 = -1;

/// What the server does besides answering.
#[derive(Clone, Copy, Default)]
pub(super) struct ServerOptions {
    /// Closes the connection instead of answering this request, counted from 1.
    pub(super) disconnect_at_request: Option<usize>,
}

/// Serves one client until there are no more connections. Returns how many requests it has
/// answered.
pub(super) fn serve(net: &Net, options: ServerOptions) -> usize {
    let mut server = Server { options, received: 0, answered: 0, zxid: 0 };
    while let Some(connection) = net.accept() {
        server.serve(&connection);
        connection.close();
    }
    server.answered
}

struct Server {
    options: ServerOptions,
    received: usize,
    answered: usize,
    zxid: i64,
}

impl Server {
    /// Accepts the handshake, and then answers requests until the connection ends.
    fn serve(&mut self, connection: &Connection) {
        let Some(_connect_request) = connection.read_frame() else { return };
        connection.send(&encode(&[&ConnectResponse {
            protocol_version: 0,
            timeout_ms: 10_000,
            session_id: SessionId(0x5E55),
            passwd: Secret(Some(Bytes::from_static(&[7; 16]))),
            read_only: Some(false),
        }]));
        // The paths with a one-shot watch, once for each watch.
        let mut watched = Vec::new();
        while let Some(frame) = connection.read_frame() {
            let mut request = Decoder::new(frame.freeze());
            let header: RequestHeader = request.get().unwrap();
            self.received += 1;
            if self.options.disconnect_at_request == Some(self.received) {
                return;
            }
            self.answered += 1;
            self.zxid += 1;
            match header.op {
                OpCode::GetData => {
                    let GetDataRequest { path, watch } = request.get().unwrap();
                    if watch {
                        watched.push(path.clone());
                    }
                    self.reply(connection, &header, &read_node(path));
                }
                OpCode::MultiRead => {
                    let MultiRequest { entries, .. } = request.get().unwrap();
                    // Each read counts as a request. One of them was counted above.
                    self.answered += entries.len() - 1;
                    let entries = entries.into_iter().map(answer_batched_read).collect();
                    self.reply(connection, &header, &MultiResponse { entries, end: MultiHeader::END });
                }
                OpCode::SetData => {
                    let SetDataRequest { path, .. } = request.get().unwrap();
                    self.fire_watches(connection, &mut watched, path);
                    self.reply(connection, &header, &SetDataResponse { stat: Stat::default() });
                }
                OpCode::CloseSession => {
                    connection.send(&encode(&[&self.reply_header(&header)]));
                    return;
                }
                _ => connection.send(&encode(&[&self.reply_header(&header)])),
            }
        }
    }

    /// Sends an event for each watch on `path`, and removes those watches.
    fn fire_watches(&self, connection: &Connection, watched: &mut Vec<Option<Text>>, path: Option<Text>) {
        for _ in watched.iter().filter(|watched| **watched == path) {
            let path = path.clone();
            let event_type = EventType::NodeDataChanged;
            let event = WatcherEvent { event_type, state: KeeperState::SyncConnected, path };
            let header = ReplyHeader { xid: WATCH_EVENT_XID, zxid: Zxid(self.zxid), err: ErrorCode::Ok };
            connection.send(&encode(&[&header, &event]));
        }
        watched.retain(|watched| *watched != path);
    }

    fn reply_header(&self, request: &RequestHeader) -> ReplyHeader {
        ReplyHeader { xid: request.xid, zxid: Zxid(self.zxid), err: ErrorCode::Ok }
    }

    fn reply(&self, connection: &Connection, request: &RequestHeader, body: &dyn Record) {
        connection.send(&encode(&[&self.reply_header(request), body]));
    }
}

/// Returns a node whose data is its path.
fn read_node(path: Option<Text>) -> GetDataResponse {
    GetDataResponse { data: path.map(|path| path.as_wire().clone()), stat: Stat::default() }
}

/// Answers one `getData` of a `multiRead`.
fn answer_batched_read(entry: MultiEntry<MultiOp>) -> MultiEntry<MultiResult> {
    let MultiOp::GetData(GetDataRequest { path, .. }) = entry.body else { panic!("{entry:?}") };
    let body = MultiResult::GetData(read_node(path));
    MultiEntry { header: MultiHeader { err: ErrorCode::Ok, ..entry.header }, body }
}

/// A value that can be encoded into a frame. Unlike `Jute`, this trait can be used with `dyn`.
trait Record {
    fn put(&self, out: &mut Encoder<'_>);
}

impl<T: Jute> Record for T {
    fn put(&self, out: &mut Encoder<'_>) {
        out.put(self);
    }
}

fn encode(records: &[&dyn Record]) -> BytesMut {
    let mut frame = BytesMut::new();
    let mut out = Encoder::new(&mut frame);
    records.iter().for_each(|record| record.put(&mut out));
    frame
}
