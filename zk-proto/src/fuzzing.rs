//! Creates requests and whole conversations from a fuzzer's input, with `arbitrary`.
//!
//! For fuzz targets of servers, proxies and programs. Every [record](crate::record) implements
//! `Arbitrary` too, and can also be generated [by name](crate::record::RecordType::arbitrary).
//!
//! ```
//! use arbitrary::{Arbitrary, Unstructured};
//! use bytes::BytesMut;
//! use zk_proto::{fuzzing::Conversation, wire::split_frame};
//!
//! // A fuzzer provides the bytes, and varies those that reach new code.
//! let noise: Vec<u8> = (0..2000_u32).map(|number| (number * number >> 3) as u8).collect();
//! let conversation = Conversation::arbitrary(&mut Unstructured::new(&noise))?;
//!
//! // These are the bytes that a proxy reads from both sides. Each side begins with its half of
//! // the handshake.
//! for mut bytes in [conversation.client_bytes(), conversation.server_bytes()] {
//!     let mut frames = 0;
//!     while split_frame(&mut bytes, usize::MAX)?.is_some() {
//!         frames += 1;
//!     }
//!     assert!(frames > conversation.exchanges.len() && bytes.is_empty());
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A fuzz target can also use the fuzzer's bytes directly. This example checks that decoding never
//! panics, and that a decoded reply encodes back to the same bytes:
//!
//! ```
//! use bytes::Bytes; // needs the dependency `bytes = "1"`
//! use zk_proto::{record::GetDataResponse, wire::{Decoder, Encoder}};
//!
//! fn check(input: &[u8]) {
//!     let mut decoder = Decoder::new(Bytes::copy_from_slice(input));
//!     let Ok(reply) = decoder.get::<GetDataResponse>() else { return };
//!     let mut bytes = bytes::BytesMut::new();
//!     Encoder::new(&mut bytes).put(&reply);
//!     assert_eq!(bytes, input[..bytes.len()]);
//! }
//!
//! check(&[0xFF; 4]);
//! check(&[[0; 4].as_slice(), &[0; 68]].concat());
//! check(b"\x7f\xff\xff\xff claims two gigabytes, and is an error");
//! ```

use alloc::{string::String, vec::Vec};
use core::{result::Result as StdResult, time::Duration};

use arbitrary::{Arbitrary, Result, Unstructured};
use bytes::{BufMut, Bytes, BytesMut};

use crate::{
    Zxid,
    code::{AddWatchMode, CreateMode, ErrorCode, OpCode, WatcherType},
    record::{Acl, ConnectRequest, ConnectResponse, ReplyHeader, RequestHeader, WatcherEvent, record_type},
    request::{
        AddWatch, CheckWatches, Create, Create2, Delete, Exists, GetAcl, GetAllChildrenNumber, GetChildren,
        GetChildren2, GetConfig, GetData, GetEphemerals, InvalidRequest, Multi, MultiRead, Op, ReadOp, Reconfig,
        RemoveWatches, Request, SetAcl, SetData, Sync, Version, WhoAmI,
    },
    wire::{DecodeError, Decoder, Encoder},
};

/// A request of any operation that [`request`](crate::request) has, with paths, data, ACLs and TTLs
/// from the input. Some are invalid: [`validate`](Request::validate) refuses them.
///
/// It can be submitted to a [`Session`](crate::Session) like any other request. Its reply is left
/// undecoded.
#[derive(Clone, Debug, Arbitrary)]
pub struct AnyRequest(Kind);

