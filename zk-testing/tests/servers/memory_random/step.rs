//! A step of the comparison between the in-memory server and a real one: one action of one client,
//! and its encoding.
//!
//! Expected versions are stored relative to the node's current version. So most of them stay valid
//! when a failing sequence is shrunk by removing steps.

use bytes::{Bytes, BytesMut};
use zk_proto::{
    Zxid,
    code::{ErrorCode, OpCode},
    record::*,
    wire::{DecodeErrorKind, Decoder, Encoder, Secret, Text},
};
use zk_testing::Server;

use crate::memory_random::settings::LONG_TIMEOUT_MS;

#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) client: usize,
    pub(crate) action: Action,
    /// Whether this step must not be pipelined with other requests.
    pub(crate) runs_alone: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Action {
    Connect(Handshake),
    Call {
        op: OpCode,
        body: Body,
        damage: Damage,
    },
    /// Sends bytes that no server accepts as a request.
    InvalidFrame(Vec<u8>),
    /// Closes the connection, not the session.
    Disconnect,
}

#[derive(Clone, Debug)]
pub(crate) struct Handshake {
    pub(crate) protocol_version: i32,
    pub(crate) session: RequestedSession,
    pub(crate) timeout_ms: i32,
    /// `None` omits the flag, as old clients do.
    pub(crate) read_only: Option<bool>,
    /// The number of transactions that the client claims to have seen beyond the server's last one.
    /// With `None`, it sends zxid 0, like a client that has never connected.
    pub(crate) zxids_ahead: Option<i64>,
}

impl Handshake {
    /// Asks for a session that does not expire during a run.
    pub(crate) fn new_session() -> Self {
        let session = RequestedSession::New(Some(vec![0; 16]));
        Self { protocol_version: 0, session, timeout_ms: LONG_TIMEOUT_MS, read_only: Some(false), zxids_ahead: None }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum RequestedSession {
    /// A new session, with this password in the request.
    New(Option<Vec<u8>>),
    /// An earlier session, numbered in order of creation. If `has_correct_password` is false, the
    /// request carries a wrong password.
    Existing { number: usize, has_correct_password: bool },
    /// A session that never existed.
    Unknown(i64),
}

/// The version in a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Version {
    Any,
    /// The version of the node plus this number.
    Relative(i32),
    Absolute(i32),
}

#[derive(Clone, Debug)]
pub(crate) enum Body {
    Nothing,
    /// For `create`, `create2` and `createContainer`.
    Create(CreateRequest),
    CreateTtl(CreateTtlRequest),
    DeleteOrCheck(Option<Text>, Version),
    SetData(Option<Text>, Option<Bytes>, Version),
    SetAcl(Option<Text>, Option<Vec<Acl>>, Version),
    /// For `exists`, `getData`, `getChildren` and `getChildren2`.
    Read(GetDataRequest),
    /// For `getACL`, `getAllChildrenNumber`, `getEphemerals` and `sync`.
    Path(GetAclRequest),
    AddWatch(AddWatchRequest),
    /// For `checkWatches` and `removeWatches`.
    Watches(CheckWatchesRequest),
    SetWatches(SetWatches),
    SetWatches2(SetWatches2),
    Reconfig(ReconfigRequest),
    Auth(AuthPacket),
    Sasl(GetSaslRequest),
    Multi(Vec<(OpCode, Body)>),
}

/// Damage to the body of a request.
#[derive(Clone, Debug)]
pub(crate) enum Damage {
    None,
    /// Keeps only the start of the body: 500 keeps the first half.
    Truncate {
        kept_per_mille: usize,
    },
    /// XORs one byte with `mask`. Position 500 is the middle of the body.
    FlipBits {
        position_per_mille: usize,
        mask: u8,
    },
    Append(Vec<u8>),
}

impl Body {
    /// Encodes the body for one of the two servers, and then applies `damage`.
    ///
    /// Node versions are the same on both, so they are always looked up in the in-memory `server`.
    /// Zxids may differ: `zxid_offset` is how far the receiver is ahead of the in-memory server,
    /// and is added to each zxid in the request.
    pub(crate) fn encoded(&self, op: OpCode, damage: &Damage, server: &Server, zxid_offset: i64) -> BytesMut {
        let mut bytes = BytesMut::new();
        let out = &mut Encoder::new(&mut bytes);
        let shifted = |zxid: Zxid| Zxid(zxid.0 + zxid_offset);
        match self {
            Self::SetWatches(request) => {
                out.put(&SetWatches { relative_zxid: shifted(request.relative_zxid), ..request.clone() });
            }
            Self::SetWatches2(request) => {
                out.put(&SetWatches2 { relative_zxid: shifted(request.relative_zxid), ..request.clone() });
            }
            _ => self.encode(out, server),
        }
        match damage {
            Damage::None => {}
            Damage::Truncate { kept_per_mille } => bytes.truncate(bytes.len() * kept_per_mille / 1000),
            Damage::FlipBits { position_per_mille, mask } => {
                let undamaged = bytes.clone();
                let position = bytes.len() * position_per_mille / 1000;
                if let Some(byte) = bytes.get_mut(position) {
                    *byte ^= mask;
                }
                // Undo a flip that hits a known difference: the in-memory server refuses a list
                // length below −1, while real servers read an empty list.
                if has_negative_length(op, bytes.clone().freeze()) {
                    bytes = undamaged;
                }
            }
            Damage::Append(more) => bytes.extend_from_slice(more),
        }
        bytes
    }

