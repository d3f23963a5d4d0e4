//! Raw frames for unit tests. The tests of the simulator include this file too.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use zk_proto::{
    code::{CreateMode, EventType},
    record::{Acl, ConnectRequest, CreateRequest, ReplyHeader, WatcherEvent},
    wire::{Decoder, Encoder, Jute, Secret, Text},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) header: ReplyHeader,
    pub(crate) body: Bytes,
}

impl Frame {
    pub(crate) fn decode<T: Jute>(&self) -> T {
        Decoder::new(self.body.clone()).get().unwrap()
    }

    pub(crate) fn event(&self) -> (EventType, String) {
        assert_eq!(self.header.xid, -1, "expected a watch event: {self:?}");
        let event: WatcherEvent = self.decode();
        (event.event_type, event.path.unwrap().into())
    }
}

/// An empty request body: an absent optional flag encodes to no bytes.
pub(crate) const NO_BODY: Option<bool> = None;

/// Returns what `write` encodes, with a length prefix.
pub(crate) fn frame(write: impl FnOnce(&mut Encoder<'_>)) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_i32(0);
    write(&mut Encoder::new(&mut frame));
    let len = i32::try_from(frame.remaining() - 4).unwrap();
    frame[..4].copy_from_slice(&len.to_be_bytes());
    frame
}

pub(crate) fn connect_request() -> ConnectRequest {
    let passwd = Secret::from(vec![0; 16]);
    ConnectRequest { timeout_ms: 10_000, passwd, read_only: Some(false), ..ConnectRequest::default() }
}

pub(crate) fn create(path: &str, mode: CreateMode) -> CreateRequest {
    CreateRequest { path: text(path), data: Some(Bytes::from_static(b"data")), acl: Some(Acl::open()), mode }
}

pub(crate) fn text(text: &str) -> Option<Text> {
    Some(Text::from(text))
}