/// A request that owns its data.
#[derive(Clone, Debug, Arbitrary)]
enum Kind {
    Create(Node),
    Create2(Node),
    Delete(Path, AnyVersion),
    Exists(Path),
    GetData(Path),
    SetData(Path, Option<Vec<u8>>, AnyVersion),
    GetAcl(Path),
    SetAcl(Path, Vec<Acl>, AnyVersion),
    GetChildren(Path),
    GetChildren2(Path),
    GetAllChildrenNumber(Path),
    GetEphemerals(Path),
    Sync(Path),
    AddWatch(Path, AddWatchMode),
    CheckWatches(Path, WatcherType),
    RemoveWatches(Path, WatcherType),
    GetConfig,
    /// The joining, leaving and new members, and the expected version.
    Reconfig([Option<String>; 3], Option<i64>),
    WhoAmI,
    Multi(Vec<MultiKind>),
    /// Each path with whether to read its data (true) or its children (false).
    MultiRead(Vec<(Path, bool)>),
}

#[derive(Clone, Debug, Arbitrary)]
enum MultiKind {
    Create(Node),
    Delete(Path, AnyVersion),
    SetData(Path, Option<Vec<u8>>, AnyVersion),
    Check(Path, AnyVersion),
}

#[derive(Clone, Debug, Arbitrary)]
struct Node {
    path: Path,
    data: Option<Vec<u8>>,
    mode: CreateMode,
    acl: Option<Vec<Acl>>,
    ttl: Ttl,
}

#[derive(Clone, Copy, Debug, Arbitrary)]
enum Ttl {
    /// A TTL that matches the create mode: none if the mode has none, and otherwise this many
    /// milliseconds plus one, because zero is invalid.
    Fitting(u32),
    /// Any TTL or none, even if that is invalid for the mode.
    Any(Option<Duration>),
}

#[derive(Clone, Copy, Debug, Arbitrary)]
enum AnyVersion {
    Any,
    /// Far more likely to match a node's version than a random `i32`.
    Small(u8),
    Exactly(i32),
}

/// A path, mostly a valid one.
#[derive(Clone, Debug)]
struct Path(String);

impl<'a> Arbitrary<'a> for Path {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        const NAMES: &[&str] = &["a", "b", "app", "lock-0000000007", "zookeeper", "config", "путь", "", ".", "\0"];
        const VALID_NAME_COUNT: usize = 7;
        if u.ratio(1, 8)? {
            return String::arbitrary(u).map(Self);
        }
        let mut path = String::new();
        for _ in 0..u.int_in_range(0..=3)? {
            // The invalid names are at the end, and are chosen less often.
            let names = if u.ratio(1, 16)? { NAMES } else { &NAMES[..VALID_NAME_COUNT] };
            path.push('/');
            path.push_str(u.choose(names)?);
        }
        Ok(Self(if path.is_empty() { "/".into() } else { path }))
    }
}

impl From<AnyVersion> for Version {
    fn from(version: AnyVersion) -> Self {
        match version {
            AnyVersion::Any => Self::Any,
            AnyVersion::Small(version) => Self::Exactly(version.into()),
            AnyVersion::Exactly(version) => Self::Exactly(version),
        }
    }
}

impl Node {
    fn create(&self) -> Create2<'_> {
        let ttl = match self.ttl {
            Ttl::Fitting(millis) => self.mode.has_ttl().then(|| Duration::from_millis(u64::from(millis) + 1)),
            Ttl::Any(ttl) => ttl,
        };
        let data = self.data.as_ref().into();
        Create2 { path: &self.path.0, data, mode: self.mode, acl: self.acl.as_deref(), ttl }
    }
}

impl MultiKind {
    fn op(&self) -> Op<'_> {
        match self {
            Self::Create(node) => Op::Create(node.create()),
            Self::Delete(path, version) => Op::Delete(Delete { path: &path.0, version: (*version).into() }),
            Self::SetData(path, data, version) => {
                Op::SetData(SetData { path: &path.0, data: data.as_ref().into(), version: (*version).into() })
            }
            Self::Check(path, version) => Op::Check { path: &path.0, version: (*version).into() },
        }
    }
}

/// A separate module keeps `ErasedRequest` out of scope, so that its methods do not conflict with
/// those of [`Request`].
mod erased {
    use crate::{
        code::OpCode,
        request::{InvalidRequest, Request},
        wire::Encoder,
    };

