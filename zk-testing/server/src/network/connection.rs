//! The bytes of one connection, and their frames.

use std::cmp::Ordering;

use bytes::{BufMut, Bytes, BytesMut};
use zk_proto::{
    Zxid,
    code::{ErrorCode, EventType, KeeperState, OpCode},
    record::{MultiHeader, ReplyHeader, WatcherEvent},
    wire::{Encoder, split_frame},
};

use crate::server::ConnectionId;

const EVENT_XID: i32 = -1;

/// The bytes that a client and a server have sent each other, and the other side has not read.
///
/// The server's side is either a [`Network`](super::Network), or a test that calls `receive` and
/// `send` itself.
#[derive(Default)]
pub struct Connection {
    /// The client's bytes.
    pub to_server: BytesMut,
    /// The server's bytes.
    pub to_client: BytesMut,
    /// `None` until the in-memory server has accepted the connection.
    pub(super) id: Option<ConnectionId>,
    pub(super) condition: Condition,
    has_handshake: bool,
}

/// What injected faults have done to a connection.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Condition {
    #[default]
    Healthy,
    /// The connection stays open, but the client's frames do not reach the server.
    Silent,
    Cut,
}

impl Connection {
    /// Takes the client's next frame, if it is complete.
    pub fn receive(&mut self) -> Option<Frame> {
        let body = take_body(&mut self.to_server)?;
        if self.has_handshake {
            return Some(Frame::Request(body));
        }
        self.has_handshake = true;
        Some(Frame::Handshake(body))
    }

    /// Takes the server's next frame with its length field, if it is complete.
    pub fn take_server_frame(&mut self) -> Option<BytesMut> {
        take_body(&mut self.to_client).map(|body| with_length(&body))
    }

    /// Sends the client a frame whose body `write` encodes.
    pub fn send(&mut self, write: impl FnOnce(&mut Encoder<'_>)) {
        self.to_client.put(with_length(&encode(write)));
    }

    /// Sends the client a watch event.
    pub fn send_event(&mut self, event_type: EventType, path: &str) {
        self.send(|out| {
            out.put(&ReplyHeader { xid: EVENT_XID, zxid: Zxid(-1), err: ErrorCode::Ok });
            out.put(&WatcherEvent { event_type, state: KeeperState::SyncConnected, path: Some(path.into()) });
        });
    }

    /// Sends the reply to a multi of `len` operations, of which the one at `failed` gets `code`.
    pub(super) fn send_failed_multi(&mut self, header: ReplyHeader, len: usize, failed: usize, code: ErrorCode) {
        self.send(|out| {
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

    /// Returns whether the in-memory server has accepted the connection.
    pub fn is_accepted(&self) -> bool {
        self.id.is_some()
    }

    /// Breaks the connection, as an injected fault. The fixture must then close it.
    pub fn cut(&mut self) {
        self.condition = Condition::Cut;
    }

    /// Returns whether an injected fault has broken the connection.
    pub fn is_cut(&self) -> bool {
        self.condition == Condition::Cut
    }
}

/// The body of a frame from the client.
#[derive(Clone)]
pub enum Frame {
    /// The connect request, which is the first frame of a connection.
    Handshake(Bytes),
    /// Any later frame.
    Request(Bytes),
}

impl Frame {
    pub(super) fn with_length(&self) -> BytesMut {
        let (Self::Handshake(body) | Self::Request(body)) = self;
        with_length(body)
    }
}

/// Returns the body of a frame, which `write` encodes.
pub fn encode(write: impl FnOnce(&mut Encoder<'_>)) -> Bytes {
    let mut body = BytesMut::new();
    write(&mut Encoder::new(&mut body));
    body.freeze()
}

fn take_body(bytes: &mut BytesMut) -> Option<Bytes> {
    split_frame(bytes, usize::MAX).expect("neither side sends a negative length")
}

fn with_length(body: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_u32(body.len().try_into().expect("a frame is smaller than 4 GiB"));
    frame.put_slice(body);
    frame
}
