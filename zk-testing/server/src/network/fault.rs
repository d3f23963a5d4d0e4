//! The faults that the network injects at a request.

use zk_proto::{
    code::{ErrorCode, OpCode},
    record::{MultiHeader, MultiRequest, RequestHeader},
    wire::{DecodeError, Decoder},
};

use super::Frame;

/// What happens to a request instead of its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The request fails with this error.
    Refuse(ErrorCode),
    /// The multi's operation with this index fails.
    RefuseEntry(usize, ErrorCode),
    /// The connection breaks.
    Disconnect(Lost),
    /// Neither this request nor any later message on the connection is answered.
    StopAnswering,
}

/// What is lost with a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// The server never sees the request.
    Request,
    /// The server applies the request, but the client gets no reply.
    Reply,
    /// The reply is lost, and the client reconnects to a lagging server. That server shows the
    /// write only after the client syncs or writes. Needs `Server::keep_history`.
    ReplyThenServerLags,
    /// As `Request`, and the session expires.
    RequestAndSession,
    /// As `Reply`, and the session then expires.
    ReplyAndSession,
    /// A stalled server holds back the request and the client's next handshake, until
    /// [`end_stall`](super::Network::end_stall). The request is then applied late.
    RequestHeldByStall,
    /// As `RequestHeldByStall`, but the request is applied first, and only the handshake is held.
    ReplyThenServerStalls,
}

impl Lost {
    /// The losses to try at each request of a test. `ReplyThenServerStalls` is left out, because
    /// its write does not arrive late.
    pub const EXPLORED: [Self; 6] = [
        Self::Request,
        Self::Reply,
        Self::ReplyThenServerLags,
        Self::RequestAndSession,
        Self::ReplyAndSession,
        Self::RequestHeldByStall,
    ];

    /// Returns whether this loss is worth a run only at a write.
    pub fn needs_write(self) -> bool {
        !matches!(self, Self::Request | Self::Reply | Self::RequestAndSession)
    }

    /// Returns whether the server applies the request before the connection breaks.
    pub fn applies_request(self) -> bool {
        !matches!(self, Self::Request | Self::RequestAndSession | Self::RequestHeldByStall)
    }
}

/// A request as a fault filter sees it.
#[derive(Clone, Debug)]
pub struct Request {
    pub(super) xid: i32,
    /// Its operation.
    pub op: OpCode,
    /// The operations of a multi.
    pub entries: Vec<OpCode>,
    /// The path of a read of data or children, or of the first operation of a multi.
    pub path: Option<String>,
}

impl Request {
    /// Returns `None` for a handshake, a ping or `closeSession`, which never get a fault.
    pub(super) fn decode(frame: &Frame) -> Option<Self> {
        let Frame::Request(body) = frame else { return None };
        let request = Self::read(Decoder::new(body.clone())).expect("the client sends valid requests");
        (!matches!(request.op, OpCode::Ping | OpCode::CloseSession)).then_some(request)
    }

    fn read(mut decoder: Decoder) -> Result<Self, DecodeError> {
        let RequestHeader { xid, op } = decoder.get()?;
        let mut request = Self { xid, op, entries: Vec::new(), path: None };
        match op {
            OpCode::GetData | OpCode::GetChildren | OpCode::GetChildren2 => {
                request.path = Some(decoder.required_text()?.into());
            }
            OpCode::Multi => {
                let multi: MultiRequest = decoder.clone().get()?;
                request.entries = multi.entries.iter().map(|entry| entry.header.op).collect();
                let _first_header: MultiHeader = decoder.get()?;
                request.path = Some(decoder.required_text()?.into());
            }
            _ => {}
        }
        Ok(request)
    }
}