    /// A request without the type of its reply.
    pub(super) trait ErasedRequest {
        fn op(&self) -> OpCode;
        fn latest_op(&self) -> OpCode;
        fn validate(&self) -> Result<(), InvalidRequest>;
        fn encode(&self, out: &mut Encoder<'_>);
    }

    impl<R: Request> ErasedRequest for R {
        fn op(&self) -> OpCode {
            Request::op(self)
        }

        fn latest_op(&self) -> OpCode {
            Request::latest_op(self)
        }

        fn validate(&self) -> Result<(), InvalidRequest> {
            Request::validate(self)
        }

        fn encode(&self, out: &mut Encoder<'_>) {
            Request::encode(self, out);
        }
    }
}

impl AnyRequest {
    /// Builds the borrowed request, such as a `GetData`, and passes it to `call`.
    fn with<T>(&self, call: impl FnOnce(&dyn erased::ErasedRequest) -> T) -> T {
        match &self.0 {
            Kind::Create(node) => call(&Create(node.create())),
            Kind::Create2(node) => call(&node.create()),
            Kind::Delete(path, version) => call(&Delete { path: &path.0, version: (*version).into() }),
            Kind::Exists(path) => call(&Exists::new(&path.0)),
            Kind::GetData(path) => call(&GetData::new(&path.0)),
            Kind::SetData(path, data, version) => {
                call(&SetData { path: &path.0, data: data.as_ref().into(), version: (*version).into() })
            }
            Kind::GetAcl(path) => call(&GetAcl::new(&path.0)),
            Kind::SetAcl(path, acl, version) => call(&SetAcl { path: &path.0, acl, version: (*version).into() }),
            Kind::GetChildren(path) => call(&GetChildren::new(&path.0)),
            Kind::GetChildren2(path) => call(&GetChildren2::new(&path.0)),
            Kind::GetAllChildrenNumber(path) => call(&GetAllChildrenNumber::new(&path.0)),
            Kind::GetEphemerals(path) => call(&GetEphemerals { prefix: &path.0 }),
            Kind::Sync(path) => call(&Sync::new(&path.0)),
            Kind::AddWatch(path, mode) => call(&AddWatch { path: &path.0, mode: *mode }),
            Kind::CheckWatches(path, kind) => call(&CheckWatches { path: &path.0, watcher_type: *kind }),
            Kind::RemoveWatches(path, kind) => call(&RemoveWatches { path: &path.0, watcher_type: *kind }),
            Kind::GetConfig => call(&GetConfig),
            Kind::Reconfig([joining, leaving, members], version) => call(&Reconfig {
                joining: joining.as_deref(),
                leaving: leaving.as_deref(),
                members: members.as_deref(),
                from_config: version.map(Zxid),
            }),
            Kind::WhoAmI => call(&WhoAmI),
            Kind::Multi(ops) => call(&Multi { ops: ops.iter().map(MultiKind::op).collect() }),
            Kind::MultiRead(ops) => {
                fn read((path, is_data): &(Path, bool)) -> ReadOp<'_> {
                    match is_data {
                        true => ReadOp::GetData(GetData::new(&path.0)),
                        false => ReadOp::GetChildren(GetChildren::new(&path.0)),
                    }
                }
                call(&MultiRead { ops: ops.iter().map(read).collect() })
            }
        }
    }
}

impl Request for AnyRequest {
    type Reply = Bytes;

    fn op(&self) -> OpCode {
        self.with(|request| request.op())
    }

    fn latest_op(&self) -> OpCode {
        self.with(|request| request.latest_op())
    }

    fn validate(&self) -> StdResult<(), InvalidRequest> {
        self.with(|request| request.validate())
    }

    fn encode(&self, out: &mut Encoder<'_>) {
        self.with(|request| request.encode(out));
    }