    fn encode(&self, out: &mut Encoder<'_>, server: &Server) {
        let version = |path: &Option<Text>, version: &Version| version.number(path, server, |stat| stat.version);
        match self {
            Self::Nothing => {}
            Self::Create(request) => out.put(request),
            Self::CreateTtl(request) => out.put(request),
            Self::DeleteOrCheck(path, wanted) => {
                out.put(&DeleteRequest { path: path.clone(), version: version(path, wanted) });
            }
            Self::SetData(path, data, wanted) => {
                let version = version(path, wanted);
                out.put(&SetDataRequest { path: path.clone(), data: data.clone(), version });
            }
            Self::SetAcl(path, acl, wanted) => {
                let version = wanted.number(path, server, |stat| stat.aversion);
                out.put(&SetAclRequest { path: path.clone(), acl: acl.clone(), version });
            }
            Self::Read(request) => out.put(request),
            Self::Path(request) => out.put(request),
            Self::AddWatch(request) => out.put(request),
            Self::Watches(request) => out.put(request),
            Self::SetWatches(request) => out.put(request),
            Self::SetWatches2(request) => out.put(request),
            Self::Reconfig(request) => out.put(request),
            Self::Auth(request) => out.put(request),
            Self::Sasl(request) => out.put(request),
            Self::Multi(parts) => {
                for (op, part) in parts {
                    // In a request, the error field is always -1, which is `SystemError`.
                    out.put(&MultiHeader { op: *op, done: false, err: ErrorCode::SystemError });
                    part.encode(out, server);
                }
                out.put(&MultiHeader::END);
            }
        }
    }

    /// Returns whether the request creates, changes, deletes or checks a node whose path has this
    /// prefix.
    pub(crate) fn touches(&self, prefix: &str) -> bool {
        let begins = |path: &Option<Text>| path.as_ref().is_some_and(|path| path.starts_with(prefix));
        match self {
            Self::Create(request) => begins(&request.path),
            Self::CreateTtl(request) => begins(&request.path),
            Self::DeleteOrCheck(path, _) | Self::SetData(path, ..) | Self::SetAcl(path, ..) => begins(path),
            Self::Multi(parts) => parts.iter().any(|(_, part)| part.touches(prefix)),
            Self::Nothing | Self::Read(_) | Self::Path(_) | Self::AddWatch(_) | Self::Watches(_) => false,
            Self::SetWatches(_) | Self::SetWatches2(_) | Self::Reconfig(_) | Self::Auth(_) | Self::Sasl(_) => false,
        }
    }

    /// Returns whether this is a multi that a real server may abort without a rollback: one with a
    /// null path, a null in an ACL, or a TTL mode without a TTL. For a while, later requests then
    /// see the earlier operations of the multi as applied.
    pub(crate) fn may_fail_midway(&self) -> bool {
        let Self::Multi(parts) = self else { return false };
        let has_null = |acl: &Option<Vec<Acl>>| match acl {
            Some(entries) => entries.iter().any(|entry| entry.id.id.is_none()),
            None => true,
        };
        let may_fail = |part: &Self| match part {
            _ if part.has_null_path() => true,
            Self::Create(request) => has_null(&request.acl) || request.mode.has_ttl(),
            Self::CreateTtl(request) => has_null(&request.acl),
            _ => false,
        };
        parts.iter().any(|(_, part)| may_fail(part))
    }

    /// Returns whether this is a `createContainer` with an ephemeral mode. A real server creates a
    /// container, but requests pipelined after this one see an ephemeral node.
    pub(crate) fn is_ephemeral_container(&self, op: OpCode) -> bool {
        matches!(self, Self::Create(request) if op == OpCode::CreateContainer && request.mode.is_ephemeral())
    }

    /// Returns whether the request's path, or that of any of its parts, is null.
    /// This check is meant for the parts of a multi, and ignores the paths of watch requests.
    pub(crate) fn has_null_path(&self) -> bool {
        match self {
            Self::Create(request) => request.path.is_none(),
            Self::CreateTtl(request) => request.path.is_none(),
            Self::DeleteOrCheck(path, _) | Self::SetData(path, ..) | Self::SetAcl(path, ..) => path.is_none(),
            Self::Read(request) => request.path.is_none(),
            Self::Path(request) => request.path.is_none(),
            Self::Multi(parts) => parts.iter().any(|(_, part)| part.has_null_path()),
            Self::Nothing | Self::AddWatch(_) | Self::Watches(_) | Self::SetWatches(_) | Self::SetWatches2(_) => false,
            Self::Reconfig(_) | Self::Auth(_) | Self::Sasl(_) => false,
        }
    }
}

impl Version {
    /// Returns the version to send. `version_of` selects the data version or the ACL version.
    fn number(self, path: &Option<Text>, server: &Server, version_of: impl Fn(&Stat) -> i32) -> i32 {
        match self {
            Self::Any => -1,
            Self::Absolute(version) => version,
            Self::Relative(offset) => {
                let node = path.as_ref().and_then(|path| server.node(path));
                node.map_or(0, |node| version_of(&node.stat)).wrapping_add(offset)
            }
        }
    }
}

/// Returns whether a body cannot be decoded because of a length below −1.
fn has_negative_length(op: OpCode, body: Bytes) -> bool {
    let record = op.request_record().and_then(record_type);
    let error = record.and_then(|record| record.decode(&mut Decoder::new(body)).err());
    error.is_some_and(|error| matches!(error.kind, DecodeErrorKind::NegativeLength(_)))
}

/// Returns the last zxid of a client that has missed this many transactions.
pub(crate) fn zxid_before(server: &Server, transactions: i64) -> Zxid {
    Zxid((server.zxid().0 - transactions).max(0))
}

pub(crate) fn auth_packet(scheme: &str, secret: &[u8]) -> AuthPacket {
    AuthPacket { auth_type: 0, scheme: Some(Text::from(scheme)), auth: Secret::from(secret.to_vec()) }
}
