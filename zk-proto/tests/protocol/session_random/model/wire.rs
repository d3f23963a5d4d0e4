//! Decodes requests and encodes replies, for tests that play the server.

use bytes::{BufMut, Bytes, BytesMut};
use zk_proto::{
    SessionId, Zxid,
    code::{ErrorCode, EventType, KeeperState, OpCode},
    record::{
        ConnectResponse, GetDataResponse, ReplyHeader, RequestHeader, SetWatches, SetWatches2, Stat, WatcherEvent,
    },
    wire::{Decoder, Encoder, Jute, Text},
};

// The protocol's reserved xids.
pub(crate) const EVENT_XID: i32 = -1;
pub(crate) const PING_XID: i32 = -2;
pub(crate) const AUTH_XID: i32 = -4;
pub(crate) const SET_WATCHES_XID: i32 = -8;

/// A request as the server decodes it.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedRequest {
    pub(crate) xid: i32,
    pub(crate) op: OpCode,
    /// The record after the header.
    pub(crate) body: Bytes,
}

impl ReceivedRequest {
    pub(crate) fn read(frame: Bytes) -> Self {
        let mut input = Decoder::new(frame.clone());
        let RequestHeader { xid, op } = input.get().expect("a request begins with a header");
        Self { xid, op, body: frame.slice(frame.len() - input.remaining()..) }
    }

    /// Returns the paths of a setWatches or setWatches2 request.
    pub(crate) fn watch_paths(&self) -> WatchPaths {
        decode_set_watches(self).1
    }

    /// Returns the zxid since which a setWatches or setWatches2 request wants missed events.
    pub(crate) fn relative_zxid(&self) -> Zxid {
        decode_set_watches(self).0
    }

    /// Decodes the whole body as an `R`.
    pub(crate) fn record<R: Jute>(&self) -> R {
        let mut input = Decoder::new(self.body.clone());
        let record = input.get().expect("the record fits the operation");
        assert_eq!(input.remaining(), 0, "trailing bytes after the record of {}", self.op);
        record
    }

    /// Returns the path, which is the first field of most records.
    pub(crate) fn path(&self) -> String {
        Decoder::new(self.body.clone()).required_text().expect("the record begins with a path").to_string()
    }
}

/// The server's connect response.
#[derive(Clone, Debug)]
pub(crate) struct Handshake {
    pub(crate) protocol_version: i32,
    pub(crate) timeout_ms: i32,
    pub(crate) session: i64,
    pub(crate) password: [u8; 16],
    pub(crate) read_only: Option<bool>,
}

impl Default for Handshake {
    /// Session 0x5e55 for 30 s, on a writable server.
    fn default() -> Self {
        Self {
            protocol_version: 0,
            timeout_ms: 30_000,
            session: 0x5E55,
            password: *b"session-password",
            read_only: Some(false),
        }
    }
}

impl Handshake {
    /// Returns the response to a session that the server does not know, or that has expired.
    pub(crate) fn session_expired() -> Self {
        Self { timeout_ms: 0, session: 0, password: [0; 16], ..Self::default() }
    }

    pub(crate) fn read_only() -> Self {
        Self { read_only: Some(true), ..Self::default() }
    }

    pub(crate) fn frame(&self) -> Bytes {
        frame(&record(&ConnectResponse {
            protocol_version: self.protocol_version,
            timeout_ms: self.timeout_ms,
            session_id: SessionId(self.session),
            passwd: Bytes::copy_from_slice(&self.password).into(),
            read_only: self.read_only,
        }))
    }
}

/// Adds the length field.
pub(crate) fn frame(body: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(body.len() + 4);
    out.put_i32(i32::try_from(body.len()).expect("a test frame is small"));
    out.put_slice(body);
    out.freeze()
}

/// Encodes a record, without a length field.
pub(crate) fn record<R: Jute>(record: &R) -> Bytes {
    let mut out = BytesMut::new();
    record.encode(&mut Encoder::new(&mut out));
    out.freeze()
}

/// Returns a complete reply.
pub(crate) fn reply(xid: i32, zxid: i64, err: ErrorCode, body: &[u8]) -> Bytes {
    let header = record(&ReplyHeader { xid, zxid: Zxid(zxid), err });
    frame(&[&header[..], body].concat())
}

/// Returns a complete watch event. To imitate a server before 3.9, pass -1 as the `zxid`.
pub(crate) fn event_frame(kind: EventType, path: &str, zxid: i64) -> Bytes {
    let event = WatcherEvent { event_type: kind, state: KeeperState::SyncConnected, path: Some(Text::from(path)) };
    reply(EVENT_XID, zxid, ErrorCode::Ok, &record(&event))
}

/// Returns the body of a reply to getData.
pub(crate) fn data_body(data: &[u8]) -> Bytes {
    record(&GetDataResponse { data: Some(Bytes::copy_from_slice(data)), stat: Stat::default() })
}

/// Returns the body of a reply to exists and setData.
pub(crate) fn stat_body() -> Bytes {
    record(&Stat::default())
}

/// The paths in a setWatches or setWatches2 request. Only the latter has the last two lists.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct WatchPaths {
    pub(crate) data: Vec<String>,
    pub(crate) exist: Vec<String>,
    pub(crate) child: Vec<String>,
    pub(crate) persistent: Vec<String>,
    pub(crate) recursive: Vec<String>,
}

impl WatchPaths {
    /// Returns the lists in the protocol's order.
    pub(crate) fn into_lists(self) -> [Vec<String>; 5] {
        [self.data, self.exist, self.child, self.persistent, self.recursive]
    }

    pub(crate) fn all(self) -> Vec<String> {
        self.into_lists().concat()
    }
}

/// Decodes a setWatches or setWatches2 request into its relative zxid and its paths.
fn decode_set_watches(request: &ReceivedRequest) -> (Zxid, WatchPaths) {
    let texts = |list: Option<Vec<Option<Text>>>| {
        list.expect("a list is not null")
            .into_iter()
            .map(|path| path.expect("a path is not null").to_string())
            .collect()
    };
    match request.op {
        OpCode::SetWatches => {
            let record: SetWatches = request.record();
            let lists = [record.data_watches, record.exist_watches, record.child_watches];
            let [data, exist, child] = lists.map(texts);
            (record.relative_zxid, WatchPaths { data, exist, child, ..WatchPaths::default() })
        }
        OpCode::SetWatches2 => {
            let record: SetWatches2 = request.record();
            let lists = [record.data_watches, record.exist_watches, record.child_watches];
            let [data, exist, child] = lists.map(texts);
            let [persistent, recursive] = [record.persistent_watches, record.persistent_recursive_watches].map(texts);
            (record.relative_zxid, WatchPaths { data, exist, child, persistent, recursive })
        }
        other => panic!("expected setWatches, got {other}"),
    }
}