    fn decode(body: &mut Decoder) -> StdResult<Bytes, DecodeError> {
        Ok(body.rest())
    }
}

/// The messages of a client and a server on one connection: a handshake, then requests, each with
/// its reply. Every message is well-formed, but the contents of the replies are random: a read does
/// not return what an earlier write has stored.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Conversation {
    /// The client's half of the handshake.
    pub connect_request: ConnectRequest,
    /// The server's half of the handshake.
    pub connect_response: ConnectResponse,
    /// The requests, in order.
    pub exchanges: Vec<Exchange>,
}

/// A request, and the server's messages for it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Exchange {
    /// The request's header. Its `xid` counts from 1.
    pub header: RequestHeader,
    /// The request, which is valid.
    pub request: AnyRequest,
    /// Watch events that come before the reply.
    pub events: Vec<WatcherEvent>,
    /// The reply's header.
    pub reply_header: ReplyHeader,
    /// The record after the header, of the type that [belongs](OpCode::response_record) to the
    /// operation. Empty for an error, and for an operation without one.
    pub reply: Bytes,
}

impl<'a> Arbitrary<'a> for Conversation {
    fn arbitrary(u: &mut Unstructured<'a>) -> Result<Self> {
        const MAX_EXCHANGES: usize = 1000;
        let connect_request = u.arbitrary()?;
        let connect_response = u.arbitrary()?;
        let mut exchanges = Vec::new();
        while !u.is_empty() && exchanges.len() < MAX_EXCHANGES {
            let request = AnyRequest::arbitrary(u)?;
            if request.validate().is_ok() {
                let xid = i32::try_from(exchanges.len()).unwrap_or(i32::MAX - 1) + 1;
                exchanges.push(Exchange::new(xid, request, u)?);
            }
        }
        Ok(Self { connect_request, connect_response, exchanges })
    }
}

impl Exchange {
    fn new(xid: i32, request: AnyRequest, u: &mut Unstructured<'_>) -> Result<Self> {
        let op = request.op();
        let events = if u.ratio(1, 8)? { u.arbitrary()? } else { Vec::new() };
        let err = if u.ratio(1, 8)? { u.arbitrary()? } else { ErrorCode::Ok };
        let mut reply = BytesMut::new();
        let record_name = if err == ErrorCode::Ok { op.response_record() } else { None };
        if let Some(record) = record_name.and_then(record_type) {
            let value = record.arbitrary(u)?;
            record.encode(&value, &mut Encoder::new(&mut reply)).map_err(|_| arbitrary::Error::IncorrectFormat)?;
        }
        let reply_header = ReplyHeader { xid, zxid: u.arbitrary()?, err };
        Ok(Self { header: RequestHeader { xid, op }, request, events, reply_header, reply: reply.freeze() })
    }
}

impl Conversation {
    /// Returns all bytes that the client sends, in frames.
    pub fn client_bytes(&self) -> BytesMut {
        let mut out = BytesMut::new();
        write_frame(&mut out, |body| body.put(&self.connect_request), &[]);
        for exchange in &self.exchanges {
            let request = |body: &mut Encoder<'_>| {
                body.put(&exchange.header);
                exchange.request.encode(body);
            };
            write_frame(&mut out, request, &[]);
        }
        out
    }

    /// Returns all bytes that the server sends, in frames.
    pub fn server_bytes(&self) -> BytesMut {
        let mut out = BytesMut::new();
        write_frame(&mut out, |body| body.put(&self.connect_response), &[]);
        for exchange in &self.exchanges {
            for event in &exchange.events {
                let notification = |body: &mut Encoder<'_>| {
                    // The xid -1 marks a watch event.
                    body.put(&ReplyHeader { xid: -1, zxid: Zxid(-1), err: ErrorCode::Ok });
                    body.put(event);
                };
                write_frame(&mut out, notification, &[]);
            }
            write_frame(&mut out, |body| body.put(&exchange.reply_header), &exchange.reply);
        }
        out
    }
}

