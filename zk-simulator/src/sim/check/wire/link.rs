//! What is known of one connection.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Instant, SessionId, Zxid,
    code::OpCode,
    wire::{Decoder, Jute},
};

use crate::sim::trace::Violation;

/// The xids that are not numbers of requests.
pub(super) const NOTIFICATION: i32 = -1;
pub(super) const PING: i32 = -2;
pub(super) const AUTH: i32 = -4;
pub(super) const SET_WATCHES: i32 = -8;

/// A request. The client has not read its reply.
#[derive(Clone, Debug)]
pub(super) struct Asked {
    pub(super) xid: i32,
    pub(super) op: OpCode,
    pub(super) path: String,
}

#[derive(Debug, Default)]
pub(super) enum Stage {
    /// The client has written nothing.
    #[default]
    New,
    /// The client has written its connect request, for this session; zero for a new one.
    Connecting(SessionId),
    /// The server has accepted the session.
    Open(SessionId),
    /// The client has sent a four-letter word instead.
    FourLetterWord,
    /// The server has refused the session.
    Over,
    /// A reply was lost, and the client has read a later one.
    OutOfOrder,
}

/// One connection.
#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) id: u32,
    pub(super) process: u32,
    pub(super) stage: Stage,
    pub(super) up: BytesMut,
    pub(super) down: BytesMut,
    pub(super) asked: VecDeque<Asked>,
    pub(super) pings: usize,
    pub(super) auths: usize,
    /// When the connect request was written.
    pub(super) connect_requested_at: Instant,
    /// The session timeout that it asks for.
    pub(super) asked_timeout: Duration,
    /// When the client last read something.
    pub(super) read_at: Instant,
    /// The negotiated session timeout.
    pub(super) timeout: Duration,
    /// The credentials that the client must present before any request.
    pub(super) due_credentials: BTreeSet<Bytes>,
    /// The credentials that the client has presented.
    pub(super) credentials: BTreeSet<Bytes>,
    /// Whether the client has written a request of the application.
    pub(super) has_asked: bool,
    /// The last seen zxid of the connect request.
    pub(super) seen_at_connect: Zxid,
    /// The earliest transaction from which the client may set watches again.
    pub(super) earliest: Zxid,
    /// The last transaction that the process has seen on read-only servers.
    pub(super) local: Zxid,
    /// Whether the server is read-only.
    pub(super) is_read_only: bool,
    /// Whether a reply was dropped in transit, so that later ones do not match.
    pub(super) has_dropped_reply: bool,
}

impl Display for Link {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "P{} C{}", self.process, self.id)
    }
}

impl Link {
    pub(super) fn wrong(&self, what: impl Display) -> Violation {
        Violation::new("wire", format!("client P{}, connection C{}: {what}", self.process, self.id))
    }

    pub(super) fn decode<T: Jute>(&self, input: &mut Decoder) -> Result<T, Violation> {
        input.get().map_err(|error| self.wrong(error))
    }
}
