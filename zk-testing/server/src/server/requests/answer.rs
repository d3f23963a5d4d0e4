//! The bodies of the in-memory server's replies, and their encoding.

use std::sync::Arc;

use zk_proto::{
    Zxid,
    code::{ErrorCode, OpCode},
    record::{Acl, ClientInfo, MultiHeader, ReplyHeader, Stat},
    wire::{Encoder, Text},
};

use crate::server::{java, tree::node::Node};

/// The body of a reply, which borrows from the tree where it can.
pub(crate) enum ReplyBody<'a> {
    Empty,
    Stat(Stat),
    Data(&'a Node),
    /// As `Data`, but null is written as empty data, as in ClickHouse Keeper.
    NeverNullData(&'a Node),
    Acl(Vec<Acl>, Stat),
    Children(Vec<&'a str>, Option<Stat>),
    Count(i32),
    Paths(Vec<Arc<str>>),
    Identities(Vec<ClientInfo>),
    /// The path of the request, decoded and encoded again as Java would. The reply to `sync`.
    Echo(Option<Text>),
    Created(Arc<str>, Option<Stat>),
    /// An error code as the body, as in a failed result of a multi.
    Error(ErrorCode),
    /// A failed result of a multi that has its error in the header only, as in ClickHouse Keeper's
    /// `multiRead`.
    BareError(ErrorCode),
    /// The results of a multi, each with the opcode for its header.
    Multi(Vec<(OpCode, ReplyBody<'a>)>),
}

impl ReplyBody<'_> {
    /// Estimates the encoded length of one `multiRead` result. The estimate may be as low as a
    /// tenth of the real length, which is enough for the server to give up on a huge reply.
    pub(crate) fn estimated_len(&self) -> usize {
        match self {
            // 72 bytes for the data's length field and the `Stat`.
            Self::Data(node) | Self::NeverNullData(node) => node.data_len() + 72,
            Self::Children(names, _) => names.iter().map(|name| name.len() + 4).sum(),
            // An error result, rounded up: a multi header of 9 bytes, and at most an error code.
            _ => 16,
        }
    }

    /// Returns how much of one `multiRead` result ZooKeeper counts towards its size limit.
    pub(crate) fn payload_len(&self) -> usize {
        match self {
            Self::Data(node) | Self::NeverNullData(node) => node.data_len(),
            // Java measures a name in UTF-16 units.
            Self::Children(names, _) => names.iter().map(|name| name.encode_utf16().count() + 4).sum(),
            _ => 0,
        }
    }

    pub(crate) fn encode(&self, out: &mut Encoder<'_>) {
        match self {
            Self::Empty | Self::BareError(_) => {}
            Self::Stat(stat) => out.put(stat),
            Self::Data(node) => {
                out.buffer(node.data.as_deref());
                out.put(&node.stat());
            }
            Self::NeverNullData(node) => {
                out.buffer(Some(node.data.as_deref().unwrap_or_default()));
                out.put(&node.stat());
            }
            Self::Acl(list, stat) => {
                out.length(list.len());
                list.iter().for_each(|acl| out.put(acl));
                out.put(stat);
            }
            Self::Children(names, stat) => {
                out.length(names.len());
                names.iter().for_each(|name| out.text(name));
                if let Some(stat) = stat {
                    out.put(stat);
                }
            }
            Self::Count(count) => out.int(*count),
            Self::Paths(paths) => {
                out.length(paths.len());
                paths.iter().for_each(|path| out.text(path));
            }
            Self::Identities(identities) => {
                out.length(identities.len());
                identities.iter().for_each(|identity| out.put(identity));
            }
            Self::Echo(path) => out.put(&path.as_ref().map(|path| java::encode_string(&java::decode_string(path)))),
            Self::Created(path, stat) => {
                out.text(path);
                if let Some(stat) = stat {
                    out.put(stat);
                }
            }
            Self::Error(error) => out.put(error),
            Self::Multi(results) => {
                for (op, result) in results {
                    result.encode_result(*op, out);
                }
                out.put(&MultiHeader::END);
            }
        }
    }

    /// Writes this body as one of the results of a multi.
    fn encode_result(&self, op: OpCode, out: &mut Encoder<'_>) {
        let err = if let Self::Error(error) | Self::BareError(error) = self { *error } else { ErrorCode::Ok };
        out.put(&MultiHeader { op, done: false, err });
        self.encode(out);
    }
}

pub(crate) fn encode_header(out: &mut Encoder<'_>, xid: i32, zxid: Zxid, err: ErrorCode) {
    out.put(&ReplyHeader { xid, zxid, err });
}