/// Writes a frame: its length, the output of `write`, and an encoded record.
fn write_frame(out: &mut BytesMut, write: impl FnOnce(&mut Encoder<'_>), record: &[u8]) {
    let mut body = BytesMut::new();
    write(&mut Encoder::new(&mut body));
    body.extend_from_slice(record);
    out.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
    out.unsplit(body);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::wire::split_frame;

    /// The number and size of the inputs only have to be large enough for every operation to occur.
    const INPUT_COUNT: usize = 400;
    const INPUT_BYTES: usize = 4000;

    /// The `xid` that marks a frame as a watch event.
    const WATCH_EVENT_XID: i32 = -1;

    /// Returns conversations from pseudo-random inputs.
    fn conversations() -> impl Iterator<Item = Conversation> {
        // A linear congruential generator, with Knuth's MMIX constants.
        let mut state = 7_u64;
        let mut noise = move || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            state.to_be_bytes()[0]
        };
        let inputs = (0..INPUT_COUNT).map(move |_| (0..INPUT_BYTES).map(|_| noise()).collect::<Vec<u8>>());
        inputs.filter_map(|input| Conversation::arbitrary(&mut Unstructured::new(&input)).ok())
    }

    /// Decodes the record type named `record`, if any, and returns how many bytes of `body` are
    /// left.
    fn bytes_left_after(body: &mut Decoder, record: Option<&str>) -> usize {
        if let Some(record) = record.and_then(record_type) {
            record.decode(body).unwrap_or_else(|error| panic!("{}: {error}", record.name));
        }
        body.remaining()
    }

    #[test]
    fn client_and_server_bytes_decode_and_cover_every_operation() {
        let mut seen = BTreeSet::new();
        for conversation in conversations() {
            let [mut client, mut server] = [conversation.client_bytes(), conversation.server_bytes()];
            let next = |side: &mut BytesMut| Decoder::new(split_frame(side, usize::MAX).unwrap().unwrap());
            assert_eq!(next(&mut client).get(), Ok(conversation.connect_request));
            assert_eq!(next(&mut server).get(), Ok(conversation.connect_response));
            for exchange in &conversation.exchanges {
                let op = exchange.header.op;
                let mut request = next(&mut client);
                assert_eq!(request.get().as_ref(), Ok(&exchange.header));
                assert_eq!(bytes_left_after(&mut request, op.request_record()), 0, "{exchange:?}");
                for event in &exchange.events {
                    let mut notification = next(&mut server);
                    assert_eq!(notification.get::<ReplyHeader>().unwrap().xid, WATCH_EVENT_XID);
                    assert_eq!(notification.get().as_ref(), Ok(event));
                }
                let mut reply = next(&mut server);
                assert_eq!(reply.get().as_ref(), Ok(&exchange.reply_header));
                let is_error = exchange.reply_header.err != ErrorCode::Ok;
                // An error reply ends after its header.
                let reply_record = if is_error { None } else { op.response_record() };
                assert_eq!(bytes_left_after(&mut reply, reply_record), 0, "{exchange:?}");
                seen.insert(op);
            }
            assert!(client.is_empty() && server.is_empty());
        }
        // The conversations must cover every operation that a caller can request.
        let unseen: Vec<_> = OpCode::NAMED.iter().filter(|op| !seen.contains(op)).collect();
        // Sessions create these themselves, or no client sends them. They are in the order of
        // `NAMED`.
        let internal = [
            OpCode::Notification,
            OpCode::Ping,
            OpCode::Check,
            OpCode::DeleteContainer,
            OpCode::Auth,
            OpCode::SetWatches,
            OpCode::Sasl,
            OpCode::SetWatches2,
            OpCode::Error,
            OpCode::CreateSession,
            OpCode::CloseSession,
        ];
        assert_eq!(unseen, internal.iter().collect::<Vec<_>>());
    }
}
